import Scaling

/// What users are told while their model has no server, and what operators see of that.
struct WaitRules {
    private struct Wait {
        let since: Double
        var longestEstimate = 0.0
        /// The latest estimate, and since when users have been given it.
        var estimate: (seconds: Double, since: Double)?
        /// What their node makes of it.
        var known: UserWait
    }

    /// The wait that users accept without an estimate.
    private static let defaultSeconds = 600.0

    /// By the model's index.
    private var waits: [Int: Wait] = [:]

    mutating func afterStep(in site: SimulatedSite) -> String? {
        var next: [Int: Wait] = [:]
        defer { waits = next }
        for model in site.sessions.map(\.model) where next[model] == nil {
            // In any other state, a request fails at once, and each failure is reported.
            guard let status = site.status(of: model), status.state <= .queued else { continue }
            var wait = waits[model] ?? Wait(since: site.now, known: UserWait(since: site.now))
            wait.known.note(estimate: status.etaSeconds, now: site.now)
            wait.longestEstimate = max(wait.longestEstimate, status.etaSeconds ?? Self.defaultSeconds)
            if wait.estimate?.seconds != status.etaSeconds?.rounded() {
                wait.estimate = status.etaSeconds.map { ($0.rounded(), site.now) }
            }
            next[model] = wait
            if let violation = violation(wait, of: model, in: site) { return violation }
        }
        return nil
    }

    private func violation(_ wait: Wait, of model: Int, in site: SimulatedSite) -> String? {
        if let (seconds, since) = wait.estimate, seconds > 0, site.now - since > seconds + Invariants.reactionSeconds {
            return "for \(Int(site.now - since)) s, model \(model) is expected in \(Int(seconds)) s"
        }
        let seconds = site.now - wait.since
        guard seconds > 3 * wait.longestEstimate + Invariants.reactionSeconds, !wait.known.isOverdue else { return nil }
        return "for \(Int(seconds)) s, the users of model \(model) are refused without a finding"
    }
}

extension SimulatedSite {
    /// What a model's users are told; nil if it answers, or if no node offers it.
    fileprivate func status(of model: Int) -> Planner.Status? {
        let isShared = !script.tenants.isEmpty
        let isServed = isShared ? isAnswering(model: model) : nodes.indices.contains { !openServers(at: $0).isEmpty }
        guard !isServed, let node = nodes.firstIndex(where: { $0.claim != nil }) else { return nil }
        return isShared
            ? nodes[node].tenants?.planners[model].status(now: time(at: node))
            : nodes[node].planner?.status(now: time(at: node))
    }
}
