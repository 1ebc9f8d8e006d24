import Scaling

/// What the models of a shared job can expect while a GPU or a server in it is sick. Each condition comes with the seconds for which it may last.
struct GPURules {
    /// What the manual allows a server that does not answer.
    private static let silenceSeconds = 120.0
    /// Three times the longest load.
    private static let overdueSeconds = 3 * (DayScript.loadSeconds.upperBound + SimulatedSite.longStepSeconds)
    /// The starts in which a model finds the sound GPUs.
    private static let attempts = 3.0

    /// The name of each model's first server whose load has hung. Later ones get more time.
    private var firstHungLoads: [String: String] = [:]
    /// The models that have failed by their own fault, or without sound GPUs, and not answered since. They may be in a long pause.
    private var excused: Set<Int> = []

    mutating func observe(_ site: SimulatedSite) {
        for job in site.scheduler.jobs where job.isServing {
            for server in job.servers.servers where server.readyAt == .infinity && firstHungLoads[server.order.model] == nil
            {
                firstHungLoads[server.order.model] = server.order.name
            }
        }
        for model in site.script.tenants.indices {
            if site.now < site.sharedFaults.hangsUntil[SimulatedTenants.name(of: model)] ?? 0 || lacksGPUs(model, in: site) {
                excused.insert(model)
            } else if excused.contains(model), site.isAnswering(model: model) {
                excused.remove(model)
            }
        }
    }

    func lastingConditions(in site: SimulatedSite) -> [(String, Double)] {
        let jobs = site.scheduler.jobs.filter {
            $0.isServing && site.nodes[$0.node].job(named: $0.name)?.acceptsRequests == true
        }
        let servers = jobs.flatMap(\.servers.servers).filter { $0.goneAt == nil }
        var conditions = servers.filter(\.isFrozen).map {
            ("frozen server \($0.order.name) keeps its GPUs", Self.silenceSeconds + Invariants.reactionSeconds)
        }
        let wanted = Set(site.sessions.filter { $0.requester == .own }.map(\.model) + site.pinnedModels)
        let hung = servers.filter { $0.readyAt == .infinity }
        let asked = (site.sessions.map(\.model) + site.pinnedModels).map(SimulatedTenants.name)
        let mayHoldGPUs = hung.contains { asked.contains($0.order.model) || firstHungLoads[$0.order.model] != $0.order.name }
        guard !mayHoldGPUs else { return conditions }
        let turns = max(wanted.subtracting(site.pinnedModels).count, 1)
        let turnSeconds = Double(turns) * Invariants.longestTurnSeconds
        for model in wanted.subtracting(excused).sorted() where !site.isAnswering(model: model) {
            let able = jobs.filter { $0.version.commands[SimulatedTenants.name(of: model)] != nil }
            guard !able.isEmpty else { continue }
            let hasFault = able.contains { !site.sharedFaults.faultyGPUs(on: $0.host, now: site.now).isEmpty }
            let cause = hasFault ? "beside a faulty GPU" : hung.isEmpty ? "in jobs \(able.map(\.id))" : "beside a hung load"
            let limit = (hasFault ? Self.attempts : 1) * turnSeconds + Self.overdueSeconds
            conditions.append(("model \(model) is not served \(cause), of \(turns) that take turns", limit))
        }
        return conditions
    }

    /// Whether a model pauses after failures that no placement could have avoided. It then holds no job.
    func keepsFailing(_ model: Int, in site: SimulatedSite) -> Bool {
        excused.contains(model)
            && site.nodes.indices.contains {
                site.nodes[$0].tenants?.planners[model].memory.backoff.until ?? 0 > site.time(at: $0)
            }
    }

    /// Whether a running job has too few sound GPUs for a model beside the pinned one. Guests may have none but the faulty.
    private func lacksGPUs(_ model: Int, in site: SimulatedSite) -> Bool {
        site.scheduler.jobs.contains { job in
            let faulty = job.isServing ? site.sharedFaults.faultyGPUs(on: job.host, now: site.now) : []
            guard !faulty.isEmpty else { return false }
            let requesters = site.sessions.filter { $0.model == model }.map(\.requester)
            if !requesters.isEmpty, !requesters.contains(.own) { return true }
            return Double(DayScript.sharedGPUs - Set(faulty).count - site.pinnedModels.count) < DayScript.sizes[model]
        }
    }
}
