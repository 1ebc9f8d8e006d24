@testable import Scaling

/// A scheduler, its servers and their load, around one planner. A step is one second.
struct VirtualCluster {
    struct Entry {
        let id: String
        let name: String
        var startsAt: Double
        var isOver = false
        /// When listings begin to show it.
        var visibleAt = 0.0
        /// Why it does not start.
        var obstacle: JobReport.WaitCause?
    }

    var planner: Planner
    var now = 1_800_000_000.0
    var entries: [Entry] = []
    var (queueSeconds, loadSeconds, walltimeSeconds) = (20.0, 100.0, 3600.0)
    /// Requests at once; a server has ten slots.
    var requests = 0
    var requester = Requester.own
    var isSchedulerUp = true
    var areListingsEmpty = false
    var areJobsSilent = false
    var crashes = false
    /// Set if every job gets the same host.
    var onlyHost: String?
    var federation: FederationState?
    var maintenanceAt: Double?
    /// Set if the jobs are shared ones.
    var jobDemand: JobDemand?
    /// What the node takes for a server's slots, if nobody has told it.
    var estimatedSlots: Int?
    /// Whether the node dies after the next submission, before it hears the id.
    var diesAtSubmission = false
    /// If set, every submission times out, and listings show its job this much later.
    var lateSubmissionSeconds: Double?
    private(set) var secondsWithoutServer = 0
    /// How far the node's clock is ahead of the scheduler's.
    private var clockLead = 0.0

    init(min: Int = 0, max: Int = 4, _ change: (inout Planner.Settings) -> Void = { _ in }) {
        var settings = Planner.Settings()
        (settings.servers.min, settings.servers.max, settings.expectedSeconds) = (min, max, 100)
        settings.walltimeSeconds = 3600
        change(&settings)
        planner = Planner(settings, Planner.Memory(prefix: "m-"), now: now)
    }

    var live: [Entry] { entries.filter { !$0.isOver } }
    private var answering: Set<String> { Set(live.filter { now >= $0.startsAt + loadSeconds }.map(\.name)) }
    var serving: Int { planner.memory.jobs.count { $0.acceptsRequests && answering.contains($0.name) } }

    /// - Parameter clockStep: how far the machine's clock is set ahead while the node is down.
    mutating func restart(clockStep: Double = 0) {
        now += clockStep
        clockLead += clockStep
        for index in entries.indices { entries[index].startsAt += clockStep }
        planner = Planner(planner.settings, planner.memory, now: now)
    }

    /// Lets time pass in which no job runs. The planner's latest listing shows them as suspended.
    mutating func suspendJobs(for seconds: Double) {
        now += seconds
        clockLead += seconds
        for index in entries.indices { entries[index].startsAt += seconds }
        list(startedJobsAs: .suspended)
    }

    mutating func run(_ seconds: Int) { for _ in 0..<seconds { step() } }

    mutating func step() {
        now += 1
        for index in entries.indices where entries[index].obstacle != nil { entries[index].startsAt = now + 1 }
        for (index, entry) in entries.enumerated() where now >= entry.startsAt + (crashes ? 2 : walltimeSeconds) {
            entries[index].isOver = true
        }
        if planner.nextListingAt <= now { list() }
        var situation = Planner.Situation()
        (situation.answering, situation.load.slotsPerServer) = (answering, 10)
        if let estimatedSlots {
            situation.load.slotsPerServer = estimatedSlots
            situation.load.areSlotsEstimated = true
        }
        situation.reporting = Set(live.filter { now >= $0.startsAt && !areJobsSilent }.map(\.name))
        situation.federation = federation
        situation.maintenanceAt = maintenanceAt
        situation.jobDemand = jobDemand
        if requests > 0, serving == 0 {
            secondsWithoutServer += 1
            _ = planner.onRequest(by: requester, now: now)
        } else if requests > 0 {
            situation.load.running = min(requests, 10 * serving)
            situation.load.waiting = requests - situation.load.running
            situation.load.arrivals.add(requester)
        }
        situation.busy = Set(planner.memory.jobs.filter(\.acceptsRequests).map(\.name)).intersection(answering)
        carryOut(planner.onTick(situation, now: now))
    }

    mutating func list(startedJobsAs state: JobReport.State = .running) {
        guard isSchedulerUp else { return planner.onListingFailed("down", beganAt: now, now: now) }
        let reports = (areListingsEmpty ? [] : entries).filter { now >= $0.visibleAt }.map { entry in
            let elapsed = now - entry.startsAt
            var report = JobReport(id: entry.id, name: entry.name, state: state)
            report.gpus = 4
            if entry.isOver {
                report.state = .ended(crashes ? .exited("FAILED") : elapsed >= walltimeSeconds ? .walltime : .cancelled)
            } else if elapsed < 0 {
                report.state = .queued(entry.obstacle ?? .ordinary, startsInSeconds: entry.obstacle == nil ? -elapsed : nil)
            } else {
                report.run = JobReport.Run(
                    number: UInt64(entry.startsAt - clockLead), usedSeconds: elapsed, secondsLeft: walltimeSeconds - elapsed)
                report.hosts = onlyHost ?? "gpu\(entry.id)"
            }
            return report
        }
        carryOut(planner.onListing(reports, beganAt: now, now: now))
    }

    mutating func carryOut(_ directives: [Planner.Directive]) {
        for directive in directives {
            switch directive {
            case .submit(let job):
                guard isSchedulerUp else {
                    carryOut(planner.onSubmitted(job.name, .failure(LaunchError("down")), now: now))
                    continue
                }
                let id = "\(entries.count)"
                entries.append(Entry(id: id, name: job.name, startsAt: now + queueSeconds))
                if diesAtSubmission {
                    diesAtSubmission = false
                    return restart()
                }
                if let lateSubmissionSeconds {
                    entries[entries.count - 1].visibleAt = now + lateSubmissionSeconds
                    carryOut(planner.onSubmitted(job.name, .failure(LaunchError("timed out")), now: now))
                    continue
                }
                carryOut(planner.onSubmitted(job.name, .success(id), now: now))
            case .cancel(let job):
                guard isSchedulerUp, let index = job.id.flatMap({ Int($0) }) else { continue }
                entries[index].isOver = true
                planner.onCancelled(job.name, now: now)
            case .report: break
            }
        }
    }
}
