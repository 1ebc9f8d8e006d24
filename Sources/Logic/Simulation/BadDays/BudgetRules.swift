import Scaling

/// Servers that answer only guests stay within the guests' budget. While much of it is left, guests need a server as the site's own users do.
struct BudgetRules {
    private struct Use {
        var day = 0
        /// The node-seconds that only guests have used on that day.
        var seconds = 0.0
        /// The node-hours that the planner has counted, and the latest day on which it may have added to them.
        var countedHours = 0.0
        var countedOnDay = 0
    }

    /// By node.
    private var uses: [Use]
    private var ownRequestAt = -Double.infinity

    init(nodes: Int) { uses = Array(repeating: Use(), count: nodes) }

    mutating func afterStep(of seconds: Double, in site: SimulatedSite) -> String? {
        let settings = site.script.settings
        guard let budget = settings.guestBudget.nodeHours else { return nil }
        let sessions = site.sessions
        if sessions.contains(where: { $0.requester == .own }) { ownRequestAt = site.now }
        let isForGuests =
            !sessions.isEmpty && site.now - ownRequestAt > max(settings.idleSeconds, 300) + Invariants.reactionSeconds
        for node in site.nodes.indices {
            if site.day > uses[node].day {
                uses[node].day = site.day
                uses[node].seconds = 0
            }
            if let hours = site.nodes[node].planner?.memory.guestHours.nodes, hours != uses[node].countedHours {
                uses[node].countedHours = hours
                uses[node].countedOnDay = uses[node].day
            }
            guard isForGuests else { continue }
            uses[node].seconds += seconds * Double(site.openServers(at: node).count * site.script.nodesPerJob)
            if uses[node].seconds > budget * 3600 + Invariants.reactionSeconds {
                return "guests have had \(Int(uses[node].seconds)) node-seconds of \(Int(budget * 3600))"
            }
        }
        return nil
    }

    /// Whether so little of the budget is left at some node that guests may go without a server. Midnight ends that.
    func mayRefuseGuests(in site: SimulatedSite) -> Bool {
        guard let budget = site.script.settings.guestBudget.nodeHours else { return false }
        return site.nodes.indices.contains { node in
            guard let planner = site.nodes[node].planner else { return true }
            let hours = planner.memory.guestHours.nodes
            let isOfEarlierDay = hours == uses[node].countedHours && site.day > uses[node].countedOnDay
            let leftHours = isOfEarlierDay ? budget : budget - hours
            // What another start takes, and the drain of all jobs.
            let drainSeconds = Double(site.script.settings.servers.max) * Invariants.reactionSeconds
            let neededSeconds = (planner.startSeconds ?? 0) + drainSeconds
            return leftHours * 3600 < neededSeconds * Double(site.script.nodesPerJob)
        }
    }
}
