import Base
public import Transport

/// Tells whose access token of one OpenID provider it is: a JWT by its signature, an opaque one by introspection (RFC 7662).
public struct OpenIDIssuer: Sendable {
    public struct Settings: Sendable {
        public var rules: ClaimRules
        /// The node's confidential client; without it there is no introspection.
        public var client: GlobusClient?
        /// Whether the userinfo endpoint is asked about JWTs too.
        public var asksUserinfo = false
        /// How long keys and answers are used; and how long at most during an outage.
        public var cacheSeconds: UInt64 = 300
        public var staleSeconds: UInt64 = 3600

        public init(rules: ClaimRules) { self.rules = rules }
    }

    private let check: TokenCheck
    // Apart, because JWTs can be checked while the provider is down.
    private let signed: TokenIntrospector
    private let opaque: TokenIntrospector

    public init(_ settings: Settings, web: WebClient, clock: GlobusClock = .system) {
        let check = TokenCheck(settings, OpenIDService(issuer: settings.rules.issuer, web: web), clock)
        self.check = check
        var cache = TokenCacheSettings()
        (cache.cacheSeconds, cache.staleSeconds) = (settings.cacheSeconds, settings.staleSeconds)
        cache.tokenBytes = OpenIDService.tokenBytes
        var policy = RetryPolicy()
        policy.retries = 0
        opaque = TokenIntrospector(cache, clock: clock, policy: policy) { (token, _) throws(GlobusError) in
            try await check.introspect(token)
        }
        cache.pausesInOutage = false
        signed = TokenIntrospector(cache, clock: clock, policy: policy) { (token, _) throws(GlobusError) in
            try await check.verify(token)
        }
    }

    public var url: String { check.service.issuer }
    public var introspects: Bool { check.settings.client != nil }

    /// Whether this JWT was accepted before, which saves parsing it.
    public func knows(signed token: [UInt8]) -> Bool { signed.knows(token) }

    /// - Parameter client: the caller's network address, by which new tokens are limited.
    public func identify(_ token: [UInt8], isSigned: Bool, from client: String?) async -> Introspection {
        await (isSigned ? signed : opaque).identify(token, from: client)
    }

    /// A login through the node's own client.
    public func login() async throws(GlobusError) -> OpenIDLogin {
        guard let client = check.settings.client else { throw GlobusError(.configuration, "\(url) has no clientId here") }
        return OpenIDLogin(check.service, try await check.metadata.current(), clientID: client.clientID, client)
    }
}

/// Checks one token, without remembering it.
private struct TokenCheck: Sendable {
    typealias Outcome = Result<GlobusIdentity, GlobusRefusal>

    let settings: OpenIDIssuer.Settings
    let service: OpenIDService
    let metadata: PublishedDocument<OpenIDMetadata>
    private let keys: PublishedDocument<[SigningKey]>
    private let clock: GlobusClock

    init(_ settings: OpenIDIssuer.Settings, _ service: OpenIDService, _ clock: GlobusClock) {
        (self.settings, self.service, self.clock) = (settings, service, clock)
        let (fresh, stale) = (settings.cacheSeconds, settings.staleSeconds)
        metadata = PublishedDocument(freshSeconds: fresh, staleSeconds: stale, clock: clock) { () throws(GlobusError) in
            try await service.discover()
        }
        keys = PublishedDocument(freshSeconds: fresh, staleSeconds: stale, clock: clock) { () throws(GlobusError) in
            // New keys may come with a new algorithm.
            let metadata = try await service.discover()
            guard let set = try await service.get(try metadata.url(.keys))["keys"]?.items else {
                throw GlobusError(.protocolViolation, "\(service.issuer) returned an invalid response: no key set")
            }
            return SigningKey.all(in: set, announced: metadata.algorithms)
        }
    }

    func verify(_ text: String) async throws(GlobusError) -> Outcome {
        guard let token = WebToken(Array(text.utf8)), token.algorithm != nil else {
            return .failure(GlobusRefusal(.malformed, "the token is not signed with RS256, PS256 or ES256"))
        }
        guard token.isAccessToken, token.issuer != nil, token.claims["exp"] != nil else { return .failure(Self.otherKind) }
        if let refusal = settings.rules.refusal(of: token.claims, nowSeconds: clock.wallSeconds()) {
            return .failure(refusal)
        }
        if !token.isSigned(byAnyOf: try await keys.current()), !token.isSigned(byAnyOf: try await keys.latest()) {
            return .failure(
                GlobusRefusal(.inactive, "the token is not signed with a key and algorithm that \(service.issuer) publishes")
            )
        }
        guard settings.asksUserinfo else { return settings.rules.identity(token.claims, userinfo: nil) }
        return try await identity(token.claims, withUserinfoFor: text)
    }

    func introspect(_ token: String) async throws(GlobusError) -> Outcome {
        let metadata = try await metadata.current()
        let form = [("token", token), ("token_type_hint", "access_token")]
        let reply = try service.json(await service.post(try metadata.url(.introspection), form, as: settings.client))
        guard let isActive = reply["active"]?.truth else {
            throw GlobusError(.protocolViolation, "\(service.issuer) returned an invalid response: `active` is missing")
        }
        guard isActive else { return .failure(inactive) }
        let accessTypes = ["bearer", "access_token", "urn:ietf:params:oauth:token-type:access_token"]
        guard accessTypes.contains(reply["token_type"]?.text?.lowercased() ?? "bearer") else {
            return .failure(Self.otherKind)
        }
        if let refusal = settings.rules.refusal(of: reply, nowSeconds: clock.wallSeconds()) { return .failure(refusal) }
        guard metadata.has(.userinfo) else { return settings.rules.identity(reply, userinfo: nil) }
        return try await identity(reply, withUserinfoFor: token)
    }

    private func identity(_ claims: WireValue, withUserinfoFor token: String) async throws(GlobusError) -> Outcome {
        let url = try await metadata.current().url(.userinfo)
        do throws(GlobusError) {
            return settings.rules.identity(claims, userinfo: try await service.get(url, token: token))
        } catch {
            switch error.code {
            case .unauthorized: return .failure(inactive)
            case .forbidden: return .failure(GlobusRefusal(.identity, "the token lacks the scope openid: log in again"))
            default: throw error
            }
        }
    }

    private var inactive: GlobusRefusal {
        GlobusRefusal(.inactive, "the token has expired, was revoked, or is unknown to \(service.issuer)")
    }

    private static let otherKind = GlobusRefusal(
        .malformed, "this is not an access token with an expiry; ID tokens and refresh tokens are not accepted")
}
