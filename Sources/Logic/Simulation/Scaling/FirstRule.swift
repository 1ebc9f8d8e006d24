/// The autoscaler of FIRST's second version, as its documentation describes it: up at once, and down after a delay.
struct FirstRule {
    struct Settings: CustomStringConvertible {
        /// The share of a server's slots above which another is added.
        let threshold: Double
        let delaySeconds: Double

        /// Its own first: a second server above 10 requests, here of 16 slots, and two hours.
        static let all = [0.625, 0.75, 0.875, 1].flatMap { threshold in
            [7200, 1800, 600].map { Settings(threshold: threshold, delaySeconds: $0) }
        }

        var description: String {
            "up above \(Int((threshold * 100).rounded())) %, down after \(Int(delaySeconds / 60)) min"
        }
    }

    private let settings: Settings
    private var demand = 0.0
    /// When each further server was last needed.
    private var neededAt: [Double]

    /// The time over which the demand is smoothed.
    private static let smoothingSeconds = 30.0

    init(_ settings: Settings, maxServers: Int) {
        self.settings = settings
        neededAt = Array(repeating: -.infinity, count: maxServers)
    }

    /// - Parameters:
    ///   - requests: those that run at the site, and those of its users that have found no room.
    ///   - seconds: the time since the last call.
    /// - Returns: the servers to have.
    mutating func onTick(requests: Int, isUsed: Bool, slots: Int, seconds: Double, now: Double) -> Int {
        demand += (Double(requests) - demand) * seconds / Self.smoothingSeconds
        let needed = max(Int(demand / (settings.threshold * Double(slots))) + (demand >= 1 || isUsed ? 1 : 0), 0)
        for index in neededAt.indices.prefix(needed) { neededAt[index] = now }
        return neededAt.count { now - $0 < settings.delaySeconds }
    }
}
