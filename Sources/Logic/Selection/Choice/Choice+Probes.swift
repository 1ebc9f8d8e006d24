/// Selects the candidates whose load a node probes. At busy sites, a report is useful for about a second, and gossip is too
/// slow. No request waits for a probe: the results serve its next attempt and later requests (Wydrowski and others, NSDI 2024).
extension Choice {
    /// A bit mask of the nearest other candidates that are due for a load probe. They are marked as probed, so the caller must send the probes.
    ///
    /// - Parameters:
    ///   - outlook: what the request meets at the step's candidate.
    ///   - now: monotonic nanoseconds.
    package func claimProbes(
        beside step: AttemptPlan.Step, of attemptPlan: AttemptPlan, _ candidates: [Candidate], for needs: RequestNeeds,
        outlook: Outlook? = nil, now: UInt64
    ) -> UInt64 {
        let isBusy = outlook?.isQuiet == false
        let lacksSlot = step.queues || attemptPlan.refusals > 0
        guard lacksSlot || isBusy && needs.policy != .home else { return 0 }
        var due: [(roundTrip: Double, index: Int)] = []
        for (index, candidate) in candidates.enumerated() where index != step.index && candidate.load.isProbeDue(now: now) {
            guard candidate.isOwn, !candidate.isLocal, exclusion(of: candidate, for: needs, now: now) == nil else {
                continue
            }
            due.append((candidate.load.sample().roundTrip, index))
        }
        return due.sorted(by: <).prefix(Rules.Sites.maxProbes).reduce(0) { claimed, entry in
            candidates[entry.index].load.beginProbe(now: now) ? claimed | 1 << UInt64(entry.index) : claimed
        }
    }
}
