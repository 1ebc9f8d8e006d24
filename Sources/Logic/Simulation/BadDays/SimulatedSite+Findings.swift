import Gossip
import Scaling

/// What users are told, and what operators see. The users come in at a node of another site, which no fault strikes.
extension SimulatedSite {
    private static let name = "site"
    private static let servingNode = NodeID(site: name, node: "node")

    private var nanoseconds: UInt64 { UInt64(now * 1e9) }

    /// What a model's users are told; nil if it answers, or if no node offers it.
    func status(of model: Int) -> Planner.Status? {
        guard !isServed(model: model), let node = offeringNode(of: model) else { return nil }
        return planner(of: model, at: node)?.status(now: time(at: node))
    }

    /// Tells the log what the users' node would: the changes of the catalog, and each request that waits for a start.
    func logWaits() {
        waitLog.followCatalog(now: nanoseconds) { name in
            let model = script.tenants.indices.first { SimulatedTenants.name(of: $0) == name } ?? 0
            guard offeringNode(of: model) != nil else { return nil }
            return isServed(model: model) ? [Self.servingNode] : []
        }
        for session in sessions {
            guard let status = status(of: session.model), status.state <= .queued else { continue }
            let delay = WaitLog.Delay(site: Self.name, reason: status.reason ?? "", estimate: status.etaSeconds, running: [])
            waitLog.noteStart(of: SimulatedTenants.name(of: session.model), delay, isNewRequest: true, now: nanoseconds)
        }
    }

    /// Whether a finding says that a model's users wait too long.
    func hasWaitFinding(model: Int) -> Bool {
        let waits = OverdueWaits(reports: waitLog.overdue(now: nanoseconds))
        return waits.finding(about: SimulatedTenants.name(of: model)) { $0 == Self.name } != nil
    }

    /// Whether a finding names a problem of a model's servers, or of the jobs that it runs in.
    func hasJobFinding(model: Int) -> Bool {
        guard let node = offeringNode(of: model) else { return false }
        let ofModel = nodes[node].tenants?.planners[model].problems(now: time(at: node)) ?? []
        let ofPlacement = nodes[node].tenants?.placement.problems ?? []
        return !(problems(at: node) + ofModel + ofPlacement).isEmpty
    }

    /// The findings about a node's jobs at the scheduler.
    func problems(at node: Int) -> [JobProblem] { nodes[node].planner?.problems(now: time(at: node)) ?? [] }

    private func isServed(model: Int) -> Bool {
        guard script.tenants.isEmpty else { return isAnswering(model: model) }
        return nodes.indices.contains { !openServers(at: $0).isEmpty }
    }

    private func offeringNode(of model: Int) -> Int? {
        isRemoved(model: model) ? nil : nodes.firstIndex { $0.claim != nil }
    }

    private func planner(of model: Int, at node: Int) -> Planner? {
        script.tenants.isEmpty ? nodes[node].planner : nodes[node].tenants?.planners[model]
    }
}
