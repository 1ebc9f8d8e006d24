import Transport

/// What is noted of an answer while it passes: its beginning and end, in which servers tell how long it is and why it ended. One object
/// a connection, used again for each of its requests.
final class AnswerNotes {
    /// What a server tells of an answer; nil: it did not.
    struct Told: Sendable, Equatable {
        var inputTokens: Int?
        var outputTokens: Int?
        /// Of the input, those that lay in its cache.
        var cachedTokens: Int?
        /// `stop`, `length`, `end_turn`, …
        var finish: String?

        /// Without counts that the request and its answer cannot have held: another site is not believed any number, since its user's
        /// quotas are charged by it.
        func within(promptBytes: Int, answerBytes: Int) -> Told {
            var told = self
            if let input = inputTokens, input > AnswerNotes.mostTokens(in: promptBytes) {
                (told.inputTokens, told.cachedTokens) = (nil, nil)
            }
            if let output = outputTokens, output > AnswerNotes.mostTokens(in: answerBytes) { told.outputTokens = nil }
            return told
        }
    }

    /// Tokens of which this node sees no bytes: of images that are named by an address, of what a server adds to a prompt, and of reasoning that
    /// it does not show.
    private static let unseenTokens = 1 << 17

    /// The most tokens that a text of so many bytes can have taken: none is shorter than a byte.
    static func mostTokens(in bytes: Int) -> Int { bytes + unseenTokens }

    /// Bytes that are looked at: the reason stands before a long text or behind it, the counts at the end.
    static let headBytes = 1024
    static let tailBytes = 2048
    /// Of the counts.
    private static let usageBytes = 512

    /// What was found in it; nil: nobody has asked since the last piece.
    private var found: Told?
    /// The first `headBytes` of the answer, then at least its last `tailBytes`; allocated for the first answer.
    private var memory: UnsafeMutableRawPointer?
    private var tailCount = 0
    /// So that the tail is not moved for each piece of a stream.
    private static let tailRoom = tailBytes + 512
    /// Bytes of the answer.
    private(set) var bytes = 0
    /// Monotonic nanoseconds of its first piece; 0: none has come.
    private(set) var firstAt: UInt64 = 0
    /// Events with some text, which is near the number of tokens.
    var pieces = 0

    deinit { memory?.deallocate() }

    private var head: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: memory, count: min(bytes, Self.headBytes)) }

    private var tail: UnsafeRawBufferPointer {
        let count = min(tailCount, Self.tailBytes)
        return UnsafeRawBufferPointer(start: memory.map { $0 + Self.headBytes + tailCount - count }, count: count)
    }

    /// Another answer begins.
    func begin() {
        tailCount = 0
        bytes = 0
        firstAt = 0
        pieces = 0
        found = nil
    }

    /// Whether any of an answer has come.
    var hasAnswer: Bool { firstAt != 0 }

    func saw(_ part: UnsafeRawBufferPointer, now: UInt64) {
        guard let source = part.baseAddress, !part.isEmpty else { return }
        if firstAt == 0 { firstAt = max(now, 1) }
        let head = memory ?? .allocate(byteCount: Self.headBytes + Self.tailRoom, alignment: 16)
        memory = head
        if bytes < Self.headBytes {
            (head + bytes).copyMemory(from: source, byteCount: min(part.count, Self.headBytes - bytes))
        }
        let (tail, added) = (head + Self.headBytes, min(part.count, Self.tailBytes))
        if tailCount + added > Self.tailRoom {
            let kept = Self.tailBytes - added
            tail.copyMemory(from: tail + tailCount - kept, byteCount: kept)
            tailCount = kept
        }
        (tail + tailCount).copyMemory(from: source + part.count - added, byteCount: added)
        tailCount += added
        bytes &+= part.count
        found = nil
    }

    var told: Told {
        if let found { return found }
        var told = Self.counts(tail)
        // Anthropic's streams tell of the prompt at their beginning.
        if told.inputTokens == nil || told.outputTokens == nil {
            let first = Self.counts(head)
            told.inputTokens = told.inputTokens ?? first.inputTokens
            told.outputTokens = told.outputTokens ?? first.outputTokens
            told.cachedTokens = told.cachedTokens ?? first.cachedTokens
        }
        told.finish = Self.finish(tail) ?? Self.finish(head)
        found = told
        return told
    }

    private static func counts(_ bytes: UnsafeRawBufferPointer) -> Told {
        guard let start = ToldMember.last("\"usage\":", in: bytes) else { return Told() }
        let usage = ToldUsage(UnsafeRawBufferPointer(rebasing: bytes[start...].prefix(usageBytes)))
        if let input = usage[.promptTokens] {
            return Told(inputTokens: input, outputTokens: usage[.completionTokens], cachedTokens: usage[.cachedTokens])
        }
        // Anthropic's input is what was not in the cache; OpenAI's is all.
        let read = usage[.cacheReadInputTokens]
        let written = usage[.cacheCreationInputTokens] ?? 0
        return Told(
            inputTokens: usage[.inputTokens].map { $0 + (read ?? 0) + written },
            outputTokens: usage[.outputTokens] ?? usage[.completionTokens],
            cachedTokens: read ?? usage[.cachedTokens])
    }

    private static func finish(_ bytes: UnsafeRawBufferPointer) -> String? {
        ToldMember.word("\"finish_reason\":", in: bytes) ?? ToldMember.word("\"stop_reason\":", in: bytes)
    }
}
