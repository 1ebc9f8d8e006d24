import Base

/// Reads the claims of tokens and the responses of identity providers.
extension WireValue {
    /// Maximum nesting depth. Tokens are untrusted input and are parsed on an event loop's stack.
    private static let depthLimit = 32

    static func parseClaims(_ bytes: [UInt8]) -> WireValue? {
        var limits = ParseLimits()
        limits.depth = depthLimit
        return try? WireJSON.parse(bytes, limits: limits)
    }

    /// Upper limit on numbers in any unit, so that arithmetic on them cannot overflow. As seconds since 1970, this is the year 33658.
    static let largestCount: UInt64 = 1_000_000_000_000

    /// The value as a non-negative integer, also from a string or a decimal; clamped to `largestCount`.
    var count: UInt64? {
        let found: UInt64? =
            switch self {
            case .integer(let found): UInt64(exactly: found)
            case .double(let found):
                found >= Double(Self.largestCount) ? Self.largestCount : UInt64(exactly: found.rounded(.down))
            case .largeInteger(let digits): digits.hasPrefix("-") ? nil : Self.largestCount
            case .string(let found): UInt64(found)
            default: nil
            }
        return found.map { min($0, Self.largestCount) }
    }

    /// The strings of a list, or a single string as a list.
    var texts: [String] { text.map { [$0] } ?? items?.compactMap(\.text) ?? [] }
}
