import Gossip
import Scaling

extension LocalModel {
    /// Requests a start of the model, and begins one unless it is already in progress.
    ///
    /// - Parameter site: The other site whose user is asking; nil for a user of this site.
    package func start(for site: String?, _ user: UserIdentity?, priority: Priority) -> Planner.StartAnswer {
        guard let lifecycle else { return .refused("its node cannot start it") }
        if isRetired { return .refused("it is retired") }
        if variant.state == .running { return .starting(seconds: 0) }
        if let site, let refusal = lifecycle.refusal(toStart: self, for: user, of: site) { return .refused(refusal) }
        let requester = site == nil ? priority.requester : .guest
        let wasStarting = lifecycle.isStarting(self)
        let others = site == nil || lifecycle.takesTurns ? nil : hooks?.others
        let admission = wasStarting ? nil : others?.begin(id)
        if let others, admission == .tooMany {
            return .refused("it is already starting \(others.limit) models for other sites, which is its limit")
        }
        let answer = lifecycle.requestStart(of: self, by: requester)
        if case .refused = answer {
            if admission == .begun { others?.end(id) }
        } else if !wasStarting {
            hooks?.log("\(id) is started for \(user?.username ?? "a user") of \(site ?? "this site")")
        }
        lifecycle.carryOutPlan(for: self)
        return answer
    }

    /// Pins the model so that it keeps running regardless of demand, or unpins it. This persists across restarts.
    ///
    /// - Returns: false if this node cannot start the model.
    public func pin(_ isPinned: Bool) -> Bool {
        guard let lifecycle else { return false }
        lifecycle.pin(isPinned)
        lifecycle.carryOutPlan(for: self)
        return true
    }

    /// Ends the model's servers once they have no more requests. The next request starts it again.
    ///
    /// - Returns: why it cannot be stopped.
    package func stop(reason: String) -> String? {
        guard let lifecycle else { return "this node does not start its server: stop that where it runs" }
        defer { lifecycle.carryOutPlan(for: self) }
        return lifecycle.stop(self, reason: reason)
    }

    /// Starts or stops the model as the site's policy requires; called after each poll.
    package func runMaintenance() {
        let lifecycle = lifecycle
        if lifecycle?.isStarting(self) != true { hooks?.others.end(id) }
        lifecycle?.didPoll(self)
    }
}
