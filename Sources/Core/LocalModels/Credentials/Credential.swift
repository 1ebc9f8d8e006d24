import Base
import CLinux

/// The monotonic clock used for all timeouts, in nanoseconds.
public func monotonicNanoseconds() -> UInt64 { mesh_monotonic_ns() }

/// The bearer token sent to a server. It is reloaded when it is due or was rejected, one read at a time. The current token stays in use
/// meanwhile, and when reading fails.
public final class Credential: Sendable {
    /// Delay before a failed read is retried, in nanoseconds.
    static let retryPause: UInt64 = 5_000_000_000

    private let origin: (any TokenOrigin)?
    private let warn: @Sendable (String) -> Void
    private let clock: @Sendable () -> UInt64
    private let state: Locked<State>

    private struct State {
        var token: String?
        /// Requests that were sent with it may still fail.
        var previousToken: String?
        var authorization: String?
        /// Monotonic nanoseconds.
        var renewAt: UInt64 = 0
        var expiresAt: UInt64 = .max
        var nextRenewalAllowedAt: UInt64 = 0
        var isReading = false
        var waiters: [CheckedContinuation<Void, Never>] = []
        /// Whether a renewal after a rejection is in progress; other rejected requests wait for it.
        var isRenewing = false
        var refused: [CheckedContinuation<Void, Never>] = []

        mutating func setToken(_ token: String) {
            previousToken = self.token
            self.token = token
            authorization = "Bearer \(token)"
        }
    }

    /// A key that never changes.
    public init(fixed token: String) {
        origin = nil
        warn = { _ in }
        clock = mesh_monotonic_ns
        var state = State()
        state.setToken(token)
        self.state = Locked(state)
    }

    /// A token that is read when first needed.
    ///
    /// - Parameters:
    ///   - first: A reading already taken from the origin.
    ///   - warn: Receives one line, without any secret, each time a read fails.
    ///   - clock: Returns monotonic nanoseconds.
    public init(
        _ origin: any TokenOrigin, first: TokenReading? = nil, warn: @escaping @Sendable (String) -> Void,
        clock: @escaping @Sendable () -> UInt64 = monotonicNanoseconds
    ) {
        self.origin = origin
        self.warn = warn
        self.clock = clock
        var state = State()
        if let first { Self.take(first, &state, now: clock()) }
        self.state = Locked(state)
    }

    /// The current `Authorization` value; nil if there is no token yet.
    package var authorization: String? { state.withLock { $0.authorization } }

    /// A server's error without the token, which some services quote.
    package func hidingKey(in error: [UInt8]) -> [UInt8] {
        let tokens = state.withLock { [$0.token, $0.previousToken] }
        return tokens.compactMap(\.self).reduce(error) { $0.hiding(key: $1) }
    }

    /// Refreshes the token before a request if it is due. Waits only if there is no usable token.
    package func prepare() async {
        guard origin != nil else { return }
        let now = clock()
        let (isDue, isUsable) = state.withLock { state in
            (now >= state.renewAt, state.token != nil && now < state.expiresAt)
        }
        guard isDue else { return }
        if isUsable { startReading(refused: nil) } else { await read(refused: nil) }
    }

    /// Renews the token after a server responded with 401.
    ///
    /// - Parameter refused: The `Authorization` value that the server rejected.
    /// - Returns: true if a different one is now available.
    package func renew(refused: String?) async -> Bool {
        guard let origin else { return false }
        let now = clock()
        let (mayRead, token) = state.withLock { state -> (Bool, String?) in
            guard state.authorization == refused, !state.isRenewing, now >= state.nextRenewalAllowedAt else {
                return (false, nil)
            }
            state.nextRenewalAllowedAt = now &+ origin.refusalPause
            state.isRenewing = true
            return (true, state.token)
        }
        if mayRead {
            await read(refused: token ?? "")
            let others = state.withLock { state in
                state.isRenewing = false
                defer { state.refused = [] }
                return state.refused
            }
            for other in others { other.resume() }
        } else {
            await waitForRenewal(refused: refused)
        }
        return state.withLock { $0.authorization != nil && $0.authorization != refused }
    }

    /// Waits while another request renews the same rejected token.
    private func waitForRenewal(refused: String?) async {
        await withCheckedContinuation { continuation in
            let waits = state.withLock { state in
                guard state.isRenewing, state.authorization == refused else { return false }
                state.refused.append(continuation)
                return true
            }
            if !waits { continuation.resume() }
        }
    }

    // MARK: Reading

    /// Waits until a new or an in-flight read has finished.
    private func read(refused: String?) async {
        await waitForReading(refused: refused)
        // A read that was already in flight did not know about the rejection.
        if let refused, state.withLock({ $0.token == refused }) { await waitForReading(refused: refused) }
    }

    private func waitForReading(refused: String?) async {
        await withCheckedContinuation { continuation in
            state.withLock { $0.waiters.append(continuation) }
            startReading(refused: refused)
        }
    }

    private func startReading(refused: String?) {
        guard let origin else { return }
        let isFirst = state.withLock { state in
            if state.isReading { return false }
            state.isReading = true
            return true
        }
        guard isFirst else { return }
        Task.detached {
            let result: Result<TokenReading, TokenFailure>
            do throws(TokenFailure) {
                result = .success(try await origin.read(refused: refused))
            } catch { result = .failure(error) }
            self.finishReading(result)
        }
    }

    private func finishReading(_ result: Result<TokenReading, TokenFailure>) {
        let now = clock()
        let (waiters, hasToken) = state.withLock { state in
            switch result {
            case .success(let reading): Self.take(reading, &state, now: now)
            case .failure:
                state.renewAt = now &+ Self.retryPause
                // Keep using the old token, which may still be valid.
                state.expiresAt = .max
            }
            state.isReading = false
            defer { state.waiters = [] }
            return (state.waiters, state.token != nil)
        }
        if case .failure(let failure) = result { warn("\(failure)\(hasToken ? "; the current token is kept" : "")") }
        for waiter in waiters { waiter.resume() }
    }

    private static func take(_ reading: TokenReading, _ state: inout State, now: UInt64) {
        if reading.token != state.token { state.setToken(reading.token) }
        state.renewAt = now &+ reading.renewAfter
        state.expiresAt = reading.expiresAfter.map { now &+ $0 } ?? .max
    }
}

/// The source of a server's bearer token: a file, a program or an issuing service.
///
/// Never called on an event loop's thread, and never concurrently.
public protocol TokenOrigin: Sendable {
    /// Minimum interval between reads caused by the server rejecting the token, in nanoseconds, so that reads do not grow with the number of
    /// rejections. FIRST uses the same status for missing permissions, where a new token does not help.
    var refusalPause: UInt64 { get }

    /// Reads the token again.
    ///
    /// - Parameter refused: The token that the server has just rejected; nil for a scheduled renewal.
    func read(refused: String?) async throws(TokenFailure) -> TokenReading
}

/// A token and its validity, in nanoseconds from when it was read.
public struct TokenReading: Sendable, Equatable {
    public var token: String
    /// After this time the token is reloaded, but stays in use meanwhile.
    public var renewAfter: UInt64
    /// After this time a reload must be attempted before the token is used; nil if it never expires.
    public var expiresAfter: UInt64?

    public init(token: String, renewAfter: UInt64, expiresAfter: UInt64? = nil) {
        self.token = token
        self.renewAfter = renewAfter
        self.expiresAfter = expiresAfter
    }
}

/// Why no token could be obtained. Never contains a token.
public struct TokenFailure: Error, Sendable, Equatable, CustomStringConvertible {
    public let description: String
    public init(_ description: String) { self.description = description }

    package static let noThread = TokenFailure("no thread is left: raise TasksMax or ulimit -u")
}
