/// What a model asks of its shared job at one moment.
package struct GPUClaim: Sendable {
    let model: String
    /// Nil if the model has left the shared job, and only keeps its servers there until others answer.
    let need: GPUNeed?
    /// The digest of its command; nil if an endpoint has fixed that.
    let command: String?
    /// Its servers that have not ended.
    let servers: [Job]
    /// The names of those that its minimum calls for.
    let pinned: Set<String>
    /// 0 if unknown: a guess must not lengthen the estimates by which other models' requests are refused.
    let loadSeconds: Double
    /// The time after which a load is far beyond its estimate.
    let overdueLoadSeconds: Double
    let usage: ModelUsage
    let history: GPUHistory
    /// Whether a server has failed, and the model may soon start another.
    let isInShortPause: Bool
    /// Whether a server has ended with its job, and the model waits for the cause before it asks for another.
    var awaitsCauseOfEnd = false

    var isServed: Bool { servers.contains(where: \.isServing) }
}

/// The answer to a claim.
package struct GPUGrant: Sendable {
    /// The model's servers, as a scheduler would list them.
    var reports: [JobReport] = []
    /// Why servers must make room, by name.
    var evictions: [String: String] = [:]
    var outlook = GPUOutlook()
    /// The shared jobs that someone has cancelled at the scheduler.
    var cancelledJobs: Set<String> = []
}

/// What a model can expect of its shared job.
struct GPUOutlook: Sendable {
    /// How long a new server would wait for its GPUs.
    var waitSeconds = 0.0
    /// How long the models that would make room for it take to load again.
    var displacedSeconds = 0.0
    /// Set while no server can come, because no job can.
    var obstacle: Planner.Status?
    /// Why a request of a guest or a batch would get no GPUs.
    var refusalOfGuests: String?
    /// The servers that need a successor in another job.
    var moving: Set<String> = []
    /// The servers on whose GPUs another one loads.
    var besideLoad: Set<String> = []
    /// Whether the running jobs have more GPUs for it than one server takes.
    var hasOtherGPUs = false
    /// When the newest of the jobs that can start it became ready.
    var newestJobAt = -Double.infinity
}

/// What the models need of their shared job's planner.
package struct JobDemand: Sendable {
    var count = 0
    var reason = "no model is loaded"
    /// When one of the models was last needed.
    var usedAt = 0.0
    /// When one of them last had no server for a request or a pin.
    var askedAt = -Double.infinity
    /// How long the slowest loaded model takes to load in a successor.
    var loadSeconds = 0.0
    /// The shares that servers hold in each job that has any, by its name.
    package var held: [String: Int] = [:]
    /// The names of the jobs that leave out a GPU, or in which every start has failed.
    var withFaults: Set<String> = []
    /// Why jobs should be replaced for their GPUs, by name.
    var defects: [String: String] = [:]
}

extension Planner.Situation {
    /// Makes it that of a shared job's planner. Such a job answers once it can start servers, and is busy while it has any.
    ///
    /// - Parameter ready: the names of the jobs that have reported an inventory.
    package mutating func share(_ demand: JobDemand, ready: Set<String>) {
        jobDemand = demand
        answering = reporting.intersection(ready)
        busy = Set(demand.held.keys)
    }
}

/// The two roles of a planner around a shared job.
///
/// The shared job has a planner whose jobs are the scheduler's, and whose demand comes from `Placement`. Each of its models has a planner whose
/// jobs are servers in those, and for which `Placement` takes the scheduler's part.
extension Planner {
    /// How a model runs in a shared job.
    package struct Tenancy: Sendable, Equatable {
        package let sharedJob: String
        let need: GPUNeed
        let command: String?

        /// - Parameter command: the digest that the job reports for the model's command; nil to accept any.
        package init(sharedJob: String, need: GPUNeed, command: String?) {
            self.sharedJob = sharedJob
            self.need = need
            self.command = command
        }
    }

    // MARK: A model's planner

    /// Nil if the model has nothing to do with that shared job.
    package func claim(of model: String, on sharedJob: String, now: Double) -> GPUClaim? {
        let servers = memory.jobs.filter { !$0.hasEnded && $0.sharedJob == sharedJob }
        let tenancy = settings.tenancy?.sharedJob == sharedJob ? settings.tenancy : nil
        guard tenancy != nil || !servers.isEmpty else { return nil }
        let minimum = situation.withdrawalReason == nil ? minimumServers(now: now) : 0
        let planned = servers.filter { $0.isPlanned && $0.run != nil } + servers.filter { $0.isPlanned && $0.run == nil }
        let leaving = servers.filter { $0.isLive && !$0.isPlanned }
        let overdueLoadSeconds = Thresholds.overdueLoadSeconds(
            loadSeconds: max(memory.loadSeconds.longest ?? 0, settings.expectedSeconds ?? 0),
            abandonedSeconds: memory.abandonedLoadSeconds ?? 0)
        return GPUClaim(
            model: model, need: tenancy?.need, command: tenancy?.command, servers: servers,
            pinned: Set((planned.prefix(minimum) + leaving.prefix(minimum)).map(\.name)),
            loadSeconds: memory.loadSeconds.typical ?? settings.expectedSeconds ?? 0, overdueLoadSeconds: overdueLoadSeconds,
            usage: usage, history: memory.gpuHistory ?? GPUHistory(),
            isInShortPause: tenancy != nil && memory.backoff.isInShortPause(now: now),
            awaitsCauseOfEnd: memory.jobs.contains { $0.sharedJob == sharedJob && awaitsCause(ofEnd: $0, now: now) })
    }

    package mutating func onGrant(_ grant: GPUGrant, from sharedJob: String, now: Double) -> [Directive] {
        // A model that has left has another scheduler's listings, and learns here only that its old servers are gone.
        guard settings.tenancy?.sharedJob == sharedJob else {
            let ended = Set(grant.reports.filter(\.hasEnded).map(\.name))
            return indices { !$0.hasEnded && ended.contains($0.name) }.flatMap { end($0, .withJob, hosts: "", now: now) }
        }
        outlook = grant.outlook
        // Another host may be the cure.
        if let failure = memory.backoff.failure, failure.at < outlook.newestJobAt {
            memory.backoff.until = min(memory.backoff.until, now)
        }
        var directives = onListing(grant.reports, beganAt: now, now: now)
        for index in indices(where: { $0.isLive && !$0.isAtFormerScheduler }) {
            let job = memory.jobs[index]
            // Its job may be needed again before it has moved.
            if job.isCurrent(under: settings), !outlook.moving.contains(job.name) {
                memory.jobs[index].run?.needsSuccessor = false
            }
            guard let reason = grant.evictions[job.name] else { continue }
            directives.append(release(index, reason))
            if let run = job.run, run.readyAt == nil {
                memory.abandonedLoadSeconds = run.clock.seconds(at: now)
                record(.doubtful, of: job, now: now)
            }
            let remaining = memory.jobs.count { $0.isPlanned && $0.run != nil }
            setDemand(min(memory.demanded, remaining), reason)
            if remaining == 0 { usage.noteEviction(now: now) }
        }
        noteCancellations(ofSharedJobs: grant.cancelledJobs, now: now)
        followEstimate(now: now)
        return directives
    }

    mutating func record(_ outcome: GPUHistory.Outcome, of server: Job, now: Double) {
        guard server.assignment != nil else { return }
        var history = memory.gpuHistory ?? GPUHistory()
        history.add(outcome, of: server, now: now)
        memory.gpuHistory = history
    }

    /// Whether a server that has just failed is followed by another at once, so that its requests can keep waiting.
    func triesOtherGPUs(now: Double) -> Bool {
        let isWanted = usage.isInUse(now: now) || minimumServers(now: now) > 0
        return isWanted && outlook.hasOtherGPUs && memory.gpuHistory?.suggestsOtherGPUs == true
    }

    /// Whether a released server must not stop yet. vLLM measures a GPU's memory while it loads, and fails if some is freed meanwhile.
    package func awaitsNeighboursLoad(_ job: Job) -> Bool {
        !job.hasFailed && !job.isEnding && outlook.besideLoad.contains(job.name)
    }

    // MARK: A shared job's planner

    mutating func follow(_ demand: JobDemand, now: Double) {
        if demand.count != memory.demanded { setDemand(demand.count, demand.reason) }
        memory.usedAt = demand.usedAt
        if !settings.isExclusive { avoidFaultyHosts(demand, now: now) }
    }

    private mutating func avoidFaultyHosts(_ demand: JobDemand, now: Double) {
        hostsAvoidedAt = hostsAvoidedAt.filter { now - $0.value < Thresholds.hostAvoidanceSeconds }
        for index in indices(where: \.isLive) {
            let name = memory.jobs[index].name
            guard let run = memory.jobs[index].run, run.defect == nil else { continue }
            // By the end of a scheduler's outage, the defect may be gone.
            let mayReplace = isSchedulerAnswering && now - replacedAt >= Thresholds.replacementSpacingSeconds
            if let defect = demand.defects[name], mayReplace {
                memory.jobs[index].run?.defect = defect
                replacedAt = now
            } else if !demand.withFaults.contains(name) || hostsAvoidedAt[name] != nil {
                continue
            }
            memory.avoidedHosts.add(run.hosts, because: "it has a faulty GPU", now: now)
            hostsAvoidedAt[name] = now
        }
    }
}
