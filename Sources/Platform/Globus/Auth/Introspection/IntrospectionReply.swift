import Base
import Logins

/// The fields of an introspection response that affect the decision; all are optional except `active`.
struct IntrospectionReply: Sendable {
    struct Identity: Sendable {
        var id: String
        var username: String
        var provider: String?
    }

    struct Authentication: Sendable {
        var identity: String
        var provider: String
        var time: UInt64
    }

    let isActive: Bool
    let scope: [String]
    let clientID: String?
    let subject: String?
    let username: String?
    /// Empty if the response has no audience.
    let audience: [String]
    let expiresAt: UInt64?
    let identities: [Identity]
    let session: [Authentication]
    /// The evaluated policies, and whether each is satisfied.
    let policies: [String: Bool]

    /// Maximum number of entries read from a list.
    static let maxEntries = 1024

    /// - Throws: If the response has no `active` field.
    init(_ value: WireValue) throws(ServiceError) {
        guard let active = value["active"]?.truth else {
            throw ServiceError(.protocolViolation, "Globus Auth did not report whether the token is active")
        }
        isActive = active
        scope = (value["scope"]?.text ?? "").split(separator: " ").map(String.init)
        clientID = value["client_id"]?.text
        subject = value["sub"]?.text
        username = value["username"]?.text
        audience = value["aud"]?.texts ?? []
        expiresAt = value["exp"]?.count
        identities = (value["identity_set_detail"]?.items ?? []).prefix(Self.maxEntries).compactMap { entry in
            guard let id = entry["sub"]?.text ?? entry["id"]?.text, let name = entry["username"]?.text else { return nil }
            return Identity(id: id, username: name, provider: entry["identity_provider"]?.text)
        }
        session = (value["session_info"]?["authentications"]?.pairs ?? []).prefix(Self.maxEntries).compactMap { pair in
            pair.value["idp"]?.text.map {
                Authentication(identity: pair.name, provider: $0, time: pair.value["auth_time"]?.count ?? 0)
            }
        }
        policies = (value["policy_evaluations"]?.pairs ?? []).reduce(into: [:]) {
            $0[$1.name] = $1.value["evaluation"]?.truth ?? false
        }
    }
}

extension IntrospectionReply {
    /// The token's identity, without groups, or the reason to reject the token.
    func identity(_ settings: IntrospectionSettings, nowSeconds: UInt64) -> Result<LoginIdentity, TokenRefusal> {
        guard isActive else {
            return .failure(TokenRefusal(.inactive, "the Globus token is expired, revoked or unknown: log in again"))
        }
        let ownAudiences = [settings.client.clientID] + settings.audiences
        guard audience.isEmpty || ownAudiences.contains(where: { audience.contains($0) }) else {
            return .failure(TokenRefusal(.audience, "the Globus token is for another service"))
        }
        guard scope.contains(settings.scope) else {
            return .failure(TokenRefusal(.scope, "the Globus token lacks the scope \(settings.scope): log in with it"))
        }
        let expiry = expiresAt ?? 0
        guard expiry + settings.skewSeconds > nowSeconds else {
            return .failure(TokenRefusal(.expired, "the Globus token has expired: log in again"))
        }
        guard let chosen = sessionIdentity(settings.preferredDomains), Self.isSafeName(chosen.subject),
            Self.isSafeName(chosen.username)
        else {
            return .failure(TokenRefusal(.identity, "Globus Auth returned no valid identity for the token"))
        }
        let isServiceAccount = chosen.username == "\(chosen.subject)@\(Self.serviceAccountDomain)"
        let satisfied = settings.policies.filter { policies[$0] == true }
        guard satisfied.count == settings.policies.count || (isServiceAccount && !settings.policiesForServiceAccounts) else {
            return .failure(
                TokenRefusal(
                    .policy,
                    "an authentication policy of this service is not met: log out of Globus, and log in again with an identity provider that it allows"
                ))
        }
        return .success(
            LoginIdentity(
                subject: chosen.subject, username: chosen.username, identityProvider: chosen.provider,
                domain: Self.domain(chosen.username), policies: satisfied.sorted(), authenticatedAt: chosen.time,
                isServiceAccount: isServiceAccount, expiresAt: expiry, scope: scope, clientID: clientID))
    }

    /// The domain of usernames that belong to client credentials.
    static let serviceAccountDomain = "clients.auth.globus.org"
    /// Maximum length of a name, in bytes.
    static let maxNameBytes = 320

    private struct SessionIdentity {
        var subject: String
        var username: String
        var provider: String?
        var time: UInt64?
    }

    /// Picks the session's identity: preferred domains first, then the latest login. Linked identities without a login in this session are
    /// ignored.
    private func sessionIdentity(_ preferred: [String]) -> SessionIdentity? {
        let candidates = session.compactMap { login -> SessionIdentity? in
            let entries = identities.filter { $0.provider == login.provider }
            guard let entry = entries.first(where: { $0.id == login.identity }) ?? entries.first else { return nil }
            return SessionIdentity(subject: entry.id, username: entry.username, provider: login.provider, time: login.time)
        }
        func rank(_ candidate: SessionIdentity) -> (Int, UInt64, String) {
            let isPreferred = Self.domain(candidate.username).map { preferred.contains($0) } ?? false
            return (isPreferred ? 1 : 0, candidate.time ?? 0, candidate.subject)
        }
        if let best = candidates.max(by: { rank($0) < rank($1) }) { return best }
        guard let subject, let username else { return nil }
        let provider = identities.first { $0.id == subject }?.provider
        return SessionIdentity(subject: subject, username: username, provider: provider)
    }

    static func domain(_ username: String) -> String? {
        guard let at = username.lastIndex(of: "@") else { return nil }
        let domain = username[username.index(after: at)...].lowercased()
        return domain.isEmpty ? nil : domain
    }

    /// Whether a name is safe to use: nothing that could be read as markup or end a log line.
    static func isSafeName(_ text: String) -> Bool {
        !text.isEmpty && text.utf8.count <= maxNameBytes
            && text.unicodeScalars.allSatisfy { $0.value > 32 && $0.value != 127 && $0 != "<" && $0 != ">" }
    }
}
