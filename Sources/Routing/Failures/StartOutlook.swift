import Selection

/// When a member of a group that does not run could answer a request.
package struct StartOutlook: Equatable, Sendable {
    /// Nil without an estimate, and infinite if the start is long overdue.
    package var seconds: Double?

    package init(seconds: Double?) { self.seconds = seconds }

    package var assumedSeconds: Double { seconds ?? ColdPlan.defaultSeconds }

    /// Whether it is worth starting in the place of a member that the group prefers: it comes in time and that one does not, or it saves as much
    /// as a second start of one model must.
    ///
    /// - Parameter patienceSeconds: how long the request still waits.
    package func beats(_ preferred: StartOutlook, patienceSeconds: Double) -> Bool {
        // A member without an estimate gets its chance, or it would never be measured.
        guard let theirs = preferred.seconds, theirs > patienceSeconds else { return false }
        return assumedSeconds <= patienceSeconds || ColdPlan.isWorthSecondStart(assumedSeconds, beside: theirs)
    }
}
