import Base
import Logins
import Transport

/// The node's own token, obtained with its client credentials. It is renewed in the background before it expires, one request
/// at a time. The old token stays in use until then, even while renewal fails.
public final class ClientToken: Sendable {
    private let client: ConfidentialClient
    private let scope: String
    private let resourceServer: String
    private let service: AuthService
    private let clock: ServiceClock
    private let jitter: RetryJitter
    private let policy: RetryPolicy
    private let state = Locked(State())

    private struct CachedToken: Sendable {
        let token: String
        /// Monotonic nanoseconds.
        let renewAt: UInt64
        let expiresAt: UInt64
    }

    private struct State {
        var cached: CachedToken?
        var isFetching = false
        var waiting: [UnsafeContinuation<Result<String, ServiceError>, Never>] = []
        /// After a failure, no request is made before this time, in monotonic nanoseconds.
        var backoffUntil: UInt64 = 0
        var failure: ServiceError?
    }

    /// A token is renewed a tenth of its lifetime before it expires, clamped to this range of seconds.
    static let renewalMarginSeconds: ClosedRange<UInt64> = 60...3600
    /// How long a failure is returned to callers without a new request, in seconds.
    static let backoffSeconds: UInt64 = 1

    /// - Parameters:
    ///   - scope: One or more scopes of the same resource server, separated by spaces.
    ///   - resourceServer: The service that the token is for: `funcx_service` for Globus Compute.
    public init(
        client: ConfidentialClient, scope: String, resourceServer: String, services: GlobusServices, web: WebClient,
        clock: ServiceClock = .system, jitter: RetryJitter, policy: RetryPolicy = RetryPolicy()
    ) {
        self.client = client
        self.scope = scope
        self.resourceServer = resourceServer
        service = AuthService(services: services, web: web)
        self.clock = clock
        self.jitter = jitter
        self.policy = policy
    }

    /// The scope and server of Globus Compute.
    public static let computeScope = "https://auth.globus.org/scopes/facd7ccc-c5f4-42aa-916b-a0e270e2c2a9/all"
    public static let computeServer = "funcx_service"

    /// Returns the cached token, or fetches one if there is none or it has expired.
    public func token() async throws(ServiceError) -> String {
        let now = clock.monotonic()
        let (cached, renews) = state.withLock { state -> (String?, Bool) in
            guard let cached = state.cached, cached.expiresAt > now else { return (nil, false) }
            guard cached.renewAt <= now, !state.isFetching, state.backoffUntil <= now else { return (cached.token, false) }
            state.isFetching = true
            return (cached.token, true)
        }
        if renews { Task { await self.fetch() } }
        if let cached { return cached }
        return try await withUnsafeContinuation { continuation in wait(continuation, now) }.get()
    }

    /// Discards a token that the service rejected, so that the next caller gets a new one.
    public func drop(_ token: String) {
        state.withLock { if $0.cached?.token == token { $0.cached = nil } }
    }

    private func wait(_ continuation: UnsafeContinuation<Result<String, ServiceError>, Never>, _ now: UInt64) {
        enum Step { case resume(Result<String, ServiceError>), fetch, wait }
        let step = state.withLock { state -> Step in
            if let cached = state.cached, cached.expiresAt > now { return .resume(.success(cached.token)) }
            if let failure = state.failure, state.backoffUntil > now, !state.isFetching { return .resume(.failure(failure)) }
            state.waiting.append(continuation)
            guard !state.isFetching else { return .wait }
            state.isFetching = true
            return .fetch
        }
        switch step {
        case .resume(let outcome): continuation.resume(returning: outcome)
        case .fetch: Task { await self.fetch() }
        case .wait: break
        }
    }

    private func fetch() async {
        let requestedAt = clock.monotonic()
        let outcome: Result<IssuedToken, ServiceError>
        do throws(ServiceError) {
            outcome = .success(
                try await policy.run(clock, jitter) { () async throws(ServiceError) in try await self.request() })
        } catch { outcome = .failure(error) }
        let waiting = state.withLock { state -> [UnsafeContinuation<Result<String, ServiceError>, Never>] in
            state.isFetching = false
            switch outcome {
            case .success(let token):
                let lifetime = token.expiresInSeconds
                let margin = min(
                    lifetime / 2,
                    max(Self.renewalMarginSeconds.lowerBound, min(lifetime / 10, Self.renewalMarginSeconds.upperBound)))
                state.cached = CachedToken(
                    token: token.accessToken, renewAt: requestedAt + (lifetime - margin) * 1_000_000_000,
                    expiresAt: requestedAt + lifetime * 1_000_000_000)
                state.failure = nil
            case .failure(let error):
                state.failure = error
                state.backoffUntil = clock.monotonic() + Self.backoffSeconds * 1_000_000_000
            }
            defer { state.waiting.removeAll() }
            return state.waiting
        }
        for continuation in waiting { continuation.resume(returning: outcome.map(\.accessToken)) }
    }

    private func request() async throws(ServiceError) -> IssuedToken {
        let response = try await service.post(
            "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", scope)], .confidential(client))
        guard let token = IssuedToken.all(response).first(where: { $0.resourceServer == resourceServer }) else {
            throw ServiceError(.badRequest, "Globus Auth returned no token for \(resourceServer)")
        }
        return token
    }
}
