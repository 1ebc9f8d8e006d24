import Base

/// The waits that a server has asked for with its 429s. They hold back the lines of all batches, while people may still try.
package final class RateLimits: Sendable {
    private static let second: UInt64 = 1_000_000_000

    /// When each wait ends, in monotonic nanoseconds. Services have a limit for each model.
    private let ends = Locked<[String: UInt64]>([:])
    private let throttles = Locked<[ObjectIdentifier: Throttle]>([:])

    /// The throttle of a model's gate. `apply` is for a new one, and must keep the gate alive.
    func throttle(of gate: Gate, apply: @escaping @Sendable (Int?) -> Void) -> Throttle {
        throttles.withLock { throttles in
            if let known = throttles[ObjectIdentifier(gate)] { return known }
            // A reload leaves those of replaced gates behind.
            throttles = throttles.filter { $0.value.isActive }
            let throttle = Throttle(apply: apply)
            throttles[ObjectIdentifier(gate)] = throttle
            return throttle
        }
    }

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
