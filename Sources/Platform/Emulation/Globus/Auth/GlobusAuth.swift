import Base
import Trust

/// The state of the emulated Globus Auth. Confined to one worker.
final class GlobusAuth {
    let settings: GlobusEmulationSettings
    private(set) var tokens: [String: IssuedToken] = [:]
    var refreshTokens: [String: IssuedRefreshToken] = [:]
    var codes: [String: AuthorizationCode] = [:]
    /// Scopes that clients have created. Tokens are issued for a client's other scopes too.
    var createdScopes: [CreatedScope] = []
    /// The configured clients, and the native applications that they have created.
    var clients: [GlobusEmulationSettings.Client]
    /// Number of stored tokens above which the expired ones are purged.
    static let tokenPurgeThreshold = 100_000
    let identifiers: IdentifierGenerator
    private let startedAt: Double

    init(settings: GlobusEmulationSettings, identifiers: IdentifierGenerator, now: Double) {
        self.settings = settings
        self.identifiers = identifiers
        clients = settings.clients
        startedAt = now
        let first = settings.clients.first { $0.secret != nil }?.id
        for (index, user) in settings.users.enumerated() {
            for token in user.tokens {
                guard let server = token.client ?? first else { continue }
                tokens[token.token] = IssuedToken(
                    holder: .user(index), client: "58fdd3bc-0000-4000-8000-000000000000", resourceServer: server,
                    scopes: (token.scope ?? Scopes.all(of: server)).split(separator: " ").map(String.init), issuedAt: now,
                    expiresAt: now + (token.expiresInSeconds ?? settings.tokenSeconds))
            }
        }
    }

    /// Returns the token if it is valid for the resource server, otherwise nil.
    func token(_ text: String?, of server: String, now: Double) -> IssuedToken? {
        guard let text, let token = tokens[text], token.isValid(at: now), token.resourceServer == server else { return nil }
        return token
    }

    func revoke(_ token: String) {
        tokens[token] = nil
        refreshTokens[token] = nil
    }

    /// The user's login time, in seconds since 1970.
    func authenticatedAt(_ user: GlobusEmulationSettings.User) -> Int { Int(startedAt - user.authenticatedSecondsAgo) }

    /// Issues one token per resource server, formatted for a token response.
    func issue(
        _ grants: [(server: String, scopes: [String])], holder: TokenHolder, client: String, withRefresh: Bool, now: Double
    ) -> [WireValue] {
        if tokens.count + grants.count > Self.tokenPurgeThreshold { tokens = tokens.filter { $0.value.isValid(at: now) } }
        return grants.map { grant in
            let text = identifiers.token()
            tokens[text] = IssuedToken(
                holder: holder, client: client, resourceServer: grant.server, scopes: grant.scopes, issuedAt: now,
                expiresAt: now + settings.tokenSeconds)
            var response: [WirePair] = [
                WirePair("access_token", .string(text)),
                WirePair("scope", .string(grant.scopes.joined(separator: " "))),
                WirePair("expires_in", WireValue(Int(settings.tokenSeconds))),
                WirePair("token_type", "Bearer"),
                WirePair("resource_server", .string(grant.server)),
                WirePair("state", "_default"),
            ]
            if withRefresh {
                let refresh = identifiers.token()
                refreshTokens[refresh] = IssuedRefreshToken(
                    holder: holder, client: client, resourceServer: grant.server, scopes: grant.scopes)
                response.append(WirePair("refresh_token", .string(refresh)))
            }
            return .dictionary(response)
        }
    }

    func newCode(_ code: AuthorizationCode) -> String {
        codes = codes.filter { $0.value.expiresAt > code.expiresAt - AuthorizationCode.seconds }
        let text = identifiers.token()
        codes[text] = code
        return text
    }

    /// Authenticates a client by HTTP Basic (RFC 6749 §2.3.1), or a native application by the client id in the form.
    ///
    /// - Returns: nil if the client is unknown or its secret is wrong.
    func client(_ request: GlobusRequest, _ form: [(String, String)]) -> GlobusEmulationSettings.Client? {
        if let (id, secret) = Self.basic(request.authorization) {
            guard let client = clients.first(where: { $0.id == id }), let expected = client.secret,
                constantTimeEqual(Array(expected.utf8), Array(secret.utf8))
            else { return nil }
            return client
        }
        guard request.authorization == nil, let id = form.first(where: { $0.0 == "client_id" })?.1 else { return nil }
        return clients.first { $0.id == id && $0.secret == nil }
    }

    static func basic(_ authorization: String?) -> (id: String, secret: String)? {
        guard let authorization, authorization.lowercased().hasPrefix("basic "),
            let bytes = Base64.decode(String(authorization.dropFirst(6)))
        else { return nil }
        let parts = bytes.split(separator: UInt8(ascii: ":"), maxSplits: 1, omittingEmptySubsequences: false)
        guard parts.count == 2 else { return nil }
        return (String(decoding: parts[0], as: UTF8.self), String(decoding: parts[1], as: UTF8.self))
    }
}

/// Generates ids and tokens deterministically from a seed.
final class IdentifierGenerator {
    private var generator: SplitMix64

    init(seed: UInt64) { generator = SplitMix64(seed: seed) }

    private func bytes(_ count: Int) -> [UInt8] {
        (0..<count).map { _ in UInt8(truncatingIfNeeded: generator.next() >> 24) }
    }

    func token() -> String { "Ag" + Digest.hex(bytes(24)) }

    /// A UUID of version 4 (RFC 9562 §5.4).
    func uuid() -> String {
        var bytes = bytes(16)
        bytes[6] = bytes[6] & 0x0F | 0x40
        bytes[8] = bytes[8] & 0x3F | 0x80
        let hex = Array(Digest.hex(bytes))
        return [0..<8, 8..<12, 12..<16, 16..<20, 20..<32].map { String(hex[$0]) }.joined(separator: "-")
    }
}

/// The identity that a token represents.
enum TokenHolder: Sendable, Equatable {
    /// An index into the configured users.
    case user(Int)
    /// A service account: a client's id.
    case client(String)
}

/// An issued or preconfigured access token. Times are seconds since 1970.
struct IssuedToken: Sendable {
    var holder: TokenHolder
    /// The client that it was issued to.
    var client: String
    var resourceServer: String
    var scopes: [String]
    var issuedAt: Double
    var expiresAt: Double

    func isValid(at now: Double) -> Bool { now < expiresAt }
}

/// A refresh token and the grant that it renews.
struct IssuedRefreshToken: Sendable {
    var holder: TokenHolder
    var client: String
    var resourceServer: String
    var scopes: [String]
}

/// An OAuth authorization code, issued at login and exchanged for tokens.
struct AuthorizationCode: Sendable {
    static let seconds = 600.0

    var user: Int
    var client: String
    var redirect: String
    var scopes: [String]
    /// SHA-256 of the verifier in base64url (RFC 7636 §4.2).
    var challenge: String?
    var isOffline: Bool
    var expiresAt: Double
}

/// Scopes, and the resource servers that they belong to.
enum Scopes {
    static let computeClient = "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9"
    static let computeServer = "funcx_service"
    static let groupsServer = "groups.api.globus.org"
    static let authServer = "auth.globus.org"
    static let groups = "urn:globus:auth:scope:groups.api.globus.org:view_my_groups_and_memberships"
    private static let prefix = "https://auth.globus.org/scopes/"

    static func all(of client: String) -> String { "\(prefix)\(client)/action_all" }

    /// The resource server that a scope belongs to; nil for an unknown scope.
    static func server(_ scope: String, clients: [GlobusEmulationSettings.Client]) -> String? {
        if ["openid", "profile", "email"].contains(scope) { return authServer }
        if scope.hasPrefix("urn:globus:auth:scope:groups.api.globus.org:") { return groupsServer }
        if scope.hasPrefix("urn:globus:auth:scope:auth.globus.org:") { return authServer }
        guard scope.hasPrefix(prefix) else { return nil }
        let client = scope.dropFirst(prefix.count).prefix { $0 != "/" }
        if client == computeClient { return computeServer }
        return clients.contains { $0.id == client } ? String(client) : nil
    }

    /// Splits a `scope` parameter, drops the bracketed dependent scopes, and groups the rest by resource server.
    ///
    /// - Returns: the groups in order of first appearance; nil if any scope is unknown.
    static func grouped(
        _ parameter: String, clients: [GlobusEmulationSettings.Client]
    ) -> [(server: String, scopes: [String])]? {
        var depth = 0
        var plain = ""
        for character in parameter {
            if character == "[" { depth += 1 }
            if depth == 0, character != "*" { plain.append(character) }
            if character == "]" { depth -= 1 }
        }
        var found: [(server: String, scopes: [String])] = []
        for scope in plain.split(separator: " ").map(String.init) {
            guard let server = server(scope, clients: clients) else { return nil }
            if let index = found.firstIndex(where: { $0.server == server }) {
                if !found[index].scopes.contains(scope) { found[index].scopes.append(scope) }
            } else {
                found.append((server, [scope]))
            }
        }
        return found
    }
}
