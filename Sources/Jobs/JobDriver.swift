import API
import Base
import CLinux
import Configuration
import Glibc
import Gossip
import Host
import NodeCore
import Planning
import Routing
import Transport

/// Wakes a sleeping thread.
final class Doorbell: Sendable {
    private let descriptor = eventfd(0, Int32(EFD_CLOEXEC | EFD_NONBLOCK))

    func ring() { eventfd_write(descriptor, 1) }

    func wait(milliseconds: Int32) {
        var (event, count) = (pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0), eventfd_t())
        if poll(&event, 1, milliseconds) > 0 { eventfd_read(descriptor, &count) }
    }
}

/// Carries out what the planners decide. It runs on a thread of its own, because it writes a file before it acts. Each command of a scheduler
/// gets another thread, so a scheduler that hangs holds up nothing else.
struct JobDriver {
    private let node: NodeContext
    private let contact: @Sendable () -> NodeContact
    private let onNodeTime: @Sendable ([ScheduledJob]) -> Void
    private var store: JobStore
    private var savedAt = 0.0
    private let listings = Listings()
    private var zones = TimeZones()

    /// The schedulers that are being asked for a listing. Models at one scheduler share it.
    private final class Listings: Sendable { let inFlight = Locked<Set<SchedulerAccess>>([]) }

    /// Node-hours and times of use change all the time, and are stored at this interval.
    private static let saveSeconds = 30.0

    private var log: Logger { node.environment.log }

    init(
        _ node: NodeContext, _ store: JobStore, contact: @escaping @Sendable () -> NodeContact,
        onNodeTime: @escaping @Sendable ([ScheduledJob]) -> Void
    ) {
        (self.node, self.store, self.contact, self.onNodeTime) = (node, store, contact, onNodeTime)
    }

    /// Looks at every model once.
    mutating func run(_ models: [JobModel]) {
        let now = JobClock.now
        var work: [(model: JobModel, directive: Planner.Directive, token: String?)] = []
        var hasChanged = false
        for model in models {
            let (situation, isOwner) = situation(of: model, now: now)
            model.tick(situation, isOwner: isOwner, now: now)
            let directives = model.state.withLock { state in
                defer { (state.directives, state.hasChanged) = ([], false) }
                hasChanged = hasChanged || state.hasChanged
                return state.directives
            }
            for directive in directives {
                let token: String? = if case .submit(let job) = directive { model.issueToken(for: job.name) } else { nil }
                work.append((model, directive, token))
            }
        }
        let failure = hasChanged || !work.isEmpty || now - savedAt >= Self.saveSeconds ? save(models) : nil
        for (model, directive, token) in work {
            switch directive {
            case .submit(let job): submit(job, of: model, token: token ?? "", unless: failure)
            case .cancel(let id): cancel(id, of: model)
            case .report(let event, let job, let reason): report(event, job, of: model, reason: reason)
            }
        }
        list(models)
    }

    /// - Returns: why the jobs could not be stored.
    @discardableResult
    mutating func save(_ models: [JobModel]) -> LaunchError? {
        savedAt = JobClock.now
        var records: [String: JobRecord] = [:]
        var times: [ScheduledJob] = []
        for model in models {
            let record = model.state.withLock {
                JobRecord(access: $0.access, memory: $0.planner.memory, attachments: $0.attachments)
            }
            records[model.id] = record
            let stored = store.records[model.id]?.memory.jobs ?? []
            for job in record.memory.jobs where job.nodeHours > stored.first(where: { $0.name == job.name })?.nodeHours ?? 0
            {
                let seconds = Int(job.nodeHours * 3600) / job.nodes
                times.append(ScheduledJob(id: job.name, model: model.id, nodes: Double(job.nodes), elapsedSeconds: seconds))
            }
        }
        if !times.isEmpty { onNodeTime(times) }
        do throws(LaunchError) { try store.save(records) } catch {
            log.warnThrottled("jobs", "jobs cannot be stored, so none is submitted: \(error.message)")
            return error
        }
        return nil
    }

    // MARK: What the node knows

    private mutating func situation(of model: JobModel, now: Double) -> (Planner.Situation, isOwner: Bool) {
        var situation = Planner.Situation()
        guard let entry = model.state.withLock({ $0.entry }) else {
            situation.withdrawal = "its model was removed"
            return (situation, false)
        }
        if let zone = entry.servers.timeZone {
            situation.utcOffsetSeconds = zones.offsetSeconds(of: zone, now: now, log: log)
        }
        if entry.model.variant.isRetired(nowSeconds: UInt64(now)) {
            situation.withdrawal = "it is retired"
        } else if node.api.router.view.mesh[node.environment.me]?.identity?.maintenance?.contains(wallSeconds()) == true {
            situation.withdrawal = "its node is in maintenance"
        } else if node.api.readiness.awaitsCatalogs {
            situation.hindrance = "its node has just started"
            return (situation, false)
        } else if entry.backend.scheduler != .none, let owner = owner(of: entry.model) {
            situation.withdrawal = "its jobs belong to node \(owner.node)"
        } else if !node.api.router.mayStart(model.id) {
            situation.hindrance = "its node is drained, or it is blocked"
        }
        if entry.lends { situation.federation = node.api.router.federationState(of: model.id) }
        return (situation, situation.withdrawal == nil)
    }

    /// The other node of this site that submits a model's jobs. Of two that would, the one whose jobs are further along does, and else the first by
    /// name. The other then offers no start, so ownership stays where it is.
    private func owner(of model: LocalModel) -> NodeID? {
        func progress(_ state: ModelState) -> Int {
            state == .running ? 3 : state == .starting || state == .queued ? 2 : state == .offline ? 0 : 1
        }
        let (me, own) = (node.environment.me, progress(model.variant.state))
        return node.api.router.view.routes[model.id]?.candidates.first { other in
            !other.isLocal && other.node.siteName == me.siteName && other.variant.runsAsJobs && other.variant.start != nil
                && (other.nodeState == .alive || other.nodeState == .suspect) && !other.isDraining
                && (progress(other.variant.state), me.node) > (own, other.node.node)
        }?.node
    }

    // MARK: The scheduler's commands

    private func inBackground(_ work: @escaping @Sendable () -> Void, otherwise: (LaunchError) -> Void) {
        if !startThread(name: "scheduler", work) { otherwise(LaunchError(TokenFailure.noThread.description)) }
    }

    private func submit(_ job: Job, of model: JobModel, token: String, unless failure: LaunchError?) {
        @Sendable func finish(_ result: Result<String, LaunchError>) {
            model.update { $0.onSubmitted(job.name, result, now: JobClock.now) }
        }
        let (launcher, backend) = model.state.withLock { ($0.launcher, $0.entry?.backend) }
        guard failure == nil, let launcher, let backend else {
            return finish(.failure(LaunchError("its node cannot record it")))
        }
        let submission = Submission(
            name: job.name, model: model.id, contact: contact().json(token: token, backend), recipe: backend.recipe)
        inBackground {
            finish(Result { () throws(LaunchError) in try launcher.submit(submission) })
        } otherwise: {
            finish(.failure($0))
        }
    }

    /// The planner repeats a cancellation that has had no effect.
    private func cancel(_ id: String, of model: JobModel) {
        guard let launcher = model.state.withLock({ $0.launcher }) else { return }
        let log = log
        inBackground {
            do throws(LaunchError) { try launcher.cancel(id: id) } catch {
                log.warnThrottled("cancel \(id)", "job cannot be cancelled: \(error.message); model=\(model.id) job=\(id)")
            }
            model.update {
                $0.requireListing(since: JobClock.now + 1)
                return []
            }
        } otherwise: { _ in
        }
    }

    private func list(_ models: [JobModel]) {
        let beganAt = JobClock.now
        for (access, group) in Dictionary(grouping: models, by: { $0.state.withLock { $0.access } }) {
            guard let launcher = group.first?.state.withLock({ $0.launcher }),
                group.contains(where: { $0.state.withLock { $0.planner.nextListingAt } <= beganAt }),
                listings.inFlight.withLock({ $0.insert(access).inserted })
            else { continue }
            let (listings, log) = (listings, log)
            @Sendable func finish(_ result: Result<JobListing, LaunchError>) {
                if case .failure(let error) = result {
                    log.warnThrottled(
                        "list \(access)", "the scheduler does not answer, so jobs stay as they are: \(error.message)")
                }
                for model in group {
                    switch result {
                    case .success(let listing): model.take(listing, from: launcher, at: access, beganAt: beganAt)
                    case .failure(let error):
                        model.update {
                            $0.onListingFailed(error.message, beganAt: beganAt, now: JobClock.now)
                            return []
                        }
                    }
                }
                listings.inFlight.withLock { _ = $0.remove(access) }
            }
            inBackground {
                finish(Result { () throws(LaunchError) in try launcher.list() })
            } otherwise: {
                finish(.failure($0))
            }
        }
    }

    private func report(_ event: Planner.Event, _ job: Job, of model: JobModel, reason: String) {
        let (text, launcher) = model.state.withLock { state in
            state.events[event, default: 0] += 1
            return (state.logs[job.name], state.launcher)
        }
        let line = "job \(event.rawValue): \(reason); model=\(model.id) job=\(job.id ?? job.name)"
        guard event == .failed else { return log.info(line) }
        // The log of a server that has had requests may quote them.
        guard job.id != nil, job.run?.readyAt == nil else { return log.warning(line) }
        let log = log
        inBackground {
            let lines = (text ?? (try? launcher?.log(ofJobNamed: job.name)) ?? "").split(whereSeparator: \.isNewline).suffix(
                5)
            log.warning("\(line) log=\(jsonQuoted(lines.map { $0.suffix(300) }.joined(separator: "\n")))")
        } otherwise: { _ in
            log.warning(line)
        }
    }
}

/// The offsets of time zones from UTC. They come from `date`, because the C library knows only one zone for a whole process.
private struct TimeZones {
    private var known: [String: (quarterHour: Int, seconds: Double)] = [:]

    mutating func offsetSeconds(of zone: String, now: Double, log: Logger) -> Double {
        // Clocks change only at a full quarter of an hour.
        let quarterHour = Int(now / 900)
        if let entry = known[zone], entry.quarterHour == quarterHour { return entry.seconds }
        let output = try? ProgramRun.run(["env", "TZ=\(zone)", "date", "+%z"], limits: ProgramRun.Limits())
        let number = output.flatMap { Int(String(decoding: $0.text.prefix(5), as: UTF8.self)) }
        if number == nil { log.warning("the time in \(zone) is unknown, because date does not run") }
        let seconds = number.map { Double($0 / 100 * 3600 + $0 % 100 * 60) } ?? known[zone]?.seconds ?? 0
        known[zone] = (quarterHour, seconds)
        return seconds
    }
}
