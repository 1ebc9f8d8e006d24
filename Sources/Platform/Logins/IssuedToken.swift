import Base
import Trust

/// A token issued by an authorization server. Its description contains no secret.
public struct IssuedToken: Sendable, Equatable, CustomStringConvertible, CustomDebugStringConvertible {
    public var accessToken: String
    public var refreshToken: String?
    /// Granted scopes, separated by spaces.
    public var scope: String
    /// Which service it is for: `funcx_service`, `groups.api.globus.org`, a client's UUID.
    public var resourceServer: String
    /// Lifetime in seconds from the time of issue.
    public var expiresInSeconds: UInt64

    public var description: String { "token for \(resourceServer)" }
    public var debugDescription: String { description }

    package init?(_ value: WireValue, atMost bytes: Int = TokenLimits.maxTokenBytes) {
        guard let token = value["access_token"]?.text, !token.isEmpty, token.utf8.allSatisfy({ (33...126).contains($0) }),
            token.utf8.count <= bytes
        else { return nil }
        accessToken = token
        refreshToken = value["refresh_token"]?.text
        scope = value["scope"]?.text ?? ""
        resourceServer = value["resource_server"]?.text ?? ""
        // Assume a short lifetime if none is given: renewing too early is harmless.
        expiresInSeconds = min(value["expires_in"]?.count ?? 300, TokenLimits.maxLifetimeSeconds)
    }

    /// All tokens of a response: an object with `other_tokens`, or a list of dependent tokens.
    package static func all(_ response: WireValue) -> [IssuedToken] {
        let values = response.items ?? [response] + (response["other_tokens"]?.items ?? [])
        return values.compactMap { IssuedToken($0) }
    }
}

package enum TokenLimits {
    /// Maximum size of a token, in bytes.
    package static let maxTokenBytes = 8192
    /// Upper limit on a token's lifetime, in seconds.
    static let maxLifetimeSeconds: UInt64 = 366 * 86_400
}

/// The PKCE code verifier and code challenge.
public enum LoginChallenge {
    /// A random verifier of 43 characters.
    public static func verifier() -> String { Trust.Random.token() }

    /// `S256`: base64url of the SHA-256 of the verifier.
    public static func challenge(_ verifier: String) -> String {
        Base64.encodeURL(Trust.Digest.sha256(Array(verifier.utf8)))
    }
}
