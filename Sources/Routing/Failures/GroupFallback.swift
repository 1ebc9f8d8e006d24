/// What the later members of a group can do for a request. Outside a group, and for its last member, all is false.
package struct GroupFallback: Equatable, Sendable {
    /// Whether any member follows.
    package var hasMember = false
    /// Whether one of them runs now.
    package var hasRunningMember = false
    /// Whether one of them may have a longer context.
    package var hasLongerContext = false
    /// Whether they answer if this member turns out not to run. Otherwise it is started.
    package var replacesStart = false
    /// The soonest start of one of them.
    package var nextStart: StartOutlook?

    package init() {}

    /// Whether a later member is to answer: it does whenever another site would have been tried.
    ///
    /// - Parameter mayWait: false for stored work, which waits for a slot by coming again.
    func takesOver(after failure: RoutingFailure, mayWait: Bool, isPastDeadline: Bool) -> Bool {
        guard hasMember, !isPastDeadline else { return false }
        switch failure.kind {
        case .clientGone: return false
        case .noneRunning: return replacesStart || failure.yieldsToNextStart
        case .contextTooShort: return hasLongerContext
        default:
            let attempt: Attempt = failure.isAtCapacity ? .refused(retryAfterSeconds: 0) : .failed(failure)
            return Verdict.of(attempt, Verdict.Circumstances(wasLastChoice: true, mayWait: mayWait)).next != .end
        }
    }
}
