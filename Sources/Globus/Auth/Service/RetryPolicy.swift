import Base
import CLinux

/// When a call to Globus is retried, following the SDK's rules.
public struct RetryPolicy: Sendable {
    /// Maximum number of retries after the first call.
    public var retries = 5
    /// Seconds before the first retry, doubled each time.
    public var firstSeconds = 0.25
    /// Longest wait in seconds, also when the server asks for more.
    public var longestSeconds = 10.0
    /// No retry is made if the server's `Retry-After` exceeds this many seconds.
    public var patienceSeconds = Double.infinity

    public init() {}

    /// One quick retry, for calls that a user is waiting for.
    public static var once: RetryPolicy {
        var policy = RetryPolicy()
        policy.retries = 1
        policy.patienceSeconds = 1
        return policy
    }

    /// Seconds to wait before retry `number` (from 0), or nil if the error is final.
    func wait(_ number: Int, after error: GlobusError, jitter: Double) -> Double? {
        guard number < retries, error.isTransient else { return nil }
        if let requested = error.retryAfterSeconds {
            return Double(requested) <= patienceSeconds ? min(longestSeconds, Double(max(0, requested))) : nil
        }
        return min(longestSeconds, firstSeconds * Double(1 << min(number, 16)) * (0.5 + jitter))
    }
}

extension RetryPolicy {
    /// Repeats a call until it succeeds, its error is final, or the retries are exhausted.
    func run<Value: Sendable>(
        _ clock: GlobusClock, _ jitter: GlobusJitter, _ body: @Sendable () async throws(GlobusError) -> Value
    ) async throws(GlobusError) -> Value {
        var number = 0
        while true {
            do throws(GlobusError) { return try await body() } catch {
                guard let seconds = wait(number, after: error, jitter: jitter.next()), !Task.isCancelled else { throw error }
                number += 1
                await clock.sleep(seconds)
            }
        }
    }
}

/// An injectable clock, so that tests need not wait.
public struct GlobusClock: Sendable {
    /// Monotonic nanoseconds, for cache lifetimes.
    public var monotonic: @Sendable () -> UInt64
    /// Seconds since 1970, for comparison with server timestamps.
    public var wallSeconds: @Sendable () -> UInt64
    /// Sleeps for the given seconds; returns early if the task is cancelled.
    public var sleep: @Sendable (Double) async -> Void

    public init(
        monotonic: @escaping @Sendable () -> UInt64, wallSeconds: @escaping @Sendable () -> UInt64,
        sleep: @escaping @Sendable (Double) async -> Void
    ) {
        self.monotonic = monotonic
        self.wallSeconds = wallSeconds
        self.sleep = sleep
    }

    /// The system clock.
    public static let system = GlobusClock(
        monotonic: { mesh_monotonic_ns() }, wallSeconds: { mesh_realtime_ns() / 1_000_000_000 },
        sleep: { try? await Task.sleep(for: .seconds($0)) })
}

/// Repeatable random numbers for jitter (SplitMix64); not for secrets.
public final class GlobusJitter: Sendable {
    private let state: Locked<UInt64>

    public init(seed: UInt64) { state = Locked(seed) }

    /// A uniform value in 0 ..< 1.
    func next() -> Double {
        let bits = state.withLock { state in
            state &+= 0x9E37_79B9_7F4A_7C15
            var mixed = state
            mixed = (mixed ^ (mixed >> 30)) &* 0xBF58_476D_1CE4_E5B9
            mixed = (mixed ^ (mixed >> 27)) &* 0x94D0_49BB_1331_11EB
            return mixed ^ (mixed >> 31)
        }
        return Double(bits >> 11) / Double(1 << 53)
    }
}
