import Gossip
import Scaling

/// A stand-in for Slurm or PBS, with the faults that a day's script gives it.
struct SimulatedScheduler {
    let kind: BadDays.Scheduler
    let keepsHistory: Bool
    let nodesPerJob: Int
    var random: SeededGenerator
    /// Including those that have ended lately.
    var jobs: [SimulatedJob] = []
    private(set) var submissions = 0
    /// When each fault that lasts is over.
    var faultEnds: [DayScript.Fault: Double] = [:]
    /// The jobs as they were some seconds ago, oldest first.
    private var snapshots: [(at: Double, jobs: [SimulatedJob])] = []

    static let brokenHost = "gpu1"
    private static let hosts = ["gpu1", "gpu2", "gpu3", "gpu4", "gpu5", "gpu6"]
    /// How long a job is listed after its end, and how old a late listing is.
    private static let historySeconds = 300.0
    static let latenessSeconds = 20.0

    init(_ script: DayScript) {
        kind = script.scheduler
        keepsHistory = script.keepsHistory
        nodesPerJob = script.nodesPerJob
        random = SeededGenerator(seed: mix64(script.seed))
    }

    func has(_ fault: DayScript.Fault, now: Double) -> Bool { now < faultEnds[fault] ?? 0 }

    /// Whether a listing would show the jobs as they are.
    func isHonest(now: Double) -> Bool {
        ![.schedulerDown, .emptyWithError, .emptyListing, .lateListing].contains { has($0, now: now) }
    }

    var summary: String { "really: " + jobs.map { "job \($0.id) \($0.state)" }.joined(separator: ", ") }

    // MARK: Commands

    mutating func submit(_ job: Job, _ version: SiteVersion, from node: Int, walltime: Double, now: Double) -> Result<
        String, LaunchError
    > {
        if has(.schedulerDown, now: now) || has(.rejections, now: now) { return .failure(LaunchError("rejected")) }
        if has(.submitLimit, now: now), jobs.contains(where: { !$0.hasEnded }) { return .failure(LaunchError("limit")) }
        if has(.lostSubmissions, now: now) { return .failure(LaunchError("timed out")) }
        submissions += 1
        let eligibleAt = now + random.within(DayScript.queueSeconds)
        jobs.append(
            SimulatedJob(
                id: submissions, submitted: job, node: node, walltime: walltime, eligibleAt: eligibleAt, version: version))
        return has(.lostAnswers, now: now) ? .failure(LaunchError("timed out")) : .success("\(submissions)")
    }

    /// - Returns: whether the scheduler has answered.
    mutating func cancel(id: String?, now: Double) -> Bool {
        guard !has(.schedulerDown, now: now) else { return false }
        for index in jobs.indices where "\(jobs[index].id)" == id { end(index, .cancelled, now: now) }
        return true
    }

    func list(now: Double) throws(LaunchError) -> [JobReport] {
        guard !has(.schedulerDown, now: now) else { throw LaunchError("cannot connect") }
        var listed = jobs
        if has(.lateListing, now: now), let old = snapshots.last(where: { $0.at <= now - Self.latenessSeconds }) {
            listed = old.jobs
        }
        if has(.doubledListing, now: now) { listed += listed }
        let hasError = has(.emptyWithError, now: now)
        if hasError || has(.emptyListing, now: now) { listed = [] }
        if !keepsHistory { listed.removeAll(where: \.hasEnded) }
        let printer = ListingPrinter(now: now, nodes: nodesPerJob)
        switch kind {
        case .slurm: return try SlurmListing.reports(printer.slurm(listed, hasError: hasError))
        case .pbs: return try PBSListing.reports(printer.pbs(listed, hasError: hasError))
        }
    }

    // MARK: Time

    /// - Parameter ending: nil to requeue the job.
    mutating func end(_ index: Int, _ ending: JobReport.Ending?, now: Double) {
        switch jobs[index].state {
        case .ended: break
        case .queued: jobs[index].state = ending.map { .ended($0, at: now) } ?? .queued
        case .ending(let until, let then): jobs[index].state = .ending(until: until, then: then ?? ending)
        case .running, .suspended:
            // Some epilogues take minutes.
            let seconds = random.unit() < 0.1 ? random.within(60...900) : random.within(1...10)
            if jobs[index].isSuspended || jobs[index].process != .serving { jobs[index].process = .none }
            jobs[index].state = .ending(until: now + seconds, then: ending)
            if ending == nil { jobs[index].requeuedAt = now }
        }
    }

    mutating func advance(seconds: Double, now: Double) {
        for index in jobs.indices {
            switch jobs[index].state {
            case .queued: startIfPossible(index, now: now)
            case .running:
                let used = min(seconds, jobs[index].walltime - jobs[index].runSeconds)
                jobs[index].runSeconds += used
                jobs[index].totalSeconds += used
                if jobs[index].runSeconds >= jobs[index].walltime { end(index, .walltime, now: now) }
            case .suspended(let until): if now >= until { jobs[index].state = .running }
            case .ending(let until, let ending):
                guard now >= until else { break }
                jobs[index].process = .none
                jobs[index].state = ending.map { .ended($0, at: now) } ?? .queued
                jobs[index].eligibleAt = now + 2 * Self.latenessSeconds + random.within(DayScript.queueSeconds)
            case .ended: break
            }
        }
        jobs.removeAll { if case .ended(_, let at) = $0.state { now - at > Self.historySeconds } else { false } }
        snapshots.removeAll { $0.at < now - 2 * Self.latenessSeconds }
        snapshots.append((now, jobs))
    }

    private mutating func startIfPossible(_ index: Int, now: Double) {
        guard now >= jobs[index].blockedUntil else { return }
        let isAtLimit = has(.runLimit, now: now) && jobs.contains { $0.state != .queued && !$0.hasEnded }
        jobs[index].cause = has(.reservation, now: now) ? .deferred : isAtLimit ? .limit : .ordinary
        guard jobs[index].cause == .ordinary, now >= jobs[index].eligibleAt else { return }
        if has(.fullPartition, now: now), jobs.contains(where: { $0.state != .queued && !$0.hasEnded }) { return }
        let avoided = kind == .slurm ? jobs[index].submitted.constraints.avoidedHosts : []
        jobs[index].host = Self.hosts.filter { !avoided.contains($0) }.randomElement(using: &random) ?? ""
        jobs[index].state = .running
        jobs[index].process = .setup(random.within(DayScript.setupSeconds))
        jobs[index].servers = SimulatedHost(commands: jobs[index].version.commands)
        jobs[index].runs += 1
        jobs[index].startedAt = now
        jobs[index].runSeconds = 0
        jobs[index].orphanedSeconds = 0
    }
}
