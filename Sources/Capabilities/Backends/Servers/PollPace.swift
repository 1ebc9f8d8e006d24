/// Decides how long a poller waits between polls. Times are in nanoseconds.
struct PollPace {
    /// Multiples of `health.intervalSeconds`, which is 2 by default: a minute for a hosted service, and ten seconds for a gateway whose list is followed.
    static let hostedFactor: UInt64 = 30
    static let gatewayFactor: UInt64 = 5
    /// A service that is down is polled after 1, 2, 4, and then always this many intervals.
    private static let maxOutageFactor: UInt64 = 8
    /// A service that asks for a longer wait is polled all the same, so that a new key or model is noticed.
    private static let maxRateLimitSeconds = 600

    private let interval: UInt64
    private let factor: UInt64
    private var outageFactor: UInt64 = 1

    init(interval: UInt64, factor: UInt64) {
        self.interval = interval
        self.factor = factor
    }

    var isSlow: Bool { factor > 1 }

    mutating func pause(isUp: Bool, rateLimitSeconds: Int?) -> UInt64 {
        if let rateLimitSeconds {
            return max(interval * factor, UInt64(min(rateLimitSeconds, Self.maxRateLimitSeconds)) * 1_000_000_000)
        }
        let current = isUp ? factor : min(outageFactor, factor)
        outageFactor = isUp ? 1 : min(2 * outageFactor, Self.maxOutageFactor)
        return interval * current
    }
}
