/// Keeps the estimates of one start honest: one that has passed is not given again.
///
/// A scheduler, a gateway or a placement may say "in 14 s" for half an hour. After the first 14 s, that becomes "late".
package struct EstimateWatch: Sendable {
    private struct Estimate {
        let seconds: Double
        let dueAt: Double
        let isLoading: Bool

        /// Whether a new figure says more than that this one has counted down, has stood still, or creeps up with the clock.
        func isRevised(by next: Double, after previous: Double, now: Double) -> Bool {
            let isLonger = next > Thresholds.longerEstimateFactor * max(seconds, previous) + Thresholds.estimateNoiseSeconds
            let isShorter = now + next < dueAt - Thresholds.estimateNoiseSeconds
            return isLonger || isShorter
        }
    }

    private var given: Estimate?
    private var previousSeconds = 0.0

    package init() {}

    /// - Parameter isLoading: whether the server has its GPUs. Its load has an estimate of its own, however long it has waited for them.
    /// - Returns: the seconds to tell users; 0 if the start is late, and nil if there is no estimate.
    package mutating func check(_ seconds: Double?, isLoading: Bool, now: Double) -> Double? {
        guard let seconds, seconds > 0 else { return seconds }
        defer { previousSeconds = seconds }
        if let given, given.isLoading == isLoading, !given.isRevised(by: seconds, after: previousSeconds, now: now) {
            return now > given.dueAt ? 0 : seconds
        }
        given = Estimate(seconds: seconds, dueAt: now + seconds, isLoading: isLoading)
        return seconds
    }
}
