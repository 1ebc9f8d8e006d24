import Base
import Transport
import Trust

/// Resolves a user's token to an identity. A known token costs one digest and one table lookup. Concurrent requests with the same new token share
/// one query to its provider. A failed query is never treated as a rejection.
public final class TokenIntrospector: Sendable {
    private typealias Waiter = UnsafeContinuation<Introspection, Never>

    private struct State {
        var machine: IntrospectionMachine
        var waiting: [SHA256Digest: [Waiter]] = [:]
        /// The number of in-flight queries, and the queue behind them.
        var running = 0
        var queue: [Query] = []
    }

    private struct Query: Sendable {
        let digest: SHA256Digest
        let token: String
        let client: String?
    }

    /// Queries the provider about a token.
    typealias Check = @Sendable (String, SHA256Digest) async throws(GlobusError) -> Result<GlobusIdentity, GlobusRefusal>

    private let settings: TokenCacheSettings
    private let check: Check
    private let clock: GlobusClock
    private let jitter: GlobusJitter
    private let policy: RetryPolicy
    private let state: Locked<State>

    /// - Parameter policy: How a failed query is retried while users wait for it.
    public convenience init(
        settings: IntrospectionSettings, services: GlobusServices, web: WebClient, clock: GlobusClock = .system,
        jitter: GlobusJitter = GlobusJitter(seed: 0), policy: RetryPolicy = .once
    ) {
        let query = TokenQuery(settings, AuthService(services: services, web: web), clock)
        self.init(settings.cache, clock: clock, jitter: jitter, policy: policy) { (token, digest) throws(GlobusError) in
            try await query.run(token, digest)
        }
    }

    init(
        _ settings: TokenCacheSettings, clock: GlobusClock, jitter: GlobusJitter = GlobusJitter(seed: 0),
        policy: RetryPolicy, check: @escaping Check
    ) {
        self.settings = settings
        self.clock = clock
        self.jitter = jitter
        self.policy = policy
        self.check = check
        state = Locked(State(machine: IntrospectionMachine(settings)))
    }

    /// - Parameters:
    ///   - token: The text after `Bearer `.
    ///   - client: The caller's network address. One that presents too many unknown tokens at once must retry later; nil exempts the caller from
    ///     this limit.
    public func identify(_ token: [UInt8], from client: String? = nil) async -> Introspection {
        guard (1...settings.maxTokenBytes).contains(token.count), token.allSatisfy({ (33...126).contains($0) }) else {
            return .refused(GlobusRefusal(.malformed, "the token is too long, or not printable ASCII"))
        }
        let digest = token.withUnsafeBytes { Trust.Digest.sha256($0) }
        let step = decide(digest, client)
        switch step {
        case .respond(let result): return result
        case .respondAndRefresh(let result):
            start(Query(digest: digest, token: String(decoding: token, as: UTF8.self), client: client))
            return result
        case .query, .wait: break
        }
        let query = Query(digest: digest, token: String(decoding: token, as: UTF8.self), client: client)
        return await withUnsafeContinuation { continuation in wait(query, continuation, starts: step == .query) }
    }

    func knows(_ token: [UInt8]) -> Bool {
        let digest = token.withUnsafeBytes { Trust.Digest.sha256($0) }
        return state.withLock { $0.machine.knows(digest) }
    }

    private func decide(_ digest: SHA256Digest, _ client: String?) -> IntrospectionMachine.Step {
        let now = clock.monotonic()
        let wall = clock.wallSeconds()
        return state.withLock { $0.machine.onToken(digest, from: client, now: now, wall: wall) }
    }

    /// Waits for a new or an in-flight query. If that query has just finished, the lookup starts over.
    private func wait(_ query: Query, _ waiter: Waiter, starts: Bool) {
        let now = clock.monotonic()
        let wall = clock.wallSeconds()
        let step = state.withLock { state -> IntrospectionMachine.Step in
            var step = IntrospectionMachine.Step.wait
            if starts {
                step = .query
            } else if !state.machine.inFlight.contains(query.digest) {
                step = state.machine.onToken(query.digest, from: query.client, now: now, wall: wall)
            }
            if step == .query || step == .wait { state.waiting[query.digest, default: []].append(waiter) }
            return step
        }
        switch step {
        case .respond(let result): waiter.resume(returning: result)
        case .respondAndRefresh(let result):
            waiter.resume(returning: result)
            start(query)
        case .query: start(query)
        case .wait: break
        }
    }

    private func start(_ query: Query) {
        let starts = state.withLock { state -> Bool in
            guard state.running < settings.maxConcurrentQueries else {
                state.queue.append(query)
                return false
            }
            state.running += 1
            return true
        }
        if starts { Task { await self.run(query) } }
    }

    /// Runs a query, then the queued ones.
    private func run(_ first: Query) async {
        var next: Query? = first
        while let query = next {
            await perform(query)
            next = state.withLock { state in
                if state.queue.isEmpty {
                    state.running -= 1
                    return nil
                }
                return state.queue.removeFirst()
            }
        }
    }

    /// How long a known user waits for an unresponsive Globus Auth.
    private static let knownUserTimeout = Duration.seconds(2)

    private func releaseKnownUser(_ digest: SHA256Digest) {
        let (now, wall) = (clock.monotonic(), clock.wallSeconds())
        let released = state.withLock { state -> (GlobusIdentity, [Waiter])? in
            guard let identity = state.machine.onSlowResponse(digest, now: now, wall: wall) else { return nil }
            return (identity, state.waiting.removeValue(forKey: digest) ?? [])
        }
        guard let (identity, waiters) = released else { return }
        for waiter in waiters { waiter.resume(returning: .active(identity)) }
    }

    private func perform(_ query: Query) async {
        let timeoutTask = Task {
            try await Task.sleep(for: Self.knownUserTimeout)
            self.releaseKnownUser(query.digest)
        }
        defer { timeoutTask.cancel() }
        let outcome: Result<Result<GlobusIdentity, GlobusRefusal>, GlobusError>
        do throws(GlobusError) {
            outcome = .success(
                try await policy.run(clock, jitter) { () async throws(GlobusError) in
                    try await self.check(query.token, query.digest)
                })
        } catch { outcome = .failure(error) }
        let now = clock.monotonic()
        let wall = clock.wallSeconds()
        let (result, waiters) = state.withLock { state -> (Introspection, [Waiter]) in
            let result =
                switch outcome {
                case .success(let found): state.machine.onResult(query.digest, found, now: now, wall: wall)
                case .failure(let error): state.machine.onFailure(query.digest, error, now: now, wall: wall)
                }
            return (result, state.waiting.removeValue(forKey: query.digest) ?? [])
        }
        for waiter in waiters { waiter.resume(returning: result) }
    }
}

/// Queries Globus about one token: introspection, and groups if configured. Only dependent tokens are cached.
struct TokenQuery: Sendable {
    let settings: IntrospectionSettings
    let service: AuthService
    let clock: GlobusClock
    let dependents: DependentTokenCache

    init(_ settings: IntrospectionSettings, _ service: AuthService, _ clock: GlobusClock) {
        self.settings = settings
        self.service = service
        self.clock = clock
        dependents = DependentTokenCache(capacity: settings.cache.maxAcceptedTokens)
    }

    func run(_ token: String, _ digest: SHA256Digest) async throws(GlobusError) -> Result<GlobusIdentity, GlobusRefusal> {
        var form = [("token", token)]
        if !settings.policies.isEmpty { form.append(("authentication_policies", settings.policies.joined(separator: ","))) }
        form.append(("include", "session_info,identity_set_detail"))
        let credentials = AuthService.Credentials.confidential(settings.client)
        let reply = try IntrospectionReply(try await service.post("/v2/oauth2/token/introspect", form, credentials))
        let outcome = reply.identity(settings, nowSeconds: clock.wallSeconds())
        guard settings.groups, case .success(var identity) = outcome else { return outcome }
        do throws(GlobusError) { identity.groups = try await groups(token, digest) } catch {
            guard error.name == Self.consentMissing else { throw error }
            return .failure(GlobusRefusal(.consent, "the Globus token does not permit reading your groups: log in again"))
        }
        return .success(identity)
    }

    /// Groups in which a membership is active.
    private func groups(_ token: String, _ digest: SHA256Digest) async throws(GlobusError) -> [String] {
        for isRetry in [false, true] {
            let dependent = try await dependent(token, digest)
            do throws(GlobusError) {
                let url = service.services.groups + "/v2/groups/my_groups?statuses=active"
                return try Self.active(try await service.get(url, token: dependent, "Globus Groups"))
            } catch {
                guard error.code == .unauthorized, !isRetry else { throw error }
                dependents.drop(digest)
            }
        }
        return []
    }

    private func dependent(_ token: String, _ digest: SHA256Digest) async throws(GlobusError) -> String {
        let now = clock.monotonic()
        if let cached = dependents.find(digest, now) { return cached }
        let form = [
            ("grant_type", "urn:globus:auth:grant_type:dependent_token"), ("token", token), ("scope", Self.groupsScope),
        ]
        let response: WireValue
        do throws(GlobusError) {
            response = try await service.post("/v2/oauth2/token", form, .confidential(settings.client))
        } catch {
            // The token was active a moment ago, so the user's consent must be missing.
            guard error.code == .badRequest || error.code == .forbidden else { throw error }
            throw GlobusError(error.code, error.message, status: error.status, name: Self.consentMissing)
        }
        guard let found = GlobusToken.all(response).first(where: { $0.resourceServer == Self.groupsServer }) else {
            throw GlobusError(.protocolViolation, "Globus Auth returned no token for Groups", name: Self.consentMissing)
        }
        dependents.put(digest, found, now)
        return found.accessToken
    }

    private static func active(_ value: WireValue) throws(GlobusError) -> [String] {
        guard let groups = value.items else {
            throw GlobusError(.protocolViolation, "Globus Groups returned an invalid response: expected a list")
        }
        let found = groups.compactMap { group -> String? in
            let memberships = group["my_memberships"]?.items ?? []
            return memberships.contains { $0["status"]?.text == "active" } ? group["id"]?.text : nil
        }
        return Set(found).sorted()
    }

    static let groupsScope = "urn:globus:auth:scope:groups.api.globus.org:view_my_groups_and_memberships"
    static let groupsServer = "groups.api.globus.org"
    private static let consentMissing = "consent_required"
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

    func put(_ digest: SHA256Digest, _ token: GlobusToken, _ now: UInt64) {
        let lifetime = token.expiresInSeconds > Self.marginSeconds ? token.expiresInSeconds - Self.marginSeconds : 0
        table.withLock { $0.put(digest, Entry(token: token.accessToken, until: now + lifetime * 1_000_000_000)) }
    }

    func drop(_ digest: SHA256Digest) { table.withLock { $0.remove(digest) } }
}

/// How users' tokens are checked.
public struct IntrospectionSettings: Sendable {
    /// The application whose resource server the tokens are for.
    public var client: GlobusClient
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

    public init(client: GlobusClient, scope: String? = nil) {
        self.client = client
        self.scope = scope ?? "https://auth.globus.org/scopes/\(client.clientID)/action_all"
    }
}

/// How long token results are cached, and how many tokens are checked at once.
public struct TokenCacheSettings: Sendable {
    /// How long a result is cached, in seconds (30 to 600). A revocation takes up to this long to take effect.
    public var cacheSeconds: UInt64 = 300
    /// How long a rejection is cached, in seconds.
    public var refusalSeconds: UInt64 = 60
    /// How long a known user stays accepted while the provider is unavailable, in seconds since its last response.
    public var staleSeconds: UInt64 = 3600
    /// Cache capacities for accepted and for rejected tokens.
    public var maxAcceptedTokens = 10_000
    public var maxRejectedTokens = 10_000
    /// Maximum number of in-flight and of queued queries for unknown tokens. Further callers must retry later.
    public var maxConcurrentQueries = 32
    public var maxQueuedQueries = 1024
    /// Maximum number of queries for unknown tokens per client, in flight or queued. Beyond that, the client must retry later.
    public var maxQueriesPerClient = 8
    var maxTokenBytes = TokenLimits.maxTokenBytes
    /// Whether new tokens are rejected for a few seconds after the provider has failed.
    var pausesInOutage = true

    static let cacheRange: ClosedRange<UInt64> = 30...600
    var boundedCacheSeconds: UInt64 { min(max(cacheSeconds, Self.cacheRange.lowerBound), Self.cacheRange.upperBound) }
    var boundedStaleSeconds: UInt64 { max(staleSeconds, boundedCacheSeconds) }
}
