import CLinux
import Glibc
import Transport

/// Captures the head and tail of a streaming response, where servers report token counts and the finish reason. There is one instance per
/// connection, reused for each of its requests.
final class ResponseTap {
    /// What a server reported about a response. A field is nil if it was not reported.
    struct ReportedUsage: Sendable, Equatable {
        var inputTokens: Int?
        var outputTokens: Int?
        /// Input tokens that were served from the server's cache.
        var cachedTokens: Int?
        /// `stop`, `length`, `end_turn`, …
        var finish: String?

        /// Drops counts that are implausible for the size of the request and response. Another site's counts are not trusted blindly, because
        /// they are charged to the user's quota.
        func within(promptBytes: Int, responseBytes: Int) -> ReportedUsage {
            var reportedUsage = self
            if let input = inputTokens, input > ResponseTap.maxTokenCount(in: promptBytes) {
                (reportedUsage.inputTokens, reportedUsage.cachedTokens) = (nil, nil)
            }
            if let output = outputTokens, output > ResponseTap.maxTokenCount(in: responseBytes) {
                reportedUsage.outputTokens = nil
            }
            return reportedUsage
        }
    }

    /// Allowance for tokens whose bytes this node does not see: images referenced by URL, text that a server adds to the prompt, and hidden
    /// reasoning.
    private static let unseenTokens = 1 << 17

    /// Upper bound on the token count of a text of this size. A token is at least one byte.
    static func maxTokenCount(in bytes: Int) -> Int { bytes + unseenTokens }

    /// Bytes inspected at each end. The finish reason comes before or after the long text, and the counts come at the end.
    static let headBytes = 1024
    static let tailBytes = 2048
    /// Maximum number of bytes of the `usage` object that are parsed.
    private static let usageBytes = 512

    /// What the response reports, if `isParsed`. Not an optional, which would be copied by generic code.
    private var found = ReportedUsage()
    private var isParsed = false
    /// The end of a response that arrives in parts: at least its last `tailBytes`, or all from its last event with text on.
    private var memory: UnsafeMutableRawPointer?
    private var capacity = 0
    private var tailCount = 0
    /// What the first `headBytes` report, once they have left `memory`.
    private var headUsage: ReportedUsage?
    /// Maximum size of the tail buffer. The slack avoids moving the tail for every chunk of a stream.
    private static let maxTailBytes = tailBytes + 512
    /// Size of the response so far, in bytes.
    private(set) var bytes = 0
    /// Arrival time of the first chunk in monotonic nanoseconds, or 0 if none has arrived.
    private(set) var firstAt: UInt64 = 0
    /// Number of events that carry text, which approximates the number of tokens.
    var textEvents = 0

    deinit { memory?.deallocate() }

    /// Resets the state for a new response.
    func begin() {
        tailCount = 0
        bytes = 0
        firstAt = 0
        textEvents = 0
        isParsed = false
        headUsage = nil
    }

    /// Whether any part of a response has arrived.
    var hasResponse: Bool { firstAt != 0 }

    /// Reads a response that arrived in one piece, without copying it.
    func observe(whole body: UnsafeRawBufferPointer, now: UInt64) {
        (firstAt, bytes) = (max(now, 1), body.count)
        (found, isParsed) = (Self.read(body, headUsage: nil), true)
    }

    func observe(_ part: UnsafeRawBufferPointer, now: UInt64) {
        guard let source = part.baseAddress, !part.isEmpty else { return }
        if firstAt == 0 { firstAt = max(now, 1) }
        let added = min(part.count, Self.tailBytes)
        let tail = reserve(min(tailCount + part.count, Self.maxTailBytes))
        if headUsage == nil, added < part.count || tailCount + added > Self.maxTailBytes {
            if tailCount < Self.headBytes {
                (tail + tailCount).copyMemory(from: source, byteCount: Self.headBytes - tailCount)
            }
            readHead(count: Self.headBytes)
        }
        if tailCount + added > Self.maxTailBytes {
            let retainedBytes = Self.tailBytes - added
            tail.copyMemory(from: tail + tailCount - retainedBytes, byteCount: retainedBytes)
            tailCount = retainedBytes
        }
        (tail + tailCount).copyMemory(from: source + part.count - added, byteCount: added)
        tailCount += added
        bytes &+= part.count
        isParsed = false
    }

    /// Like `observe`, for events that all carry generated text. Servers report the counts and the finish reason in the last such event or after it, so
    /// only what precedes the first of them is read, and nothing before the last is kept. A long stream then holds one event instead of `maxTailBytes`.
    func observe(text events: UnsafeRawBufferPointer, now: UInt64) {
        guard bytes > 0, events.count <= Self.tailBytes, let source = events.baseAddress else {
            return observe(events, now: now)
        }
        if headUsage == nil { readHead(count: min(tailCount, Self.headBytes)) }
        tailCount = 0
        if capacity > 4 * events.count + 128 { capacity = 0 }
        reserve(events.count).copyMemory(from: source, byteCount: events.count)
        tailCount = events.count
        bytes &+= events.count
        isParsed = false
    }

    @inline(__always)
    private func reserve(_ count: Int) -> UnsafeMutableRawPointer {
        if let memory, capacity >= count { return memory }
        return reallocate(min(max(count + 64, 2 * capacity), Self.maxTailBytes))
    }

    @inline(never)
    private func reallocate(_ count: Int) -> UnsafeMutableRawPointer {
        let new = UnsafeMutableRawPointer.allocate(byteCount: count, alignment: 16)
        if let memory {
            new.copyMemory(from: memory, byteCount: tailCount)
            memory.deallocate()
        }
        (memory, capacity) = (new, count)
        return new
    }

    /// Reads the head before it is overwritten.
    @inline(never)
    private func readHead(count: Int) {
        let head = UnsafeRawBufferPointer(start: memory, count: count)
        var reportedUsage = Self.counts(head)
        reportedUsage.finish = Self.finish(head)
        headUsage = reportedUsage
    }

    var reportedUsage: ReportedUsage {
        if !isParsed {
            (found, isParsed) = (
                Self.read(UnsafeRawBufferPointer(start: memory, count: tailCount), headUsage: headUsage), true
            )
        }
        return found
    }

    /// - Parameter headUsage: nil if `bytes` begin with the head.
    private static func read(_ bytes: UnsafeRawBufferPointer, headUsage: ReportedUsage?) -> ReportedUsage {
        let head = UnsafeRawBufferPointer(rebasing: bytes.prefix(headBytes))
        let tail = UnsafeRawBufferPointer(rebasing: bytes.suffix(tailBytes))
        var reportedUsage = counts(tail)
        // Anthropic streams report the prompt tokens at the start.
        if reportedUsage.inputTokens == nil || reportedUsage.outputTokens == nil {
            let first = headUsage ?? counts(head)
            reportedUsage.inputTokens = reportedUsage.inputTokens ?? first.inputTokens
            reportedUsage.outputTokens = reportedUsage.outputTokens ?? first.outputTokens
            reportedUsage.cachedTokens = reportedUsage.cachedTokens ?? first.cachedTokens
        }
        reportedUsage.finish = finish(tail) ?? (headUsage == nil ? finish(head) : headUsage?.finish)
        return reportedUsage
    }

    private static func counts(_ bytes: UnsafeRawBufferPointer) -> ReportedUsage {
        guard let start = JSONMemberSearch.last("\"usage\":", in: bytes) else { return ReportedUsage() }
        let usage = UsageCounts(UnsafeRawBufferPointer(rebasing: bytes[start...].prefix(usageBytes)))
        if let input = usage[.promptTokens] {
            return ReportedUsage(
                inputTokens: input, outputTokens: usage[.completionTokens], cachedTokens: usage[.cachedTokens])
        }
        // Anthropic's input count excludes cached tokens. OpenAI's includes them.
        let read = usage[.cacheReadInputTokens]
        let written = usage[.cacheCreationInputTokens] ?? 0
        return ReportedUsage(
            inputTokens: usage[.inputTokens].map { $0 + (read ?? 0) + written },
            outputTokens: usage[.outputTokens] ?? usage[.completionTokens],
            cachedTokens: read ?? usage[.cachedTokens])
    }

    private static func finish(_ bytes: UnsafeRawBufferPointer) -> String? {
        JSONMemberSearch.word("\"finish_reason\":", in: bytes) ?? JSONMemberSearch.word("\"stop_reason\":", in: bytes)
    }
}

/// Finds a member by name anywhere in complete or truncated JSON, without parsing the rest. Quotes inside strings are escaped, so a quoted name
/// followed by a colon can only be a member. The last non-null occurrence wins.
enum JSONMemberSearch {
    /// Maximum length of a keyword value, in bytes. Text for the user is longer or contains other characters.
    static let wordBytes = 32
    /// Maximum number of digits in a number.
    static let digits = 9

    /// A word such as `stop` or `end_turn`.
    static func word(_ name: StaticString, in bytes: UnsafeRawBufferPointer) -> String? {
        guard let start = last(name, in: bytes), bytes[start] == UInt8(ascii: "\"") else { return nil }
        let found = bytes[(start + 1)...].prefix(wordBytes + 1).prefix { isLetter($0) }
        guard (1...wordBytes).contains(found.count), found.endIndex < bytes.count,
            bytes[found.endIndex] == UInt8(ascii: "\"")
        else { return nil }
        return String(decoding: UnsafeRawBufferPointer(rebasing: found), as: UTF8.self)
    }

    private static func isLetter(_ byte: UInt8) -> Bool {
        switch byte {
        case 48...57, 65...90, 97...122, UInt8(ascii: "_"), UInt8(ascii: "-"): true
        default: false
        }
    }

    /// Returns the offset of the last non-null value with this name. Searches backwards, because the counts are at the end.
    ///
    /// - Parameter name: the member name, including its quotes and colon.
    static func last(_ name: StaticString, in bytes: UnsafeRawBufferPointer) -> Int? {
        guard let base = bytes.baseAddress else { return nil }
        let length = name.utf8CodeUnitCount
        var end = bytes.count
        while let colon = memrchr(base, Int32(UInt8(ascii: ":")), end) {
            end = UnsafeRawPointer(colon) - base
            var at = end + 1
            guard at >= length, bytes[at - length] == UInt8(ascii: "\""),
                memcmp(base + at - length, name.utf8Start, length) == 0
            else { continue }
            while at < bytes.count, bytes[at] == 32 { at += 1 }
            if at < bytes.count, bytes[at] != UInt8(ascii: "n") { return at }
        }
        return nil
    }
}

/// The counts in a response's `usage` object, parsed in one pass. The input may be truncated or malformed.
struct UsageCounts {
    enum Count: Int {
        case promptTokens, completionTokens, cachedTokens, inputTokens, outputTokens, cacheReadInputTokens
        case cacheCreationInputTokens

        fileprivate var name: StaticString {
            switch self {
            case .promptTokens: "prompt_tokens"
            case .completionTokens: "completion_tokens"
            case .cachedTokens: "cached_tokens"
            case .inputTokens: "input_tokens"
            case .outputTokens: "output_tokens"
            case .cacheReadInputTokens: "cache_read_input_tokens"
            case .cacheCreationInputTokens: "cache_creation_input_tokens"
            }
        }
    }

    /// -1 means not reported.
    private var counts = InlineArray<7, Int>(repeating: -1)

    subscript(_ count: Count) -> Int? { counts[count.rawValue] < 0 ? nil : counts[count.rawValue] }

    /// - Parameter bytes: input that starts at the object's opening brace.
    init(_ bytes: UnsafeRawBufferPointer) {
        var depth = 0
        var at = 0
        guard let base = bytes.baseAddress else { return }
        while at < bytes.count {
            switch bytes[at] {
            case UInt8(ascii: "{"): depth += 1
            case UInt8(ascii: "}"):
                depth -= 1
                if depth <= 0 { return }
            case UInt8(ascii: "\""):
                let start = at + 1
                repeat {
                    guard let quote = memchr(base + at + 1, 0x22, bytes.count - at - 1) else { return }
                    at = UnsafeRawPointer(quote) - base
                } while Self.isEscaped(at, bytes)
                store(start..<at, bytes)
            default: break
            }
            at += 1
        }
    }

    /// Whether an odd number of backslashes precedes a byte in a string.
    private static func isEscaped(_ at: Int, _ bytes: UnsafeRawBufferPointer) -> Bool {
        var first = at
        while bytes[first - 1] == UInt8(ascii: "\\") { first -= 1 }
        return (at - first) % 2 == 1
    }

    /// Stores the number after a member name, if the name is known and the number is valid.
    private mutating func store(_ name: Range<Int>, _ bytes: UnsafeRawBufferPointer) {
        var at = name.upperBound + 1
        while at < bytes.count, bytes[at] == 32 { at += 1 }
        guard at < bytes.count, bytes[at] == UInt8(ascii: ":") else { return }
        at += 1
        while at < bytes.count, bytes[at] == 32 { at += 1 }
        let start = at
        var value = 0
        while at < bytes.count, (48...57).contains(bytes[at]), at - start < JSONMemberSearch.digits {
            value = value * 10 + Int(bytes[at] - 48)
            at += 1
        }
        // A number at the very end may be truncated.
        guard at > start, at < bytes.count, !(48...57).contains(bytes[at]), let base = bytes.baseAddress else { return }
        func store(_ count: Count) {
            if count.name.utf8CodeUnitCount == name.count,
                memcmp(base + name.lowerBound, count.name.utf8Start, name.count) == 0
            {
                counts[count.rawValue] = value
            }
        }
        switch bytes[name.lowerBound] {
        case UInt8(ascii: "p"): store(.promptTokens)
        case UInt8(ascii: "i"): store(.inputTokens)
        case UInt8(ascii: "o"): store(.outputTokens)
        case UInt8(ascii: "c"):
            store(.completionTokens)
            store(.cachedTokens)
            store(.cacheReadInputTokens)
            store(.cacheCreationInputTokens)
        default: break
        }
    }
}

extension TokenCount {
    /// Reads the usage from a complete response. Missing counts are zero.
    public init(reportedBy response: [UInt8]) {
        let tap = ResponseTap()
        response.withUnsafeBytes { tap.observe(whole: $0, now: 1) }
        let reportedUsage = tap.reportedUsage
        self.init(
            input: reportedUsage.inputTokens ?? 0, output: reportedUsage.outputTokens ?? 0,
            cached: reportedUsage.cachedTokens ?? 0,
            isEstimated: reportedUsage.inputTokens == nil)
    }
}
