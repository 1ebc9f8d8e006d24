import API
import Base
import CLinux
import Configuration
import Glibc
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Scaling
import Selection
import Transport

/// Wakes a sleeping thread.
final class Wakeup: Sendable {
    private let descriptor = eventfd(0, Int32(EFD_CLOEXEC | EFD_NONBLOCK))

    func signal() { eventfd_write(descriptor, 1) }

    func wait(milliseconds: Int32) {
        var (event, count) = (pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0), eventfd_t())
        if poll(&event, 1, milliseconds) > 0 { eventfd_read(descriptor, &count) }
    }
}

/// Carries out what the planners decide. It runs on a thread of its own, because it writes a file before it acts. The commands of a
/// scheduler run on other threads, so a scheduler that hangs holds up nothing else.
struct JobDriver {
    private let node: NodeContext
    private let contact: @Sendable () -> NodeContact
    private let onNodeTime: @Sendable ([ScheduledJob]) -> Void
    /// Nil unless the node is a replica.
    private let replication: JobReplication?
    private var store: JobStore
    private var savedAt = 0.0
    private var queues: [SchedulerAccess: SchedulerQueue] = [:]
    private var zones = TimeZones()
    /// By model.
    private var ownerships: [String: Ownership] = [:]
    private var loggedProblems: [String: [JobProblem]] = [:]

    /// Node-hours and times of use change all the time, and are stored at this interval.
    private static let saveSeconds = 30.0

    /// How much of a failed job's log the node's log quotes.
    private static let quotedLines = 5
    private static let quotedLineCharacters = 300

    private var log: Logger { node.environment.log }

    init(
        _ node: NodeContext, _ store: JobStore, replication: JobReplication?, contact: @escaping @Sendable () -> NodeContact,
        onNodeTime: @escaping @Sendable ([ScheduledJob]) -> Void
    ) {
        (self.node, self.store, self.contact, self.onNodeTime) = (node, store, contact, onNodeTime)
        self.replication = replication
    }

    /// Looks at every model once.
    mutating func run(_ models: [JobModel]) {
        let now = JobClock.now
        var work: [(model: JobModel, directive: Planner.Directive, token: String?)] = []
        var hasChanged = false
        replication?.assignRoles(models, isImpaired: isImpaired, now: now)
        tick(models, now: now)
        for model in models {
            let directives = model.state.withLock { state in
                defer { (state.directives, state.hasChanged) = ([], false) }
                hasChanged = hasChanged || state.hasChanged
                return state.replicas.isFollower ? [] : state.directives
            }
            logProblems(of: model, now: now)
            for directive in directives {
                // Placement finds the servers of a shared job in their models' memory.
                if case .submit(let job) = directive, job.sharedJob != nil { continue }
                let token: String? = if case .submit(let job) = directive { model.issueToken(for: job.name) } else { nil }
                work.append((model, directive, token))
            }
        }
        let failure = hasChanged || !work.isEmpty || now - savedAt >= Self.saveSeconds ? save(models) : nil
        // A job is on record at the other replicas too before the scheduler hears of it.
        if let replication, work.contains(where: { $0.token != nil }) { Blocking.run { await replication.exchange() } }
        for (model, directive, token) in work {
            switch directive {
            case .submit(let job): submit(job, of: model, token: token ?? "", unless: failure)
            case .cancel(let job): cancel(job, of: model)
            case .report(let event, let job, let reason): report(event, job, of: model, reason: reason)
            }
        }
        for queue in queues.values { queue.startWorkers() }
        list(models)
    }

    /// The models say which servers they want, those get their GPUs, and the shared jobs follow.
    private mutating func tick(_ models: [JobModel], now: Double) {
        let shared = models.filter { $0.sharedJob != nil }
        var decisions: [String: Ownership.Decision] = [:]
        for jobs in shared { decisions[jobs.recipeName] = ownership(ofShared: jobs, among: models, now: now) }
        for model in models where model.sharedJob == nil {
            let (situation, isOwner) = situation(of: model, sharedJobs: decisions, now: now)
            model.tick(situation, isOwner: isOwner, now: now)
        }
        for jobs in shared {
            if !jobs.state.withLock({ $0.replicas.isFollower }) { jobs.place(models, now: now) }
            var situation = situationOfNode(for: jobs, now: now)
            if jobs.state.withLock({ $0.backend == nil }) { situation.withdrawalReason = "it has no models any more" }
            if situation.withdrawalReason == nil, let decision = decisions[jobs.recipeName] { situation.apply(decision) }
            jobs.tick(situation, isOwner: situation.withdrawalReason == nil, now: now)
        }
    }

    /// - Returns: why the jobs could not be stored.
    @discardableResult
    mutating func save(_ models: [JobModel]) -> LaunchError? {
        savedAt = JobClock.now
        var records: [String: JobRecord] = [:]
        var times: [ScheduledJob] = []
        for model in models {
            let record = model.record
            records[model.id] = record
            let stored = store.records[model.id]?.memory.jobs ?? []
            // The hours of a shared job are on its models' accounts.
            for job in record.memory.jobs where model.sharedJob == nil {
                guard job.hours.nodes > stored.first(where: { $0.name == job.name })?.hours.nodes ?? 0 else { continue }
                let seconds = Int((job.hours.nodes - (record.othersHours?[job.name] ?? 0)) * 3600) / max(job.nodes, 1)
                guard seconds > 0 else { continue }
                times.append(
                    ScheduledJob(id: job.name, model: model.id, nodes: Double(job.nodes), elapsedSeconds: seconds))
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

    /// Whether another replica would be the better owner of a model's jobs.
    private func isImpaired(_ model: JobModel) -> Bool {
        let identity = node.meshState.view.mesh[node.environment.me]?.identity
        if identity?.draining == true || identity?.maintenance?.contains(wallSeconds()) == true { return true }
        return model.state.withLock { $0.planner.schedulerError != nil } || !node.meshState.mayStart(model.id)
    }

    /// What holds for all jobs of this node.
    private func situationOfNode(for model: JobModel, now: Double) -> Planner.Situation {
        var situation = Planner.Situation()
        situation.calendarOffsetSeconds = JobClock.calendarOffsetSeconds
        let calendarSeconds = wallSeconds()
        // The jobs outlast the maintenance of one replica.
        let isCovered = replication?.hasFitReplica(for: model, now: now) == true
        let maintenance = isCovered ? nil : node.meshState.view.mesh[node.environment.me]?.identity?.maintenance
        if let maintenance, !maintenance.isOver(at: calendarSeconds) { situation.maintenanceAt = Double(maintenance.from) }
        if maintenance?.contains(calendarSeconds) == true {
            situation.withdrawalReason = "its node is in maintenance"
        } else if node.api.readiness.awaitsCatalogs {
            situation.delayReason = "its node has just started"
        }
        return situation
    }

    /// - Parameter sharedJobs: who owns each shared job, by its name.
    private mutating func situation(of model: JobModel, sharedJobs: [String: Ownership.Decision], now: Double)
        -> (Planner.Situation, isOwner: Bool)
    {
        var situation = situationOfNode(for: model, now: now)
        guard let entry = model.state.withLock({ $0.entry }) else {
            situation.withdrawalReason = "its model was removed"
            return (situation, false)
        }
        let calendarSeconds = wallSeconds()
        if let zone = entry.servers.timeZone {
            situation.utcOffsetSeconds = zones.offsetSeconds(of: zone, now: Double(calendarSeconds), log: log)
        }
        if entry.model.variant.isRetired(nowSeconds: calendarSeconds) { situation.withdrawalReason = "it is retired" }
        if situation.withdrawalReason == nil {
            guard situation.delayReason == nil else { return (situation, true) }
            if let sharedJob = entry.backend.sharedJob {
                situation.apply(sharedJobs[sharedJob] ?? .own)
            } else if entry.backend.scheduler != .none {
                situation.apply(ownership(of: model.id, with: [entry.model], now: now))
            }
        }
        if !node.meshState.mayStart(model.id) { situation.blockedReason = "its node is drained, or it is blocked" }
        if entry.lends { situation.federation = node.demand.federationState(of: model.id) }
        return (situation, situation.withdrawalReason == nil)
    }

    /// One node has all models of a shared job. A job on the node's own machine is always its own.
    private mutating func ownership(ofShared jobs: JobModel, among models: [JobModel], now: Double) -> Ownership.Decision {
        guard jobs.state.withLock({ $0.access.scheduler != .local }), !node.api.readiness.awaitsCatalogs else { return .own }
        let entries = models.compactMap { $0.state.withLock { $0.entry } }.filter { $0.backend.sharedJob == jobs.sharedJob }
        return ownership(of: jobs.id, with: entries.map(\.model), now: now)
    }

    private mutating func ownership(of id: String, with models: [LocalModel], now: Double) -> Ownership.Decision {
        let me = node.environment.me
        let siblings = models.flatMap { node.meshState.view.routes[$0.id]?.candidates ?? [] }.filter {
            !$0.isLocal && $0.node.siteName == me.siteName && $0.variant.runsAsJobs
        }
        // Replicas settle this among themselves.
        let replicas = replication?.replicas.members.withLock { $0.byNode } ?? [:]
        let claims = siblings.filter { replicas[$0.node] == nil }.filter {
            $0.variant.start != nil && ($0.nodeState == .alive || $0.nodeState == .suspect) && !$0.isDraining
        }
        func offer(_ variant: Variant) -> Ownership.Offer {
            Ownership.Offer(state: variant.state, reason: variant.stateReason)
        }
        return ownerships[id, default: Ownership()].decide(
            own: Ownership.Claim(node: me.node, offers: models.map { offer($0.variant) }),
            others: claims.map { Ownership.Claim(node: $0.node.node, offers: [offer($0.variant)]) }, now: now)
    }

    // MARK: The scheduler's commands

    private mutating func queue(of access: SchedulerAccess) -> SchedulerQueue {
        let queue = queues[access] ?? SchedulerQueue()
        queues[access] = queue
        return queue
    }

    private mutating func submit(_ job: Job, of model: JobModel, token: String, unless failure: LaunchError?) {
        @Sendable func finish(_ result: Result<String, LaunchError>) {
            model.update { $0.onSubmitted(job.name, result, now: JobClock.now) }
        }
        let (access, launcher) = model.scheduler(of: job)
        guard failure == nil, let launcher, let backend = model.state.withLock({ $0.backend }) else {
            return finish(.failure(LaunchError("its node cannot record it")))
        }
        var submission = Submission(
            name: job.name, model: model.recipeName, contact: contact().json(token: token, backend), recipe: backend.recipe)
        submission.constraints = job.constraints
        if let replication { submission.replicas = replication.contactsJSON(of: model.id) }
        let command = SchedulerQueue.Command(key: "submit \(job.name)") { [submission] in
            // It may have waited behind many others.
            let obstacle = model.state.withLock { $0.job(job.name)?.release?.reason ?? $0.planner.schedulerError }
            if let obstacle { return finish(.failure(LaunchError(obstacle))) }
            finish(Result { () throws(LaunchError) in try launcher.submit(submission) })
        }
        queue(of: access).add(command)
    }

    /// The planner repeats a cancellation that has had no effect.
    private mutating func cancel(_ job: Job, of model: JobModel) {
        let (access, launcher) = model.scheduler(of: job)
        guard job.sharedJob == nil, let launcher, let id = job.id else { return }
        let command = SchedulerQueue.Command(key: "cancel \(id)") { [log] in
            do throws(LaunchError) { try launcher.cancel(id: id) } catch {
                return log.warnThrottled(
                    "cancel \(id)", "job cannot be cancelled: \(error.message); model=\(model.id) job=\(id)")
            }
            model.update {
                $0.onCancelled(job.name, now: JobClock.now)
                return []
            }
        }
        queue(of: access).add(command)
    }

    /// Models at one scheduler share a listing.
    private mutating func list(_ models: [JobModel]) {
        let beganAt = JobClock.now
        for (access, group) in Dictionary(grouping: models, by: { $0.state.withLock { $0.access } }) {
            guard let launcher = group.first?.state.withLock({ $0.launcher }),
                group.contains(where: { $0.state.withLock { $0.planner.nextListingAt } <= beganAt })
            else { continue }
            queue(of: access).list(now: beganAt) { [log] in
                let followed = group.flatMap { model in model.state.withLock { $0.planner.followedIDs } }
                do throws(LaunchError) {
                    let listing = try launcher.list(following: followed)
                    for model in group { model.take(listing, from: launcher, at: access, beganAt: beganAt) }
                } catch {
                    log.warnThrottled(
                        "list \(access)", "the scheduler does not answer, so jobs stay as they are: \(error.message)")
                    for model in group {
                        model.update {
                            $0.onListingFailed(error.message, beganAt: beganAt, now: JobClock.now)
                            return []
                        }
                    }
                }
            }
        }
    }

    // MARK: The node's log

    private mutating func report(_ event: Planner.Event, _ job: Job, of model: JobModel, reason: String) {
        let reportedLog = model.state.withLock { state in
            state.events[event, default: 0] += 1
            return state.logs[job.name]?.text(ofJobNamed: job.name)
        }
        let line = "job \(event.rawValue): \(reason); model=\(model.id) job=\(job.id ?? job.name)"
        guard event == .failed else { return log.info(line) }
        // The log of a server that has had requests may quote them.
        guard job.id != nil, !job.hasAttached else { return log.warning(line) }
        let log = log
        @Sendable func explain(with jobLog: String) {
            log.warning("\(line) log=\(Self.quote(jobLog))")
            guard let errorLine = ErrorLine.find(in: jobLog) else { return }
            model.state.withLock {
                $0.planner.onErrorLine(errorLine, of: job.name, now: JobClock.now)
                $0.hasChanged = true
            }
        }
        if let reportedLog { return explain(with: reportedLog) }
        guard job.sharedJob == nil else { return log.warning(line) }
        let (access, launcher) = model.scheduler(of: job)
        let command = SchedulerQueue.Command(key: "log \(job.name)") {
            explain(with: (try? launcher?.log(ofJobNamed: job.name)) ?? "")
        }
        queue(of: access).add(command)
    }

    private static func quote(_ jobLog: String) -> String {
        let lines = jobLog.split(whereSeparator: \.isNewline).suffix(quotedLines)
        return jsonQuoted(lines.map { $0.suffix(quotedLineCharacters) }.joined(separator: "\n"))
    }

    /// Logs each problem once, when it begins.
    private mutating func logProblems(of model: JobModel, now: Double) {
        let problems = model.state.withLock { $0.problems(now: now) }
        let logged = loggedProblems[model.id] ?? []
        for problem in problems where !logged.contains(where: { $0.kind == problem.kind && $0.job == problem.job }) {
            log.warning("jobs need attention: \(problem.text); \(problem.advice); model=\(model.id)")
        }
        loggedProblems[model.id] = problems.isEmpty ? nil : problems
    }
}
