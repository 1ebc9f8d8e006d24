/// A time in which a model's users have got no answer, beside what they were told. It knows nothing of causes.
package struct UserWait: Sendable {
    package let since: Double
    /// When a request last waited, or was refused.
    package private(set) var lastAt: Double
    /// The whole wait that users were told to expect; nil if they got no estimate.
    package private(set) var toldSeconds: Double?

    package init(since: Double) {
        self.since = since
        lastAt = since
    }

    package var seconds: Double { lastAt - since }

    package var isOverdue: Bool {
        seconds > Thresholds.overdueWaitSeconds(toldSeconds: toldSeconds ?? Thresholds.defaultLoadSeconds)
    }

    /// A later estimate extends the wait only if it is longer, and most of the wait is still ahead. Otherwise, a start that is always a little further away would
    /// never be overdue.
    ///
    /// - Parameter estimate: the seconds that a request is told now; 0 if the start is late.
    package mutating func note(estimate: Double?, now: Double) {
        lastAt = max(lastAt, now)
        guard let estimate else { return }
        let isFirstInTime = toldSeconds == nil && seconds < Thresholds.defaultLoadSeconds
        if isFirstInTime || estimate > max(2 * seconds, toldSeconds ?? 0) { toldSeconds = seconds + estimate }
    }
}
