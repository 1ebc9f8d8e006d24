/// An exception to a rule of the bad days. It ends a fixed time after its cause.
struct Excuse {
    /// A model's loads have hung, or it has lacked sound GPUs. It may be in the longest pause.
    static let failedLoads = Excuse(seconds: Invariants.longestPauseSeconds + Invariants.reactionSeconds)
    /// A job's GPUs or the estimate of a start were a reason to replace it early.
    static let earlyReplacement = Excuse(seconds: 3600)
    /// A node could not follow a start, and may have measured it wrongly.
    static let missedStart = Excuse(seconds: Invariants.reactionSeconds)
    /// A finding names a fault, which may be followed by the longest pause.
    static let reportedFault = Excuse(seconds: Invariants.longestPauseSeconds)

    let seconds: Double
    private var causeAt = -Double.infinity

    private init(seconds: Double) { self.seconds = seconds }

    /// Its cause is there now.
    mutating func renew(now: Double) { causeAt = now }

    mutating func end() { causeAt = -.infinity }

    func holds(now: Double) -> Bool { now - causeAt <= seconds }
}
