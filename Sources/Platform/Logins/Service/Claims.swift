import Base

/// Reads the claims of tokens and the responses of identity providers.
extension WireValue {
    /// Maximum nesting depth. Tokens are untrusted input and are parsed on an event loop's stack.
    private static let maxDepth = 32

    package static func parseClaims(_ bytes: [UInt8]) -> WireValue? {
        var limits = ParseLimits()
        limits.depth = maxDepth
        return try? WireJSON.parse(bytes, limits: limits)
    }

    /// Upper limit on numbers in any unit, so that arithmetic on them cannot overflow. As seconds since 1970, this is the year 33658.
    package static let maxCount: UInt64 = 1_000_000_000_000

    /// The value as a non-negative integer, also from a string or a decimal; clamped to `maxCount`.
    package var count: UInt64? {
        let found: UInt64? =
            switch self {
            case .integer(let found): UInt64(exactly: found)
            case .double(let found):
                found >= Double(Self.maxCount) ? Self.maxCount : UInt64(exactly: found.rounded(.down))
            case .largeInteger(let digits): digits.hasPrefix("-") ? nil : Self.maxCount
            case .string(let found): UInt64(found)
            default: nil
            }
        return found.map { min($0, Self.maxCount) }
    }

    /// The strings of a list, or a single string as a list.
    package var texts: [String] { text.map { [$0] } ?? items?.compactMap(\.text) ?? [] }
}

func isVisibleASCII(_ text: String, atMost bytes: Int) -> Bool {
    (1...bytes).contains(text.utf8.count) && text.utf8.allSatisfy { (33...126).contains($0) }
}
