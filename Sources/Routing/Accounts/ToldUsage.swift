import Glibc

/// The counts in an answer's `usage`, found in one pass. It may be cut, and anything may stand in it.
struct ToldUsage {
    enum Count: Int, CaseIterable {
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

    /// -1: not told.
    private var counts = InlineArray<7, Int>(repeating: -1)

    subscript(_ count: Count) -> Int? { counts[count.rawValue] < 0 ? nil : counts[count.rawValue] }

    /// - Parameter bytes: from the object's brace on.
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
                note(start..<at, bytes)
            default: break
            }
            at += 1
        }
    }

    /// Whether an odd number of backslashes stands before a byte in a string.
    private static func isEscaped(_ at: Int, _ bytes: UnsafeRawBufferPointer) -> Bool {
        var first = at
        while bytes[first - 1] == UInt8(ascii: "\\") { first -= 1 }
        return (at - first) % 2 == 1
    }

    /// Keeps the number behind a name, if both are what they should be.
    private mutating func note(_ name: Range<Int>, _ bytes: UnsafeRawBufferPointer) {
        var at = name.upperBound + 1
        while at < bytes.count, bytes[at] == 32 { at += 1 }
        guard at < bytes.count, bytes[at] == UInt8(ascii: ":") else { return }
        at += 1
        while at < bytes.count, bytes[at] == 32 { at += 1 }
        let start = at
        var value = 0
        while at < bytes.count, (48...57).contains(bytes[at]), at - start < ToldMember.digits {
            value = value * 10 + Int(bytes[at] - 48)
            at += 1
        }
        // One at the very end may be cut.
        guard at > start, at < bytes.count, !(48...57).contains(bytes[at]), let base = bytes.baseAddress else { return }
        for count in Count.allCases where count.name.utf8CodeUnitCount == name.count {
            guard memcmp(base + name.lowerBound, count.name.utf8Start, name.count) == 0 else { continue }
            counts[count.rawValue] = value
        }
    }
}
