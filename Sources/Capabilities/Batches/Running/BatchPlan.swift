import Transport

/// The order in which a batch's requests run. Requests with a common prompt prefix are adjacent, so that servers process the prefix once;
/// otherwise file order applies.
struct BatchPlan {
    /// A prompt's prefix groups: the index of the first request with the same short prefix, and with the same long prefix.
    private struct PrefixGroup {
        let short, long: Int32
    }

    static let shortBytes = 256
    static let longBytes = 2048

    /// Only positions are stored, because there may be millions of requests.
    private var positions: [BatchInput.Position] = []
    /// One entry per request. Empty until some prompt is long enough to share a prefix.
    private var prefixGroups: [PrefixGroup] = []
    /// Maps a prefix hash to the first request with that prefix.
    private var firstByPrefix: [Int: Int32] = [:]

    /// - Parameter line: the bytes that `request` was parsed from.
    mutating func add(_ position: BatchInput.Position, _ line: UnsafeRawBufferPointer, _ request: BatchLine) {
        let body = UnsafeRawBufferPointer(rebasing: line[request.body])
        let prompt = request.scan.prompt.map { UnsafeRawBufferPointer(rebasing: body[$0]) }
        let index = Int32(positions.count)
        positions.append(position)
        guard !prefixGroups.isEmpty || prompt.map({ $0.count >= Self.shortBytes }) ?? false else { return }
        if prefixGroups.isEmpty { prefixGroups = (0..<index).map { PrefixGroup(short: $0, long: $0) } }
        func prefixGroup(_ count: Int) -> Int32 {
            guard let prompt, prompt.count >= count else { return index }
            var hasher = Hasher()
            hasher.combine(count)
            hasher.combine(bytes: UnsafeRawBufferPointer(rebasing: prompt[..<count]))
            let hash = hasher.finalize()
            if let known = firstByPrefix[hash] { return known }
            firstByPrefix[hash] = index
            return index
        }
        prefixGroups.append(PrefixGroup(short: prefixGroup(Self.shortBytes), long: prefixGroup(Self.longBytes)))
    }

    /// All requests in execution order.
    consuming func ordered() -> [BatchInput.Position] {
        guard !prefixGroups.isEmpty else { return positions }
        // The indices follow file order, which breaks ties.
        return (0..<Int32(positions.count)).sorted { one, other in
            let (a, b) = (prefixGroups[Int(one)], prefixGroups[Int(other)])
            return (a.short, a.long, one) < (b.short, b.long, other)
        }.map { positions[Int($0)] }
    }
}
