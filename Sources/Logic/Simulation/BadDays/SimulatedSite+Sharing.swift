import Gossip
import Scaling

/// The models of a site whose jobs are shared. On other days, none of this does anything.
extension SimulatedSite {
    private static let stopSeconds = 1.0...20.0

    /// Whether any node sends a model's requests to a server.
    func isAnswering(model: Int) -> Bool { nodes.contains { $0.tenants?.openServers(of: model).isEmpty == false } }

    /// Whether a shared job is empty, and has the time, the command and enough sound GPUs for none of the models that are asked for.
    func isUseless(_ job: SimulatedJob) -> Bool {
        guard !script.tenants.isEmpty, job.servers.servers.isEmpty else { return false }
        let hasTime = job.walltime - job.runSeconds > DayScript.loadSeconds.upperBound + Self.longStepSeconds
        let soundGPUs = DayScript.sharedGPUs - Set(sharedFaults.faultyGPUs(on: job.host, now: now)).count
        func canStart(_ model: Int) -> Bool {
            job.version.commands[SimulatedTenants.name(of: model)] != nil && DayScript.sizes[model] <= Double(soundGPUs)
        }
        return !hasTime || !(sessions.map(\.model) + pinnedModels).contains(where: canStart)
    }

    mutating func sendRequestsToTenants() {
        for session in sessions where !isAnswering(model: session.model) {
            for index in nodes.indices where nodes[index].claim != nil {
                let time = time(at: index)
                _ = nodes[index].tenants?.planners[session.model].onRequest(by: session.requester, now: time)
            }
        }
    }

    mutating func followOrders(_ index: Int) {
        let job = scheduler.jobs[index]
        guard let tenants = nodes[job.node].tenants else { return }
        let orders = tenants.placement.orders[job.name].flatMap {
            $0.run == nodes[job.node].job(named: job.name)?.run?.number ? $0.servers : nil
        }
        let stopSeconds = script.random.within(Self.stopSeconds)
        let loadSeconds = script.random.within(DayScript.loadSeconds)
        scheduler.jobs[index].servers.carryOut(orders, stopSeconds: stopSeconds, now: now) { [sharedFaults, now] order in
            now < sharedFaults.hangsUntil[order.model] ?? 0 ? .infinity : loadSeconds
        }
        let faulty = sharedFaults.faultyGPUs(on: job.host, now: now)
        for (position, server) in scheduler.jobs[index].servers.servers.enumerated() {
            if server.order.gpus.contains(where: faulty.contains) {
                scheduler.jobs[index].servers.crash(position, goneAt: now + stopSeconds)
            }
        }
    }

    /// - Returns: false if the job has no server of its own to lose.
    mutating func crashServer(in index: Int) -> Bool {
        guard let server = scheduler.jobs[index].servers.servers.indices.randomElement(using: &script.random) else {
            return false
        }
        scheduler.jobs[index].servers.crash(server, goneAt: now + script.random.within(Self.stopSeconds))
        return true
    }

    /// - Parameter situation: that of the node's planner, which becomes a shared job's.
    mutating func stepTenants(at index: Int, _ situation: inout Planner.Situation) {
        guard var tenants = nodes[index].tenants, let planner = nodes[index].planner else { return }
        let ready = scheduler.jobs.filter { $0.isServing && nodes[index].reporting.contains($0.name) }
        let hosts = Dictionary(ready.map { ($0.name, $0.servers) }) { first, _ in first }
        let sessions = sessions
        let directives = tenants.step(jobs: planner, hosts: hosts, hostTime: now, now: time(at: index)) {
            [tenants, situation, sharedFaults] model in
            var own = Planner.Situation()
            own.calendarOffsetSeconds = situation.calendarOffsetSeconds
            own.delayReason = situation.delayReason
            own.withdrawalReason =
                sharedFaults.removedUntil[model] == nil ? situation.withdrawalReason : "its model was removed"
            for session in sessions where session.model == model && !tenants.openServers(of: model).isEmpty {
                own.load.running += session.requests
                own.load.arrivals.add(session.requester)
            }
            return own
        }
        nodes[index].tenants = tenants
        situation.share(tenants.placement.demand, ready: Set(hosts.keys))
        for (model, directive) in directives.enumerated().flatMap({ model, all in all.map { (model, $0) } }) {
            guard case .report(let event, let server, let reason) = directive else { continue }
            noteEvent("node \(index): server \(server.id ?? server.name) \(event.rawValue): \(reason)")
            guard event == .released else { continue }
            check { $0.release(of: model, reason: reason, at: index, in: $1) }
            if scheduler.has(.frozenDrain, now: now), server.run?.readyAt != nil { freeze(server.name) }
        }
        if directives.contains(where: { !$0.isEmpty }) { save(index) }
    }
}
