import Base
import Transport

/// A confidential application registered with an authorization server.
public struct ConfidentialClient: Sendable {
    public let clientID: String
    /// Returns the secret, which is reloaded when its file changes. It is never held longer than one call.
    public let secret: @Sendable () throws(ServiceError) -> String

    public init(clientID: String, secret: @escaping @Sendable () throws(ServiceError) -> String) {
        self.clientID = clientID
        self.secret = secret
    }
}

/// `application/x-www-form-urlencoded` as Python's `urlencode` writes it, which is what Globus' SDK sends.
package enum FormBody {
    package static func encode(_ pairs: [(String, String)]) -> String {
        pairs.map { "\(escape($0.0))=\(escape($0.1))" }.joined(separator: "&")
    }

    package static func escape(_ text: String) -> String { percentEncoded(text).replacing("%20", with: "+") }
}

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
