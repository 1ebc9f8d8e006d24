import Base
import Transport
import Trust

/// Resolves one OpenID provider's access tokens to identities: a JWT by its signature, an opaque token by introspection (RFC 7662).
public struct OpenIDIssuer: Sendable {
    public struct Settings: Sendable {
        public var rules: ClaimRules
        /// The node's confidential client; without it there is no introspection.
        public var client: ConfidentialClient?
        /// Whether the userinfo endpoint is also queried for JWTs.
        public var queriesUserinfo = false
        /// How long keys and results are cached, normally and at most during an outage, in seconds.
        public var cacheSeconds: UInt64 = 300
        public var staleSeconds: UInt64 = 3600

        public init(rules: ClaimRules) { self.rules = rules }
    }

    private let check: TokenCheck
    // Separate caches, because JWTs can be checked while the provider is down.
    private let signed: TokenIntrospector
    private let opaque: TokenIntrospector

    public init(_ settings: Settings, web: WebClient, clock: ServiceClock = .system) {
        let check = TokenCheck(settings, OpenIDService(issuer: settings.rules.issuer, web: web), clock)
        self.check = check
        var cache = TokenCacheSettings()
        (cache.cacheSeconds, cache.staleSeconds) = (settings.cacheSeconds, settings.staleSeconds)
        cache.maxTokenBytes = WebToken.maxBytes
        var policy = RetryPolicy()
        policy.maxRetries = 0
        opaque = TokenIntrospector(cache, clock: clock, policy: policy) { (token, _) throws(ServiceError) in
            try await check.introspect(token)
        }
        cache.pausesInOutage = false
        signed = TokenIntrospector(cache, clock: clock, policy: policy) { (token, _) throws(ServiceError) in
            try await check.verify(token)
        }
    }

    public var url: String { check.service.issuer }
    public var introspects: Bool { check.settings.client != nil }

    /// Whether this JWT was accepted before, which saves parsing it.
    public func knows(signed token: [UInt8]) -> Bool { signed.knows(token) }

    /// - Parameter client: The caller's network address, used to limit new tokens per client.
    public func identify(_ token: [UInt8], isSigned: Bool, from client: String?) async -> Introspection {
        await (isSigned ? signed : opaque).identify(token, from: client)
    }

    /// A login through the node's own client.
    public func login() async throws(ServiceError) -> OpenIDLogin {
        guard let client = check.settings.client else { throw ServiceError(.configuration, "\(url) has no clientId here") }
        return OpenIDLogin(check.service, try await check.metadata.current(), clientID: client.clientID, client)
    }
}

/// Checks one token, without caching the result.
private struct TokenCheck: Sendable {
    typealias Outcome = Result<LoginIdentity, TokenRefusal>

    let settings: OpenIDIssuer.Settings
    let service: OpenIDService
    let metadata: PublishedDocument<OpenIDMetadata>
    private let keys: PublishedDocument<[SigningKey]>
    private let clock: ServiceClock

    init(_ settings: OpenIDIssuer.Settings, _ service: OpenIDService, _ clock: ServiceClock) {
        (self.settings, self.service, self.clock) = (settings, service, clock)
        let (fresh, stale) = (settings.cacheSeconds, settings.staleSeconds)
        metadata = PublishedDocument(freshSeconds: fresh, staleSeconds: stale, clock: clock) { () throws(ServiceError) in
            try await service.discover()
        }
        keys = PublishedDocument(freshSeconds: fresh, staleSeconds: stale, clock: clock) { () throws(ServiceError) in
            // New keys may come with a new algorithm.
            let metadata = try await service.discover()
            guard
                let set = try await service.get(
                    try metadata.url(.keys), accepting: "application/jwk-set+json, application/json")["keys"]?.items
            else {
                throw ServiceError(.protocolViolation, "\(service.issuer) returned an invalid response: no key set")
            }
            return SigningKey.all(in: set, announced: metadata.algorithms)
        }
    }

    func verify(_ text: String) async throws(ServiceError) -> Outcome {
        guard let token = WebToken(Array(text.utf8)), token.algorithm != nil else {
            return .failure(TokenRefusal(.malformed, "the token is not signed with RS256, PS256 or ES256"))
        }
        guard token.isAccessToken, token.issuer != nil, token.claims["exp"] != nil
        else {
            return .failure(Self.notAnAccessToken)
        }
        if let refusal = settings.rules.refusal(of: token.claims, nowSeconds: clock.wallSeconds()) {
            return .failure(refusal)
        }
        if !token.isSigned(byAnyOf: try await keys.current()), !token.isSigned(byAnyOf: try await keys.latest()) {
            return .failure(
                TokenRefusal(.inactive, "the token is not signed with a key and algorithm that \(service.issuer) publishes")
            )
        }
        guard settings.queriesUserinfo else { return settings.rules.identity(token.claims, userinfo: nil) }
        return try await identity(token.claims, withUserinfoFor: text)
    }

    func introspect(_ token: String) async throws(ServiceError) -> Outcome {
        let metadata = try await metadata.current()
        let form = [("token", token), ("token_type_hint", "access_token")]
        let reply = try service.json(await service.post(try metadata.url(.introspection), form, as: settings.client))
        guard let isActive = reply["active"]?.truth else {
            throw ServiceError(.protocolViolation, "\(service.issuer) returned an invalid response: `active` is missing")
        }
        guard isActive else { return .failure(inactive) }
        let accessTypes = ["bearer", "access_token", "urn:ietf:params:oauth:token-type:access_token"]
        guard accessTypes.contains(reply["token_type"]?.text?.lowercased() ?? "bearer") else {
            return .failure(Self.notAnAccessToken)
        }
        if let refusal = settings.rules.refusal(of: reply, isIntrospected: true, nowSeconds: clock.wallSeconds()) {
            return .failure(refusal)
        }
        guard metadata.has(.userinfo) else { return settings.rules.identity(reply, userinfo: nil) }
        return try await identity(reply, withUserinfoFor: token)
    }

    private func identity(_ claims: WireValue, withUserinfoFor token: String) async throws(ServiceError) -> Outcome {
        let url = try await metadata.current().url(.userinfo)
        do throws(ServiceError) {
            return settings.rules.identity(claims, userinfo: try await service.get(url, token: token))
        } catch {
            switch error.code {
            case .unauthorized: return .failure(inactive)
            case .forbidden: return .failure(TokenRefusal(.identity, "the token lacks the scope openid: log in again"))
            default: throw error
            }
        }
    }

    private var inactive: TokenRefusal {
        TokenRefusal(.inactive, "the token has expired, was revoked, or is unknown to \(service.issuer)")
    }

    private static let notAnAccessToken = TokenRefusal(
        .malformed, "this is not an access token with an expiry; ID tokens and refresh tokens are not accepted")
}
