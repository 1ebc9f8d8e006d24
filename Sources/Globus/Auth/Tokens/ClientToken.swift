import Base
import Transport

/// A token issued by Globus Auth. Its description contains no secret.
public struct GlobusToken: Sendable, Equatable, CustomStringConvertible, CustomDebugStringConvertible {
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

    init?(_ value: WireValue, atMost bytes: Int = TokenLimits.maxTokenBytes) {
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
    static func all(_ response: WireValue) -> [GlobusToken] {
        let values = response.items ?? [response] + (response["other_tokens"]?.items ?? [])
        return values.compactMap { GlobusToken($0) }
    }
}

enum TokenLimits {
    /// Maximum size of a token, in bytes.
    static let maxTokenBytes = 8192
    /// Upper limit on a token's lifetime, in seconds.
    static let maxLifetimeSeconds: UInt64 = 366 * 86_400
}

/// The node's own token, obtained with its client credentials. It is renewed in the background before it expires, one request
/// at a time. The old token stays in use until then, even while renewal fails.
public final class ClientToken: Sendable {
    private let client: GlobusClient
    private let scope: String
    private let resourceServer: String
    private let service: AuthService
    private let clock: GlobusClock
    private let jitter: GlobusJitter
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
        var waiting: [UnsafeContinuation<Result<String, GlobusError>, Never>] = []
        /// After a failure, no request is made before this time, in monotonic nanoseconds.
        var backoffUntil: UInt64 = 0
        var failure: GlobusError?
    }

    /// A token is renewed a tenth of its lifetime before it expires, clamped to this range of seconds.
    static let renewalMarginSeconds: ClosedRange<UInt64> = 60...3600
    /// How long a failure is returned to callers without a new request, in seconds.
    static let backoffSeconds: UInt64 = 1

    /// - Parameters:
    ///   - scope: One or more scopes of the same resource server, separated by spaces.
    ///   - resourceServer: The service that the token is for: `funcx_service` for Globus Compute.
    public init(
        client: GlobusClient, scope: String, resourceServer: String, services: GlobusServices, web: WebClient,
        clock: GlobusClock = .system, jitter: GlobusJitter, policy: RetryPolicy = RetryPolicy()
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
    public func token() async throws(GlobusError) -> String {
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

    private func wait(_ continuation: UnsafeContinuation<Result<String, GlobusError>, Never>, _ now: UInt64) {
        enum Step { case resume(Result<String, GlobusError>), fetch, wait }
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
        let outcome: Result<GlobusToken, GlobusError>
        do throws(GlobusError) {
            outcome = .success(
                try await policy.run(clock, jitter) { () async throws(GlobusError) in try await self.request() })
        } catch { outcome = .failure(error) }
        let waiting = state.withLock { state -> [UnsafeContinuation<Result<String, GlobusError>, Never>] in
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

    private func request() async throws(GlobusError) -> GlobusToken {
        let response = try await service.post(
            "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", scope)], .confidential(client))
        guard let token = GlobusToken.all(response).first(where: { $0.resourceServer == resourceServer }) else {
            throw GlobusError(.badRequest, "Globus Auth returned no token for \(resourceServer)")
        }
        return token
    }
}
