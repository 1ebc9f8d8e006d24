/// Selects the candidates whose load a node probes. When nearly all slots are taken, a report is useful for about a second, and gossip is too
/// slow. No request waits for a probe: the results serve its next attempt and later requests (Wydrowski and others, NSDI 2024).
extension Choice {
    /// A request that is less likely than this to find a free slot sends probes.
    static let probeBelowChance = 0.85
    /// Maximum number of probes of one attempt.
    static let probesPerAttempt = 8

    /// A bit mask of the nearest other candidates that are due for a load probe. They are marked as probed, so the caller must send the probes.
    ///
    /// - Parameters:
    ///   - work: the estimate at the step's candidate.
    ///   - now: monotonic nanoseconds.
    package func claimProbes(
        beside step: AttemptPlan.Step, of attemptPlan: AttemptPlan, _ candidates: [Candidate], for needs: RequestNeeds,
        work: WorkEstimate? = nil, now: UInt64
    ) -> UInt64 {
        guard candidates.count > 1 else { return 0 }
        let waitsForPrompts =
            needs.policy != .home && work.map { $0.promptsSeconds > WorkEstimate.minMarginSeconds } ?? false
        let mayLackSlot =
            (step.queues || !candidates.isLocal(step.index))
            && (attemptPlan.refusals > 0 || chance(candidates[step.index].load.sample(), now: now) < Self.probeBelowChance)
        guard waitsForPrompts || mayLackSlot else { return 0 }
        var due: [(roundTrip: Double, index: Int)] = []
        for (index, candidate) in candidates.enumerated() where index != step.index && candidate.load.isProbeDue(now: now) {
            guard candidate.isOwn, !candidate.isLocal, exclusion(of: candidate, for: needs, now: now) == nil else {
                continue
            }
            due.append((roundTrip(candidate.load.sample()), index))
        }
        return due.sorted(by: <).prefix(Self.probesPerAttempt).reduce(0) { claimed, entry in
            candidates[entry.index].load.beginProbe(now: now) ? claimed | 1 << UInt64(entry.index) : claimed
        }
    }
}
