/// Decides when the speed of a place that gets no requests is doubted, so that it is tried again. Without requests it yields no evidence, and
/// a wrong speed would last for ever. Each trial that confirms the speed doubles the distance to the next. Times are in nanoseconds.
struct SpeedTrial {
    /// A node counts its own choices of other places. So trials come soon under load, and a server that is really slow gets only a small share
    /// of the requests.
    private static let minPasses = 4
    /// It does not see other nodes' choices. For those, it counts the time.
    private static let minIdleTime: UInt64 = 2_000_000_000
    /// With fewer confirmations, the time counts for the node itself too. A pool may seldom be asked.
    private static let minConfirmations = 2
    private static let maxDoublings = 7
    /// After this time without a request, earlier confirmations no longer count.
    static let confirmationLifetime: UInt64 = 300_000_000_000

    private var passes = 0

    mutating func didConsider() { passes += 1 }

    mutating func didChoose() { passes = 0 }

    func isDue(confirmations: Int, idleTime: UInt64) -> Bool {
        let isYoung = confirmations < Self.minConfirmations
        if isYoung, Self.isDueForOthers(confirmations: confirmations, idleTime: idleTime) { return true }
        let doublings = idleTime < Self.confirmationLifetime ? min(confirmations, Self.maxDoublings) : 0
        return passes > Self.minPasses << doublings
    }

    static func isDueForOthers(confirmations: Int, idleTime: UInt64) -> Bool {
        idleTime > minIdleTime << min(confirmations, maxDoublings)
    }
}
