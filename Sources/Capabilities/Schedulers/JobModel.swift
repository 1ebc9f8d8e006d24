import Base
import Configuration
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Scaling
import Transport
import Trust

/// One model's jobs: their planner, their tokens and their attached servers. Any thread may report an event. What follows from it is left for
/// `JobDriver`, which stores it before it acts.
///
/// A shared job has one too. It has no servers itself: those are its models'.
final class JobModel: Sendable {
    struct State {
        var planner: Planner
        var access: SchedulerAccess
        /// The schedulers of the jobs that were submitted before `access` changed, by the name of the job.
        var formerAccess: [String: SchedulerAccess]
        /// Nil if no scheduler can be asked, which counts as an empty listing.
        var launcher: (any Launcher)?
        /// The recipe at the model's endpoint, if it has one.
        var endpointRecipe: RecipeSummary?
        /// What the latest listing has found wrong with that recipe.
        var recipeFault: String?
        /// A listing that began before this time may have read an outdated recipe.
        var recipeNeededSince = -Double.infinity
        var attachments: [String: Attachment]
        /// Nil once the model has been removed from the configuration.
        var entry: JobModelEntry?
        /// Nil unless these are shared jobs.
        var sharing: Sharing?
        /// Whether this is the node of its site that submits the model's jobs. It offers that until it knows better.
        var isOwner = true
        var replicas = JobReplicaState()
        /// When each job last reported.
        var reportedAt: [String: Double] = [:]
        /// For each key that is not yet bound to a run: the earliest beginning of a listing that decides about it.
        var newKeys: [NewKey: Double] = [:]
        var servers: [String: AttachedServer] = [:]
        /// The same servers as members of pools that a reload has replaced, while those have requests.
        var superseded: [String: [AttachedServer]] = [:]
        var supersededAt = 0.0
        /// Servers that are no longer attached, and still have requests.
        var leaving: [AttachedServer] = []
        /// By job, from its reports.
        var logs: [String: JobLog] = [:]
        var directives: [Planner.Directive] = []
        /// Whether something has changed that must be stored at once.
        var hasChanged = false
        var events: [Planner.Event: Int] = [:]

        func job(_ name: String) -> Job? { planner.memory.jobs.first { $0.name == name } }

        /// A job's server in the current pool, and in earlier ones.
        func members(_ name: String) -> [AttachedServer] { [servers[name]].compactMap(\.self) + (superseded[name] ?? []) }

        /// Whether a job's server has requests, or may still be given one.
        func isBusy(_ name: String) -> Bool {
            sharing?.placement.demand.held[name] != nil || isBusyHere(name) || replicas.busyElsewhere.contains(name)
        }

        func isBusyHere(_ name: String) -> Bool { members(name).contains(where: \.isBusy) }

        /// How its jobs are submitted; nil once it has been removed from the configuration.
        var backend: JobBackend? { entry?.backend ?? sharing?.settings?.backend }

        var recipeExpectation: RecipeExpectation? {
            if let entry { return .own(upstreamModel: entry.model.upstreamModel) }
            guard let sharing, sharing.settings != nil else { return nil }
            let names = sharing.tenants.map { ($0.model.id, $0.model.upstreamModel) }
            return .shared(upstreamModels: Dictionary(names) { first, _ in first })
        }

        mutating func applySettings() {
            if let entry { planner.onSettings(Planner.Settings(entry, endpointRecipe: endpointRecipe)) }
            if let sharing, let settings = sharing.settings {
                planner.onSettings(Planner.Settings(settings, tenants: sharing.tenants, endpointRecipe: endpointRecipe))
            }
        }

        /// Whether a job still reports, and runs requests. It keeps those whatever is on record.
        func isFinishingRequests(_ name: String) -> Bool {
            members(name).contains { $0.hasRequests && !$0.connections.isSilent }
        }
    }

    struct NewKey: Hashable {
        let job: String
        let digest: String
    }

    let id: String
    let state: Locked<State>
    let host: any ServerHost
    let log: Logger
    let wake: @Sendable () -> Void

    /// A token for a server that is attached by hand must be used within this time.
    static let manualTokenSeconds = 3600.0
    static let maxManualServers = 256
    /// A new server may answer for this long without having the model.
    private static let wrongModelSeconds = 20.0
    /// A faulty recipe is read again after this time, so that its finding ends soon after its correction.
    private static let faultyRecipeSeconds = 15.0
    /// A server that dies this close to its job's walltime has died of that.
    private static let endingSeconds = 10.0
    /// A replaced pool keeps its servers at least this long, for requests that have chosen it already.
    private static let handoverSeconds = 2.0
    /// A key that has not come again is forgotten after this time.
    private static let newKeySeconds = 120.0

    /// - Parameter wake: makes the driver look at the model now.
    init(id: String, _ record: JobRecord, host: any ServerHost, log: Logger, wake: @escaping @Sendable () -> Void) {
        (self.id, self.host, self.log, self.wake) = (id, host, log, wake)
        var attachments = record.attachments
        for name in attachments.keys where attachments[name]?.keyDigest != nil {
            attachments[name]?.manual?.seenAt = JobClock.now
        }
        let planner = Planner(Planner.Settings(), record.memory, now: JobClock.now)
        let launcher = record.access.launcher(client: host.endpointClient)
        var initial = State(
            planner: planner, access: record.access, formerAccess: record.formerAccess, launcher: launcher,
            attachments: attachments)
        if Self.sharedJob(named: id) != nil { initial.sharing = Sharing() }
        initial.replicas.version = record.replicaVersion
        initial.replicas.othersHours = record.othersHours ?? [:]
        state = Locked(initial)
    }

    /// Applies an event to the planner.
    func update(_ event: (inout Planner) -> [Planner.Directive]) {
        state.withLock { $0.directives += event(&$0.planner) }
        wake()
    }

    /// - Parameter entry: nil if the configuration no longer has the model.
    func configure(_ entry: JobModelEntry?) {
        state.withLock { state in
            if let entry, entry.pool !== state.entry?.pool { moveServers(to: entry, &state) }
            state.entry = entry
            guard let entry else { return }
            use(SchedulerAccess(entry.backend, environment: entry.start.commandEnvironment), &state)
            state.applySettings()
        }
        entry?.pool.setSupplier(self, consent: entry?.start ?? StartSettings())
        entry?.model.setLifecycle(self)
        entry?.model.poolDidChange()
        wake()
    }

    func use(_ access: SchedulerAccess, _ state: inout State) {
        // The new configuration may expect something else of the recipe.
        if access.endpoint != nil {
            state.recipeNeededSince = JobClock.now
            state.planner.requireListing(since: state.recipeNeededSince)
        }
        guard access != state.access else { return }
        for job in state.planner.memory.jobs where !job.hasEnded && !job.isAtFormerScheduler {
            state.formerAccess[job.name] = state.access
        }
        state.access = access
        state.recipeFault = nil
        state.launcher = access.launcher(client: host.endpointClient)
        state.planner.onSchedulerChange(now: JobClock.now)
        state.hasChanged = true
    }

    /// Ends a job, or lets go of a server that was attached by hand.
    func cancel(_ name: String, reason: String) {
        state.withLock {
            $0.attachments[name]?.manual?.isReleased = true
            $0.hasChanged = true
        }
        update { $0.onCancel(name, reason: reason, now: JobClock.now) }
    }

    /// Where a job's commands run.
    func scheduler(of job: Job) -> (access: SchedulerAccess, launcher: (any Launcher)?) {
        state.withLock { state in
            guard job.isAtFormerScheduler, let former = state.formerAccess[job.name] else {
                return (state.access, state.launcher)
            }
            return (former, former.launcher(client: host.endpointClient))
        }
    }

    /// What is stored.
    var record: JobRecord {
        let offset = JobClock.calendarOffsetSeconds
        return state.withLock { state in
            var record = JobRecord(access: state.access, memory: state.planner.memory.shifted(by: offset))
            record.attachments = state.attachments
            for name in record.attachments.keys { record.attachments[name]?.manual?.seenAt += offset }
            record.formerAccess = state.formerAccess
            record.replicaVersion = state.replicas.version
            record.othersHours = state.replicas.othersHours.isEmpty ? nil : state.replicas.othersHours
            return record
        }
    }

    /// Makes the attached servers members of a new pool.
    private func moveServers(to entry: JobModelEntry, _ state: inout State) {
        // The pool may have inherited a server that has been detached since.
        for member in entry.pool.members where state.servers[member.name]?.server !== member.server {
            entry.pool.remove(member.server)
        }
        for (name, old) in state.servers {
            state.superseded[name, default: []].append(old)
            state.servers[name] = AttachedServer(
                name: name, server: old.server, connections: old.connections, of: entry, host: host)
        }
        state.supersededAt = JobClock.now
        for name in state.servers.keys { Self.applyToPool(name, state) }
    }

    /// - Parameter launcher: the one that made the listing. Models at one scheduler share it from then on, and with it what it has learnt.
    func take(_ listing: JobListing, from launcher: any Launcher, at access: SchedulerAccess, beganAt: Double) {
        state.withLock { state in
            guard access == state.access else { return }
            state.launcher = launcher
            if let recipe = listing.recipe(recipeName), recipe != state.endpointRecipe {
                state.endpointRecipe = recipe
                state.applySettings()
            }
            state.recipeFault = state.recipeExpectation.flatMap {
                listing.recipeFault(recipeName, $0, state.backend?.recipeCopies)
            }
            state.directives += state.planner.onListing(listing.reports, beganAt: beganAt, now: JobClock.now)
            // The planner remembers only the earliest need, which this listing has met.
            if beganAt < state.recipeNeededSince { state.planner.requireListing(since: state.recipeNeededSince) }
            if state.recipeFault != nil { state.planner.requireListing(since: JobClock.now + Self.faultyRecipeSeconds) }
        }
        wake()
    }

    /// Ends the health checks. Jobs cannot reach a node that is stopping, so their servers would look dead, and lose their requests.
    func stopWatchingServers() {
        state.withLock { state in
            for server in state.servers.keys.flatMap(state.members) + state.leaving { server.stopWatching() }
        }
    }

    // MARK: Ticks

    /// Lets the planner look at the model, and applies its decisions to the pool.
    ///
    /// - Parameter situation: what is known from outside the model.
    func tick(_ situation: Planner.Situation, isOwner: Bool, now: Double) {
        let model: LocalModel? = state.withLock { state in
            var situation = situation
            state.isOwner = state.replicas.isFollower ? !state.replicas.hasOtherOwner : isOwner
            situation.load = state.takeSiteLoad()
            situation.busy = state.replicas.busyElsewhere
            state.reportedAt = state.reportedAt.filter { now - $0.value < Thresholds.reportTimeoutSeconds }
            situation.reporting = Set(state.reportedAt.keys)
            for name in state.servers.keys {
                if state.isBusy(name) { situation.busy.insert(name) }
                guard state.members(name).contains(where: \.isAnswering) else { continue }
                situation.answering.insert(name)
                if state.attachments[name]?.manual?.isReleased == false { situation.otherServers += 1 }
            }
            if let demand = state.sharing?.placement.demand { situation.share(demand, ready: Set(state.inventories.keys)) }
            if state.replicas.isFollower { state.directives = [] } else { Self.plan(situation, &state, now: now) }
            Self.expire(&state, now: now)
            for name in state.servers.keys { Self.applyToPool(name, state) }
            return state.entry?.model
        }
        model?.poolDidChange()
        model?.runMaintenance()
    }

    private static func plan(_ situation: Planner.Situation, _ state: inout State, now: Double) {
        failServersWithoutModel(&state, now: now)
        if state.launcher == nil, state.access.sharedJob == nil {
            state.directives += state.planner.onListing([], beganAt: now, now: now)
        }
        state.directives += state.planner.onTick(situation, now: now)
    }

    /// A server that was started under another name would otherwise hold its nodes until it times out.
    private static func failServersWithoutModel(_ state: inout State, now: Double) {
        for (name, server) in state.servers {
            let lacksModel = server.member?.state == .stopped && state.job(name)?.run?.readyAt == nil
            let since = lacksModel ? server.lacksModelSince ?? now : nil
            state.servers[name]?.lacksModelSince = since
            guard let since, now - since >= wrongModelSeconds, let wanted = state.entry?.model.upstreamModel else {
                continue
            }
            let cause = "ran a server without \(wanted): correct its command, or set backend.upstreamModel"
            state.directives += state.planner.onServerFault(name, cause: cause, now: now)
        }
    }

    /// Drops the tokens and servers of jobs that no longer run.
    private static func expire(_ state: inout State, now: Double) {
        for (name, attachment) in state.attachments {
            let isOver: Bool
            if let manual = attachment.manual {
                let limit = attachment.keyDigest == nil ? manualTokenSeconds : state.entry?.backend.orphanSeconds ?? 0
                isOver = now - manual.seenAt > limit || manual.isReleased && attachment.keyDigest == nil
            } else {
                isOver = state.job(name)?.hasEnded ?? true
                if isOver, state.isFinishingRequests(name) { continue }
                if attachment.run != state.job(name)?.run?.mark { detach(name, &state) }
            }
            guard isOver else { continue }
            (state.attachments[name], state.hasChanged) = (nil, true)
            detach(name, &state)
        }
        state.leaving.removeAll { $0.detach() }
        for (name, servers) in state.superseded where now > state.supersededAt + handoverSeconds {
            // Requests that were queued at the old pool are served there.
            let needed = servers.filter { $0.pool.gate.isBusy || !$0.leavePool() }
            state.superseded[name] = needed.isEmpty ? nil : needed
        }
        for name in state.logs.keys where state.job(name) == nil && state.attachments[name] == nil {
            state.logs[name] = nil
        }
        for name in state.formerAccess.keys where state.job(name).map({ $0.hasEnded || !$0.isAtFormerScheduler }) ?? true {
            state.formerAccess[name] = nil
        }
        state.newKeys = state.newKeys.filter { now - $0.value < newKeySeconds }
    }

    static func detach(_ name: String, _ state: inout State) {
        state.leaving += state.members(name).filter { !$0.detach() }
        state.servers[name] = nil
        state.superseded[name] = nil
    }

    static func applyToPool(_ name: String, _ state: State) {
        let job = state.job(name)
        let isWanted = job?.acceptsRequests ?? (state.attachments[name]?.manual?.isReleased == false)
        let end = job?.run.flatMap { run in
            run.endsAt.map {
                ServerPool.End(at: JobClock.monotonicNanoseconds(at: $0), walltimeSeconds: $0 - run.startedAt)
            }
        }
        let isEnding = job?.run.map { $0.isEnding || $0.endsAt ?? .infinity < JobClock.now + endingSeconds } ?? false
        for server in state.members(name) {
            server.pool.set(server.server, isOpen: isWanted && !server.connections.isSilent, end: end)
            if isEnding { server.server.expectsEnd = true }
        }
    }
}

extension JobModelEntry {
    /// Whether the site starts the model's jobs for other sites too, and so follows the federation's plan.
    var lends: Bool { backend.scheduler != .none && !start.sites.isEmpty }
}
