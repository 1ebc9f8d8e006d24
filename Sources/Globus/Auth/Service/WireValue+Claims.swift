import Base

/// Reads the claims of tokens and the responses of identity providers.
extension WireValue {
    /// How deep lists and objects may nest. Anybody can send a token, and it is parsed on the stack of an event loop.
    private static let depthLimit = 32

    static func parseClaims(_ bytes: [UInt8]) -> WireValue? {
        var limits = ParseLimits()
        limits.depth = depthLimit
        return try? WireJSON.parse(bytes, limits: limits)
    }

    /// The largest number that is believed, in whatever unit; seconds since 1970 in the year 33658. What is computed with it cannot
    /// overflow.
    static let largestCount: UInt64 = 1_000_000_000_000

    /// A whole number that is not negative, also written as text or with a point; at most `largestCount`.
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

    /// Texts of a list, or one text alone.
    var texts: [String] { text.map { [$0] } ?? items?.compactMap(\.text) ?? [] }
}
