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
    package typealias Check =
        @Sendable (String, SHA256Digest) async throws(ServiceError) -> Result<LoginIdentity, TokenRefusal>

    private let settings: TokenCacheSettings
    private let check: Check
    private let clock: ServiceClock
    private let jitter: RetryJitter
    private let policy: RetryPolicy
    private let state: Locked<State>

    package init(
        _ settings: TokenCacheSettings, clock: ServiceClock, jitter: RetryJitter = RetryJitter(seed: 0),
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
            return .refused(TokenRefusal(.malformed, "the token is too long, or not printable ASCII"))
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

    /// How long a known user waits for an unresponsive provider.
    private static let knownUserTimeout = Duration.seconds(2)

    private func releaseKnownUser(_ digest: SHA256Digest) {
        let (now, wall) = (clock.monotonic(), clock.wallSeconds())
        let released = state.withLock { state -> (LoginIdentity, [Waiter])? in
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
        let outcome: Result<Result<LoginIdentity, TokenRefusal>, ServiceError>
        do throws(ServiceError) {
            outcome = .success(
                try await policy.run(clock, jitter) { () async throws(ServiceError) in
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

    public init() {}

    static let cacheRange: ClosedRange<UInt64> = 30...600
    var boundedCacheSeconds: UInt64 { min(max(cacheSeconds, Self.cacheRange.lowerBound), Self.cacheRange.upperBound) }
    var boundedStaleSeconds: UInt64 { max(staleSeconds, boundedCacheSeconds) }
}
