import Base
import Logins
import Transport
import Trust

extension TokenIntrospector {
    /// Checks tokens at Globus Auth.
    ///
    /// - Parameters:
    ///   - policy: How a failed query is retried while users wait for it.
    ///   - onFailure: Called when a query fails, but not when a token is refused.
    public convenience init(
        settings: IntrospectionSettings, services: GlobusServices, web: WebClient, clock: ServiceClock = .system,
        jitter: RetryJitter = RetryJitter(seed: 0), policy: RetryPolicy = .once,
        onFailure: @escaping @Sendable (ServiceError) -> Void = { _ in }
    ) {
        let query = TokenQuery(settings, AuthService(services: services, web: web), clock)
        self.init(settings.cache, clock: clock, jitter: jitter, policy: policy) { (token, digest) throws(ServiceError) in
            do throws(ServiceError) { return try await query.run(token, digest) } catch {
                onFailure(error)
                throw error
            }
        }
    }
}

/// Queries Globus about one token: introspection, and groups if configured. Only dependent tokens are cached.
struct TokenQuery: Sendable {
    let settings: IntrospectionSettings
    let service: AuthService
    let clock: ServiceClock
    let dependents: DependentTokenCache

    init(_ settings: IntrospectionSettings, _ service: AuthService, _ clock: ServiceClock) {
        self.settings = settings
        self.service = service
        self.clock = clock
        dependents = DependentTokenCache(capacity: settings.cache.maxAcceptedTokens)
    }

    func introspect(_ token: String) async throws(ServiceError) -> IntrospectionReply {
        var form = [("token", token)]
        if !settings.policies.isEmpty { form.append(("authentication_policies", settings.policies.joined(separator: ","))) }
        form.append(("include", "session_info,identity_set_detail"))
        let credentials = AuthService.Credentials.confidential(settings.client)
        return try IntrospectionReply(try await service.post("/v2/oauth2/token/introspect", form, credentials))
    }

    func run(_ token: String, _ digest: SHA256Digest) async throws(ServiceError) -> Result<LoginIdentity, TokenRefusal> {
        let outcome = try await introspect(token).identity(settings, nowSeconds: clock.wallSeconds())
        guard settings.groups, case .success(var identity) = outcome else { return outcome }
        do throws(ServiceError) { identity.groups = try await groups(token, digest) } catch {
            guard error.name == Self.consentMissing else { throw error }
            return .failure(TokenRefusal(.consent, "the Globus token does not permit reading your groups: log in again"))
        }
        return .success(identity)
    }

    /// Groups in which a membership is active.
    func groups(_ token: String, _ digest: SHA256Digest) async throws(ServiceError) -> [String] {
        for isRetry in [false, true] {
            let dependent = try await dependent(token, digest)
            do throws(ServiceError) { return try await memberships(groupsToken: dependent) } catch {
                guard error.code == .unauthorized, !isRetry else { throw error }
                dependents.drop(digest)
            }
        }
        return []
    }

    func memberships(groupsToken: String) async throws(ServiceError) -> [String] {
        let url = service.services.groups + "/v2/groups/my_groups?statuses=active"
        return try Self.active(try await service.get(url, token: groupsToken, "Globus Groups"))
    }

    private func dependent(_ token: String, _ digest: SHA256Digest) async throws(ServiceError) -> String {
        let now = clock.monotonic()
        if let cached = dependents.find(digest, now) { return cached }
        let form = [
            ("grant_type", "urn:globus:auth:grant_type:dependent_token"), ("token", token), ("scope", Self.groupsScope),
        ]
        let response: WireValue
        do throws(ServiceError) {
            response = try await service.post("/v2/oauth2/token", form, .confidential(settings.client))
        } catch {
            // The token was active a moment ago, so an invalid grant lacks consent too. No new login helps with other errors.
            let isAboutConsent = error.name == "invalid_grant" || error.message.lowercased().contains("consent")
            guard isAboutConsent, !error.isTransient else { throw error }
            throw ServiceError(error.code, error.message, status: error.status, name: Self.consentMissing)
        }
        guard let found = IssuedToken.all(response).first(where: { $0.resourceServer == Self.groupsServer }) else {
            throw ServiceError(.protocolViolation, "Globus Auth returned no token for Groups", name: Self.consentMissing)
        }
        dependents.put(digest, found, now)
        return found.accessToken
    }

    private static func active(_ value: WireValue) throws(ServiceError) -> [String] {
        guard let groups = value.items else {
            throw ServiceError(.protocolViolation, "Globus Groups returned an invalid response: expected a list")
        }
        let found = groups.compactMap { group -> String? in
            let memberships = group["my_memberships"]?.items ?? []
            return memberships.contains { $0["status"]?.text == "active" } ? group["id"]?.text : nil
        }
        return Set(found).sorted()
    }

    static let groupsScope = "urn:globus:auth:scope:groups.api.globus.org:view_my_groups_and_memberships"
    static let groupsServer = "groups.api.globus.org"
    static let consentMissing = "consent_required"
}

/// Cache of Globus Groups tokens, each obtained with a user's token.
final class DependentTokenCache: Sendable {
    private struct Entry: Sendable {
        let token: String
        let until: UInt64
    }

    private let table: Locked<BoundedTable<SHA256Digest, Entry>>
    /// A token is no longer used this many seconds before it expires.
    static let marginSeconds: UInt64 = 60

    init(capacity: Int) { table = Locked(BoundedTable(capacity: capacity)) }

    func find(_ digest: SHA256Digest, _ now: UInt64) -> String? {
        table.withLock { $0.find(digest) }.flatMap { $0.until > now ? $0.token : nil }
    }

    func put(_ digest: SHA256Digest, _ token: IssuedToken, _ now: UInt64) {
        let lifetime = token.expiresInSeconds > Self.marginSeconds ? token.expiresInSeconds - Self.marginSeconds : 0
        table.withLock { $0.put(digest, Entry(token: token.accessToken, until: now + lifetime * 1_000_000_000)) }
    }

    func drop(_ digest: SHA256Digest) { table.withLock { $0.remove(digest) } }
}

/// How users' tokens are checked.
public struct IntrospectionSettings: Sendable {
    /// The application whose resource server the tokens are for.
    public var client: ConfidentialClient
    /// The scope that a token must have.
    public var scope: String
    /// Names accepted in `aud`, in addition to the client's id.
    public var audiences: [String] = []
    /// Policies to evaluate; all must be satisfied.
    public var policies: [String] = []
    /// Whether service accounts, which have no session, must also satisfy the policies.
    public var policiesForServiceAccounts = true
    /// Domains to prefer when a user has logged in with several identities.
    public var preferredDomains: [String] = []
    /// Whether to fetch the user's groups.
    public var groups = false
    /// Allowed clock skew between this machine and Globus, in seconds.
    public var skewSeconds: UInt64 = 300
    public var cache = TokenCacheSettings()

    public init(client: ConfidentialClient, scope: String? = nil) {
        self.client = client
        self.scope = scope ?? "https://auth.globus.org/scopes/\(client.clientID)/action_all"
    }
}
