import Base

/// Decides how long a poller waits between polls. Times are in nanoseconds.
struct PollPace {
    /// Multiples of `health.intervalSeconds`, which is 2 by default.
    struct Factors {
        var healthy: UInt64
        /// A server that is down is polled after 1, 2, 4 and more intervals, up to this many.
        var outage: UInt64
        /// The least after a 429.
        var rateLimited: UInt64

        static let ownServer = Factors(healthy: 1, outage: 1, rateLimited: 1)
        /// For a gateway whose list is followed.
        static let gateway = Factors(healthy: 5, outage: 5, rateLimited: 5)
        /// A day, a quarter of an hour, and a minute. Each request may count against the key's quota.
        static let hosted = Factors(healthy: 43_200, outage: 450, rateLimited: 30)
    }

    /// A service that asks for a longer wait is polled all the same, so that a new key or model is noticed.
    private static let maxRateLimitSeconds = 600

    private let interval: UInt64
    var factors: Factors
    private var failures = 0

    init(interval: UInt64, factors: Factors) {
        self.interval = interval
        self.factors = factors
    }

    var isSlow: Bool { factors.healthy > 1 }

    mutating func pause(isUp: Bool, rateLimitSeconds: Int?) -> UInt64 {
        if isUp, rateLimitSeconds == nil {
            failures = 0
            return interval * factors.healthy
        }
        failures += 1
        let backoff = Backoff(first: 1, limit: factors.outage).pause(afterFailures: failures)
        guard let rateLimitSeconds else { return interval * backoff }
        let asked = UInt64(min(rateLimitSeconds, Self.maxRateLimitSeconds)) * 1_000_000_000
        return max(interval * max(backoff, factors.rateLimited), asked)
    }
}
