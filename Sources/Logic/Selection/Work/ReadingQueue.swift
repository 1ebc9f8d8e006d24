/// The prompts that a server has yet to read, one after another.
///
/// A stream shows with its first token that its prompt is read. Other prompts count as read once the server has had the time.
struct ReadingQueue {
    private struct Prompt {
        let id: Int
        let isStream: Bool
        var tokensLeft: Double
        var awaitsFirstToken: Bool
    }

    private var prompts: [Prompt] = []
    private var nextID = 0
    /// In monotonic nanoseconds.
    private var updatedAt: UInt64 = 0
    private(set) var tokens = 0.0

    /// Call `advance` first.
    ///
    /// - Returns: the prompt's ID.
    mutating func append(tokens added: Double, isStream: Bool) -> Int {
        nextID += 1
        prompts.append(Prompt(id: nextID, isStream: isStream, tokensLeft: added, awaitsFirstToken: isStream))
        tokens += added
        return nextID
    }

    /// Counts what the server has read since the last call.
    mutating func advance(to now: UInt64, tokensPerSecond: Double) {
        guard now > updatedAt else { return }
        var budget = Double(now - updatedAt) * 1e-9 * tokensPerSecond
        updatedAt = now
        while let first = prompts.first {
            let read = min(first.tokensLeft, budget)
            budget -= read
            tokens = max(tokens - read, 0)
            prompts[0].tokensLeft -= read
            guard read == first.tokensLeft, !first.awaitsFirstToken else { return }
            prompts.removeFirst()
        }
        tokens = 0
    }

    /// Whether an earlier stream has no first token yet.
    func hasStream(before id: Int) -> Bool { prompts.first(where: \.isStream).map { $0.id < id } ?? false }

    /// - Parameter wasRead: false if the request has ended without an answer.
    mutating func remove(_ id: Int, wasRead: Bool) {
        guard let position = prompts.firstIndex(where: { $0.id == id }) else { return }
        let removed = prompts.remove(at: position)
        tokens = prompts.isEmpty ? 0 : max(tokens - removed.tokensLeft, 0)
        guard wasRead else { return }
        // Those that it has overtaken hold nobody up.
        for earlier in 0..<position { prompts[earlier].awaitsFirstToken = false }
    }
}
