import Scaling

/// What users are told while their model has no server, and what operators see of that.
struct WaitRules {
    private struct Wait {
        var since: Double
        /// When a request last waited for a start.
        var lastAt: Double
        var longestEstimate = 0.0
        /// The latest estimate, and since when users have been given it.
        var estimate: (seconds: Double, since: Double)?
    }

    /// The wait that users accept without an estimate.
    private static let defaultSeconds = 600.0
    /// A wait goes on through this long a time in which the model has failed, or nobody asks for it.
    private static let longestGapSeconds = 600.0
    /// The users' node may hold a wait against an estimate that it gave this long before.
    private static let estimateMemorySeconds = 900 + Invariants.reactionSeconds

    /// By the model's index.
    private var waits: [Int: Wait] = [:]

    mutating func afterStep(in site: SimulatedSite) -> String? {
        waits = waits.filter { site.now - $0.value.lastAt <= Self.estimateMemorySeconds && site.status(of: $0.key) != nil }
        var waiting: Set<Int> = []
        for model in site.sessions.map(\.model) where !waiting.contains(model) {
            guard let status = site.status(of: model), status.state <= .queued else { continue }
            waiting.insert(model)
            var wait = waits[model] ?? Wait(since: site.now, lastAt: site.now)
            if site.now - wait.lastAt > Self.longestGapSeconds { wait.since = site.now }
            wait.lastAt = site.now
            wait.longestEstimate = max(wait.longestEstimate, status.etaSeconds ?? Self.defaultSeconds)
            if wait.estimate?.seconds != status.etaSeconds?.rounded() {
                wait.estimate = status.etaSeconds.map { ($0.rounded(), site.now) }
            }
            waits[model] = wait
            if let violation = violation(wait, of: model, in: site) { return violation }
        }
        for model in waits.keys where !waiting.contains(model) { waits[model]?.estimate = nil }
        return nil
    }

    /// A request for a model that has failed does not wait. So the finding must come from the cause.
    func lastingConditions(in site: SimulatedSite) -> [(String, Double)] {
        let failed = Set(site.sessions.map(\.model)).sorted().filter { site.status(of: $0)?.state == .failed }
        return failed.filter { !site.hasJobFinding(model: $0) }.map {
            ("model \($0) has failed, and no finding says why", Invariants.reactionSeconds)
        }
    }

    private func violation(_ wait: Wait, of model: Int, in site: SimulatedSite) -> String? {
        if let (seconds, since) = wait.estimate, seconds > 0, site.now - since > seconds + Invariants.reactionSeconds {
            return "for \(Int(site.now - since)) s, model \(model) is expected in \(Int(seconds)) s"
        }
        let seconds = site.now - wait.since
        guard seconds > 3 * wait.longestEstimate + Invariants.reactionSeconds else { return nil }
        if site.hasWaitFinding(model: model) { return nil }
        return "for \(Int(seconds)) s, the users of model \(model) are refused without a finding"
    }
}
