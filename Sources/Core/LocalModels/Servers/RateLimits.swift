import Base

/// The waits that a server has asked for with its 429s. They hold back the lines of all batches, while people may still try.
package final class RateLimits: Sendable {
    private static let second: UInt64 = 1_000_000_000

    /// When each wait ends, in monotonic nanoseconds. Services have a limit for each model.
    private let ends = Locked<[String: UInt64]>([:])

    package func record(waitSeconds: Int, for model: String, now: UInt64) {
        ends.withLock { ends in
            ends = ends.filter { $0.value > now }
            ends[model] = max(ends[model] ?? 0, now + UInt64(waitSeconds) * Self.second)
        }
    }

    /// Nil unless a wait for the model lasts.
    package func secondsLeft(for model: String, now: UInt64) -> Int? {
        guard let end = ends.withLock({ $0[model] }), end > now else { return nil }
        return Int((end - now + Self.second - 1) / Self.second)
    }
}
