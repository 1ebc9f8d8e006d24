/// Decides which servers get the GPUs of one shared job's jobs, whose turn is over, and how many jobs that takes. It does no I/O.
///
/// It keeps nothing that a restart must not lose: a server's GPUs are in its model's memory, and each job reports what it runs.
package struct Placement: Sendable {
    /// The GPUs that each job is declared to have.
    package var gpus: Int
    /// The servers that each running job is to have, by its name.
    package private(set) var orders: [String: (run: UInt64, servers: [ServerOrder])] = [:]
    /// For the shared job's planner.
    package var demand: JobDemand { jobCount.demand }
    package private(set) var problems: [JobProblem] = []
    /// The positions of the GPUs that each job leaves out, by its name.
    package private(set) var faultyGPUs: [String: [Int]] = [:]
    /// The models that wait for their first server.
    package private(set) var waitingModels: [String] = []
    private var jobCount = JobCount()
    /// Since when each server has been on its way out, by name.
    private var leavingSince: [String: Double] = [:]
    /// When models were loaded that had had to make room just before.
    private var reloads: [Double] = []

    package init(gpus: Int) { self.gpus = gpus }

    /// Call this between the ticks of the models' planners and that of the shared job's.
    ///
    /// - Parameter inventories: the latest reports of the jobs, by name.
    /// - Returns: the answer to each claim.
    package mutating func plan(_ claims: [GPUClaim], jobs: Planner, inventories: [String: JobInventory], now: Double)
        -> [GPUGrant]
    {
        let isSuccessorNear =
            jobs.schedulerError == nil && jobs.memory.backoff.failure == nil && slowSuccessor(of: jobs, now: now) == nil
        let allocations = jobs.memory.jobs.compactMap { job in
            job.run.map { run in
                var allocation = Allocation(
                    job, run, inventory: run.isReporting ? inventories[job.name] : nil, declaredGPUs: gpus)
                allocation.faults = GPUFaults(of: allocation, claims, now: now)
                allocation.isSuccessorNear = isSuccessorNear
                return allocation
            }
        }
        var round = PlacementRound(claims, allocations, jobs: jobs, leavingSince: leavingSince, now: now)
        round.run()
        orders = round.orders
        leavingSince = round.leavingSince
        reloads = reloads.filter { now - $0 < Thresholds.swappingWindowSeconds }
        reloads += repeatElement(now, count: round.reloads)
        jobCount.follow(round, gpusPerJob: gpus)
        problems = findProblems(after: round)
        waitingModels = claims.filter { !$0.isServed && $0.servers.contains(where: \.isLive) }.map(\.model)
        faultyGPUs = [:]
        for allocation in allocations where !allocation.faults.leftOut.isEmpty {
            faultyGPUs[allocation.job.name] = allocation.faults.leftOut.keys.sorted()
        }
        return round.grants
    }

    private func findProblems(after round: PlacementRound) -> [JobProblem] {
        var problems = round.allocations.filter { $0.gpuCount < gpus }.map {
            JobProblem(kind: .gpus, job: $0.job.name, text: "job \($0.label) has \($0.gpuCount) GPUs, not \(gpus)")
        }
        problems += round.allocations.compactMap(faultProblem)
        if !round.crowdedOut.isEmpty, demand.count >= round.jobs.settings.servers.max {
            let text = "no job has room for \(round.crowdedOut.joined(separator: ", ")) beside its pinned models"
            problems.append(JobProblem(kind: .crowded, job: nil, text: text))
        }
        if !round.awaitingCommands.isEmpty, let successor = slowSuccessor(of: round.jobs, now: round.now) {
            let models = FederationPlan.list(round.awaitingCommands)
            let text =
                "no running job has the command of \(models), and job \(successor.id ?? successor.name) is still queued"
            let running = round.allocations.first(where: \.job.isLive)?.job
            problems.append(JobProblem(kind: .outdated, job: nil, text: text, advisedJob: running?.reference))
        }
        if let (loading, waiting) = round.lateLoads.first, let load = loading.load {
            let text = "the load of \(loading.model) has taken \(Int(load.seconds)) s, and \(waiting) waits for its GPUs"
            let server = round.claims.first { $0.model == loading.model }?.servers.first(where: \.isPending)
            problems.append(JobProblem(kind: .loading, job: nil, text: text, advisedJob: server?.reference))
        }
        if reloads.count >= Thresholds.swappingReloads {
            let text = "models were loaded again right after they had made room, \(reloads.count) times in the last hour"
            problems.append(JobProblem(kind: .swapping, job: nil, text: text))
        }
        return problems
    }

    private func faultProblem(of allocation: Allocation) -> JobProblem? {
        guard allocation.job.isLive, !allocation.faults.leftOut.isEmpty else { return nil }
        let gpus = allocation.faults.leftOut.sorted { $0.key < $1.key }.map { gpu, reason in
            "GPU \(allocation.inventory?.names?.dropFirst(gpu).first ?? "\(gpu)") (\(reason))"
        }
        let text = "job \(allocation.label) on \(allocation.run.hosts) leaves out \(gpus.joined(separator: ", "))"
        return JobProblem(kind: .faulty, job: allocation.job.name, text: text)
    }

    private func slowSuccessor(of jobs: Planner, now: Double) -> Job? {
        jobs.memory.jobs.first { job in
            guard job.isLive, let wait = job.wait else { return false }
            return max(now, wait.startsAt ?? 0) - wait.since >= Thresholds.slowSuccessorSeconds
        }
    }
}
