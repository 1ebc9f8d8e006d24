import Scaling

/// What the models of a shared job can expect while a GPU or a server in it is sick. Each condition comes with the seconds for which it may last.
struct GPURules {
    /// What the manual allows a load without `expectedSeconds`.
    private static let loadTimeoutSeconds = 1800.0
    /// Three times the longest load.
    private static let overdueSeconds = 3 * (DayScript.loadSeconds.upperBound + SimulatedSite.longStepSeconds)
    /// The starts in which a model finds the sound GPUs.
    private static let attempts = 3.0

    /// The name of each model's first server whose load has hung. Later ones get more time.
    private var firstHungLoads: [String: String] = [:]
    /// By the model's index. An answer ends one early.
    private var failedLoads = Array(repeating: Excuse.failedLoads, count: DayScript.sizes.count)

    mutating func observe(_ site: SimulatedSite) {
        let hung = hungLoads(in: site)
        for order in hung where firstHungLoads[order.model] == nil { firstHungLoads[order.model] = order.name }
        for model in site.script.tenants.indices {
            let name = SimulatedTenants.name(of: model)
            let hangs = site.now < site.sharedFaults.hangsUntil[name] ?? 0 || hung.contains { $0.model == name }
            if hangs || lacksGPUs(model, in: site) {
                failedLoads[model].renew(now: site.now)
            } else if site.isAnswering(model: model) {
                failedLoads[model].end()
            }
        }
    }

    func lastingConditions(in site: SimulatedSite) -> [(String, Double)] {
        let jobs = site.scheduler.jobs.filter {
            $0.isServing && site.nodes[$0.node].job(named: $0.name)?.acceptsRequests == true
        }
        let servers = jobs.flatMap(\.servers.servers).filter { $0.goneAt == nil }
        var conditions = servers.filter(\.isFrozen).map {
            ("frozen server \($0.order.name) keeps its GPUs", Invariants.silenceSeconds + Invariants.reactionSeconds)
        }
        conditions += hungLoads(in: site).map {
            ("the hung load of server \($0.name) keeps its GPUs", Self.loadTimeoutSeconds + Invariants.reactionSeconds)
        }
        let wanted = Set(site.sessions.filter { $0.requester == .own }.map(\.model) + site.pinnedModels)
        let hung = servers.filter(\.hangs)
        let asked = (site.sessions.map(\.model) + site.pinnedModels).map(SimulatedTenants.name)
        let mayHoldGPUs = hung.contains { asked.contains($0.order.model) || firstHungLoads[$0.order.model] != $0.order.name }
        guard !mayHoldGPUs else { return conditions }
        let turns = max(wanted.subtracting(site.pinnedModels).count, 1)
        let turnSeconds = Double(turns) * Invariants.longestTurnSeconds
        for model in wanted.sorted() where !site.isAnswering(model: model) && !failedLoads[model].holds(now: site.now) {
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
        failedLoads[model].holds(now: site.now) && isPaused(model, in: site)
    }

    private func isPaused(_ model: Int, in site: SimulatedSite) -> Bool {
        site.nodes.indices.contains { site.nodes[$0].tenants?.planners[model].memory.backoff.until ?? 0 > site.time(at: $0) }
    }

    private func hungLoads(in site: SimulatedSite) -> [ServerOrder] {
        let servers = site.scheduler.jobs.filter(\.isServing).flatMap(\.servers.servers)
        return servers.filter { $0.hangs && $0.goneAt == nil }.map(\.order)
    }

    /// Whether a running job has too few sound GPUs for a model beside the pinned one.
    private func lacksGPUs(_ model: Int, in site: SimulatedSite) -> Bool {
        site.scheduler.jobs.contains { job in
            let faulty = job.isServing ? site.sharedFaults.faultyGPUs(on: job.host, now: site.now) : []
            guard !faulty.isEmpty else { return false }
            let requesters = site.sessions.filter { $0.model == model }.map(\.requester)
            // Guests may get none but the faulty GPU. The pause after that also meets the site's own users.
            let hasOnlyGuests = !requesters.isEmpty && !requesters.contains(.own)
            if hasOnlyGuests, isPaused(model, in: site) { return true }
            return Double(DayScript.sharedGPUs - Set(faulty).count - site.pinnedModels.count) < DayScript.sizes[model]
        }
    }
}
