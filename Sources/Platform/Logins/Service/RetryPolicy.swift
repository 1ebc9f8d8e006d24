import Base
import CLinux

/// When a call to a service is retried, following the rules of Globus' SDK.
public struct RetryPolicy: Sendable {
    /// Maximum number of retries after the first call.
    public var maxRetries = 5
    /// Seconds before the first retry, doubled each time.
    public var initialDelaySeconds = 0.25
    /// Longest wait in seconds, also when the server asks for more.
    public var maxDelaySeconds = 10.0
    /// No retry is made if the server's `Retry-After` exceeds this many seconds.
    public var maxRetryAfterSeconds = Double.infinity

    public init() {}

    /// One quick retry, for calls that a user is waiting for.
    public static var once: RetryPolicy {
        var policy = RetryPolicy()
        policy.maxRetries = 1
        policy.maxRetryAfterSeconds = 1
        return policy
    }

    /// Seconds to wait before the given retry (from 0), or nil if the error is final.
    package func delay(_ retry: Int, after error: ServiceError, jitter: Double) -> Double? {
        guard retry < maxRetries, error.isTransient else { return nil }
        if let requested = error.retryAfterSeconds {
            return Double(requested) <= maxRetryAfterSeconds ? min(maxDelaySeconds, Double(max(0, requested))) : nil
        }
        let backoff = Backoff(first: initialDelaySeconds * (0.5 + jitter), limit: maxDelaySeconds)
        return backoff.pause(afterFailures: retry + 1)
    }

    /// Repeats a call until it succeeds, its error is final, or the retries are exhausted.
    package func run<Value: Sendable>(
        _ clock: ServiceClock, _ jitter: RetryJitter, _ body: @Sendable () async throws(ServiceError) -> Value
    ) async throws(ServiceError) -> Value {
        var retry = 0
        while true {
            do throws(ServiceError) { return try await body() } catch {
                guard let seconds = delay(retry, after: error, jitter: jitter.next()), !Task.isCancelled else { throw error }
                retry += 1
                await clock.sleep(seconds)
            }
        }
    }
}

/// An injectable clock, so that tests need not wait.
public struct ServiceClock: Sendable {
    /// Monotonic nanoseconds, for cache lifetimes.
    public var monotonic: @Sendable () -> UInt64
    /// Seconds since 1970, for comparison with server timestamps.
    public var wallSeconds: @Sendable () -> UInt64
    /// Sleeps for the given seconds; returns early if the task is cancelled.
    public var sleep: @Sendable (Double) async -> Void

    /// The system clock.
    public static let system = ServiceClock(
        monotonic: { mesh_monotonic_ns() }, wallSeconds: { mesh_realtime_ns() / 1_000_000_000 },
        sleep: { try? await Task.sleep(for: .seconds($0)) })
}

/// A thread-safe `JitterGenerator`; not for secrets.
public final class RetryJitter: Sendable {
    private let generator: Locked<JitterGenerator>

    public init(seed: UInt64) { generator = Locked(JitterGenerator(seed: seed)) }

    /// A uniform value in 0 ..< 1.
    package func next() -> Double { generator.withLock { $0.unit() } }
}

/// SplitMix64 (Steele, Lea, Flood 2014), which is sufficient for jitter.
package struct JitterGenerator: Sendable {
    private var state: UInt64
    package init(seed: UInt64) { state = seed }

    /// Uniform in 0 ..< 1.
    package mutating func unit() -> Double {
        state &+= 0x9e37_79b9_7f4a_7c15
        var mixed = state
        mixed = (mixed ^ (mixed >> 30)) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
        return Double((mixed ^ (mixed >> 31)) >> 11) * 0x1p-53
    }
}
