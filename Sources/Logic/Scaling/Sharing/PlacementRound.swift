/// One look at a shared job: follows the servers that have GPUs, and then serves those that wait, in order.
struct PlacementRound {
    let claims: [GPUClaim]
    /// The shared job's planner.
    let jobs: Planner
    let now: Double
    private(set) var allocations: [Allocation]
    private(set) var grants: [GPUGrant]
    private(set) var orders: [String: (run: UInt64, servers: [ServerOrder])] = [:]
    private(set) var leavingSince: [String: Double] = [:]
    /// The number of models whose users wait because GPUs are short: for a turn, or for a load after an eviction.
    private(set) var delayedModels = 0
    /// The number of servers placed whose models had made room just before.
    private(set) var reloads = 0
    /// The models that are asked for, and fit into no open job beside the pinned ones.
    private(set) var crowdedOut: [String] = []
    /// The models that are asked for, and whose commands only the next job will have.
    private(set) var awaitingCommands: [String] = []
    /// The allocations that are too small for a model that is asked for, or in which models in use take turns.
    private(set) var shortOfGPUs: Set<Int> = []
    /// The loads that are far beyond their estimates, each with a model whose users wait for its GPUs.
    private(set) var lateLoads: [(loading: Tenant, waiting: String)] = []
    private let earlierLeavingSince: [String: Double]
    /// For how long the waiters so far are expected to keep all GPUs.
    private var backlogSeconds = 0.0

    init(_ claims: [GPUClaim], _ allocations: [Allocation], jobs: Planner, leavingSince: [String: Double], now: Double) {
        self.claims = claims
        self.allocations = allocations
        self.jobs = jobs
        self.now = now
        earlierLeavingSince = leavingSince
        grants = Array(repeating: GPUGrant(), count: claims.count)
    }

    mutating func run() {
        for allocation in allocations { orders[allocation.job.name] = (allocation.run.number, []) }
        var waiting: [(claim: Int, server: Job, waiter: Waiter)] = []
        for (index, claim) in claims.enumerated() {
            for server in claim.servers {
                if let assignment = server.assignment {
                    follow(server, of: index, assignment)
                } else if let need = claim.need, server.isLive {
                    waiting.append((index, server, waiter(server, of: claim, need: need)))
                } else {
                    end(server, of: index, .cancelled)
                }
            }
        }
        addUnknownServers()

        // Pinned servers go by size, as they did when the configuration was checked.
        func order(_ server: Job, _ waiter: Waiter) -> (Waiter.Priority, Int, Double) {
            (waiter.priority, waiter.priority == .pinned ? -waiter.need.total : 0, server.submittedAt)
        }
        waiting.sort { order($0.server, $0.waiter) < order($1.server, $1.waiter) }
        let status = jobs.statusOfNextJob(now: now)
        for entry in waiting { serve(entry.waiter, entry.server, of: entry.claim, jobStatus: status) }
        divideCosts()
        let besideLoad = Set(allocations.flatMap(\.besideLoad))
        var forecaster = Forecaster(allocations, jobs: jobs, jobStatus: status, backlogSeconds: backlogSeconds, now: now)
        for index in claims.indices {
            grants[index].outlook.besideLoad = besideLoad
            grants[index].cancelledJobs = jobs.cancelledJobs
            forecaster.complete(&grants[index].outlook, for: claims[index])
        }
    }

    private func report(of server: Job, in claim: GPUClaim, _ state: JobReport.State) -> JobReport {
        let serial = server.name.split(separator: "-").last ?? ""
        return JobReport(id: server.id ?? "\(claim.model)#\(serial)", name: server.name, state: state)
    }

    private mutating func end(_ server: Job, of index: Int, _ ending: JobReport.Ending) {
        grants[index].reports.append(report(of: server, in: claims[index], .ended(ending)))
    }

    // MARK: Servers that have GPUs

    private mutating func follow(_ server: Job, of index: Int, _ assignment: GPUAssignment) {
        let claim = claims[index]
        let found = allocations.firstIndex { $0.job.name == assignment.job && $0.run.number == assignment.run }
        guard let place = found else { return end(server, of: index, .withJob) }
        let allocation = allocations[place]
        if let ending = ending(of: server, in: allocation) { return end(server, of: index, ending) }
        add(server, of: index, corrected(assignment, of: server, in: allocation), to: place)
        if allocation.job.isSurplus { grants[index].outlook.moving.insert(server.name) }
        if jobs.settings.isExclusive, allocation.run.needsSuccessor {
            grants[index].evictions[server.name] = "its job has outdated settings"
        }
        let isReloading = server.isPending && server.submittedAt - claim.usage.evictedAt < Thresholds.regretSeconds
        if isReloading, now - claim.usage.askedAt < Thresholds.inUseSeconds { delayedModels += 1 }
    }

    /// A listing may set the job's clock back to before a server's start, as after a suspension that went unseen. The server keeps its age.
    private func corrected(_ assignment: GPUAssignment, of server: Job, in allocation: Allocation) -> GPUAssignment {
        let jobSeconds = allocation.run.clock.seconds(at: now)
        guard jobSeconds < assignment.jobSeconds else { return assignment }
        var corrected = assignment
        corrected.jobSeconds = jobSeconds - (server.run?.clock.seconds(at: now) ?? 0)
        return corrected
    }

    /// Only the job's own word shows that no process of a server is left.
    private func ending(of server: Job, in allocation: Allocation) -> JobReport.Ending? {
        guard let inventory = allocation.inventory, !inventory.servers.contains(where: { $0.name == server.name }) else {
            return nil
        }
        if server.release?.cancelledAt != nil { return .cancelled }
        let isJobEnding = !allocation.job.isLive || allocation.run.isEnding
        if let how = inventory.ended[server.name] { return isJobEnding ? .withJob : .exited(how) }
        // It has not started, or has only since that report.
        return isJobEnding && !server.hasAttached ? .withJob : nil
    }

    private mutating func add(_ server: Job, of index: Int, _ assignment: GPUAssignment, to place: Int) {
        let claim = claims[index]
        let allocation = allocations[place]
        let usedSeconds = max(allocation.run.clock.seconds(at: now) - assignment.jobSeconds, 0)
        allocations[place].tenants.append(tenant(server, of: claim, assignment, usedSeconds: usedSeconds))
        if server.release?.cancelledAt == nil {
            let order = ServerOrder(name: server.name, model: claim.model, gpus: assignment.gpus, share: assignment.share)
            orders[assignment.job]?.servers.append(order)
        }
        let run = allocation.run
        let isEnding = run.isEnding || !allocation.job.isLive
        var report = report(of: server, in: claim, isEnding ? .ending : run.isSuspended ? .suspended : .running)
        report.run = JobReport.Run(
            number: 1, usedSeconds: usedSeconds, secondsLeft: run.endsAt.map { $0 - now })
        report.nodes = allocation.job.nodes
        report.gpus = allocation.job.gpus ?? allocation.gpuCount
        report.hosts = run.hosts
        report.assignment = assignment
        grants[index].reports.append(report)
    }

    private mutating func tenant(_ server: Job, of claim: GPUClaim, _ assignment: GPUAssignment, usedSeconds: Double)
        -> Tenant
    {
        var tenant = Tenant(name: server.name, model: claim.model, gpus: assignment.gpus, share: assignment.share)
        let isLoading = server.run?.readyAt == nil
        guard server.isLive else {
            tenant.isStopping = server.release?.firstCancelledAt.map { now - $0 < Thresholds.maxStopSeconds } ?? isLoading
            return leaving(tenant)
        }
        if isLoading { tenant.load = LoadProgress(seconds: usedSeconds, of: claim, now: now) }
        tenant.isPinned = claim.pinned.contains(server.name) || claim.need == nil
        tenant.isBusy = claim.usage.isBusy
        tenant.usage = claim.usage
        tenant.value = claim.loadSeconds * claim.usage.popularity
        if now - claim.usage.usedAt < Thresholds.regretSeconds { tenant.reloadSeconds = claim.loadSeconds }
        let readyAt = server.run?.readyAt ?? max(assignment.since + claim.loadSeconds, now)
        let turnEnd = Turn.end(readyAt: readyAt, usedAt: claim.usage.usedAt, loadSeconds: claim.loadSeconds)
        tenant.turnSeconds = tenant.load?.mayBeAbandoned == true ? 0 : max(turnEnd - now, 0)
        tenant.fullTurnSeconds = readyAt + Thresholds.turnSeconds(loadSeconds: claim.loadSeconds) - now
        tenant.pauseSeconds = Thresholds.pauseSeconds(loadSeconds: claim.loadSeconds)
        return tenant
    }

    /// The longer a server takes to go, the longer it is expected to take yet, so that waiters come to look elsewhere.
    private mutating func leaving(_ tenant: Tenant) -> Tenant {
        let since = earlierLeavingSince[tenant.name] ?? now
        leavingSince[tenant.name] = since
        var tenant = tenant
        tenant.isLeaving = true
        tenant.turnSeconds = max(now - since - Thresholds.usualStopSeconds, 0)
        return tenant
    }

    /// A job may run servers that are on no record, as after a crash of the node. It stops them, because they are not ordered.
    private mutating func addUnknownServers() {
        for place in allocations.indices {
            let known = Set(allocations[place].tenants.map(\.name))
            for server in allocations[place].inventory?.servers ?? [] where !known.contains(server.name) {
                let tenant = leaving(Tenant(name: server.name, model: server.model, gpus: server.gpus, share: server.share))
                allocations[place].tenants.append(tenant)
            }
        }
    }

    /// The servers in a job share all its hours, by the GPUs that each holds.
    private mutating func divideCosts() {
        let held = Dictionary(uniqueKeysWithValues: allocations.map { ($0.job.name, $0.held) })
        for index in grants.indices {
            for (position, report) in grants[index].reports.enumerated() {
                guard let assignment = report.assignment, let total = held[assignment.job], total > 0 else { continue }
                grants[index].reports[position].costShare = Double(assignment.gpus.count * assignment.share) / Double(total)
            }
        }
    }

    // MARK: Servers that wait

    private func waiter(_ server: Job, of claim: GPUClaim, need: GPUNeed) -> Waiter {
        let usage = claim.usage
        let isFirst = claim.servers.first(where: \.isPlanned)?.name == server.name
        let isSuccessor = claim.servers.contains { $0.isLive && !$0.isPlanned }
        let ownersAt = isSuccessor ? usage.ownUseAt : usage.ownAskAt
        let anyoneAt = isSuccessor ? usage.usedAt : usage.askedAt
        var priority = Waiter.Priority.spare
        if isFirst, now - anyoneAt < Thresholds.inUseSeconds { priority = .guest }
        if isFirst, now - ownersAt < Thresholds.inUseSeconds { priority = .own }
        if claim.pinned.contains(server.name) { priority = .pinned }
        return Waiter(
            model: claim.model, need: need, priority: priority, isInUse: usage.isInUse(now: now),
            isUrgent: priority != .spare && !claim.isServed, loadSeconds: claim.loadSeconds, history: claim.history)
    }

    private mutating func serve(_ waiter: Waiter, _ server: Job, of index: Int, jobStatus: Planner.Status) {
        let claim = claims[index]
        let options = StartOptions(
            claim, need: waiter.need, among: allocations, isExclusive: jobs.settings.isExclusive, now: now)
        let places = options.places
        guard !places.isEmpty else { return waitForJob(waiter, server, of: index, options, jobStatus: jobStatus) }
        var waiter = waiter
        waiter.need = options.need
        let found = allocations.bestVacancy(for: waiter, at: places, now: now)
        if waiter.priority != .spare, found?.vacancy.isFree != true {
            delayedModels += 1
            if server.submittedAt - claim.usage.evictedAt < Thresholds.inUseSeconds { shortOfGPUs.formUnion(places) }
        }
        guard let (place, vacancy) = found else { return waitWithoutVacancy(waiter, server, of: index, places: places) }
        if vacancy.isFree, vacancy.blockers.isEmpty { return assign(vacancy, at: place, to: server, of: index, options) }

        let tenants = allocations[place].tenants
        let victims = vacancy.victims.map { tenants[$0] }
        if victims.allSatisfy({ $0.turnSeconds == 0 }), vacancy.blockers.allSatisfy({ tenants[$0].load == nil }) {
            for victim in victims { evict(victim.name, of: victim.model, "it makes room for \(claim.model)") }
        }
        allocations[place].reserve(vacancy, for: waiter)
        let awaited = allocations[place].awaitedTenants(of: vacancy)
        let late = awaited.filter { $0.load?.isOverdue == true }
        var reason = "it waits for the GPUs of \(FederationPlan.list(awaited.map(\.model)))"
        if !late.isEmpty { reason += "; the load of \(FederationPlan.list(late.map(\.model))) is late" }
        if waiter.isUrgent { lateLoads += late.filter { $0.turnSeconds > 0 }.map { (loading: $0, waiting: claim.model) } }
        let seconds = victims.map { $0.expectedTurnSeconds(awaitedSince: server.submittedAt) }.reduce(
            vacancy.turnSeconds, max)
        wait(server, of: index, seconds: seconds, reason)
        backlogSeconds = max(backlogSeconds, seconds) + turnOnAllGPUs(of: claim, waiter.need)
    }

    private mutating func waitForJob(
        _ waiter: Waiter, _ server: Job, of index: Int, _ options: StartOptions, jobStatus: Planner.Status
    ) {
        let claim = claims[index]
        var reason = jobStatus.reason ?? "its job has yet to start"
        // As after a failure of its own job, the model then needs another request.
        if jobStatus.state == .failed, waiter.priority != .pinned, !jobs.memory.jobs.contains(where: \.isLive) {
            grants[index].evictions[server.name] = reason
        }
        let open = allocations.filter(\.isOpen)
        if !options.defective.isEmpty {
            reason = "\(Forecaster.tooFewSoundGPUs); \(reason)"
            if waiter.priority != .spare { shortOfGPUs.formUnion(options.defective) }
        } else if !open.isEmpty, !open.contains(where: { $0.hasCommand(of: claim) }) {
            reason = "no running job has its command; \(reason)"
            if waiter.priority != .spare, !claim.isServed { awaitingCommands.append(claim.model) }
        }
        wait(server, of: index, seconds: jobStatus.etaSeconds ?? 0, reason)
    }

    private mutating func waitWithoutVacancy(_ waiter: Waiter, _ server: Job, of index: Int, places: [Int]) {
        let claim = claims[index]
        if waiter.priority == .spare, !waiter.isInUse {
            // A model that nobody uses does not move at the cost of another.
            for name in grants[index].outlook.moving { grants[index].evictions[name] = "its job is no longer needed" }
        }
        guard places.contains(where: { allocations[$0].fitsBesidePinned(waiter.need) }) else {
            let largest = places.map { allocations[$0].gpuCount }.max() ?? 0
            guard largest >= waiter.need.count else {
                let reason = "it needs \(waiter.need.count) GPUs, and its job has found \(largest) on its first host"
                grants[index].outlook.obstacle = Planner.Status(state: .failed, reason: reason)
                return wait(server, of: index, seconds: nil, reason)
            }
            let reason = "no job has room for it beside the pinned models"
            if waiter.priority != .spare {
                crowdedOut.append(claim.model)
                if places.count >= jobs.settings.servers.max {
                    grants[index].outlook.obstacle = Planner.Status(state: .failed, reason: reason)
                }
            }
            return wait(server, of: index, seconds: nil, reason)
        }
        guard waiter.priority <= .own || backlogSeconds > 0 else {
            return wait(server, of: index, seconds: nil, Forecaster.inUseByOthers)
        }
        wait(server, of: index, seconds: backlogSeconds, "other models get the GPUs first")
        backlogSeconds += turnOnAllGPUs(of: claim, waiter.need)
    }

    /// For how long a model's load and turn would keep all open GPUs.
    private func turnOnAllGPUs(of claim: GPUClaim, _ need: GPUNeed) -> Double {
        let gpus = allocations.reduce(0) { $0 + ($1.isOpen ? $1.gpuCount : 0) }
        let seconds = claim.loadSeconds + Thresholds.turnSeconds(loadSeconds: claim.loadSeconds)
        return seconds * need.gpus / Double(max(gpus, 1))
    }

    private mutating func assign(_ vacancy: Vacancy, at place: Int, to server: Job, of index: Int, _ options: StartOptions) {
        let run = allocations[place].run
        let assignment = GPUAssignment(
            job: allocations[place].job.name, run: run.number, gpus: vacancy.gpus, share: options.need.share, since: now,
            jobSeconds: run.clock.seconds(at: now), earlierRecipe: options.earlierRecipe)
        add(server, of: index, assignment, to: place)
        if server.submittedAt - claims[index].usage.evictedAt < Thresholds.inUseSeconds { reloads += 1 }
    }

    private mutating func evict(_ server: String, of model: String, _ reason: String) {
        for index in claims.indices where claims[index].model == model { grants[index].evictions[server] = reason }
    }

    private mutating func wait(_ server: Job, of index: Int, seconds: Double?, _ reason: String) {
        var report = report(of: server, in: claims[index], .queued(.deferred, startsInSeconds: seconds))
        report.reason = reason
        grants[index].reports.append(report)
    }
}
