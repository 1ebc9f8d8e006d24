import Base
import CLinux
import Configuration
import Gossip
import Host
import NodeCore
import Planning
import Routing
import Transport
import Trust

/// The planner's time: seconds since 1970, which do not jump while the node runs.
enum JobClock {
    private static let origin = Double(mesh_realtime_ns()) * 1e-9 - Double(mesh_monotonic_ns()) * 1e-9

    static var now: Double { origin + Double(mesh_monotonic_ns()) * 1e-9 }

    /// The same moment in monotonic nanoseconds.
    static func monotonic(_ moment: Double) -> UInt64 { nanoseconds(min(moment - origin, 1e10)) }
}

/// One model's jobs: their planner, their tokens and their attached servers. Any thread may report an event. What follows from it is left for
/// `JobDriver`, which stores it before it acts.
final class JobModel: Sendable {
    struct State {
        var planner: Planner
        var access: SchedulerAccess
        /// Nil if no scheduler can be asked. Every job on record then counts as ended.
        var launcher: (any Launcher)?
        /// The digest of the recipe at the model's endpoint, if it has one.
        var endpointRecipe: String?
        var attachments: [String: Attachment]
        /// Nil once the model has been removed from the configuration.
        var entry: JobModelEntry?
        /// Whether this is the node of its site that submits the model's jobs.
        var isOwner = false
        var servers: [String: AttachedServer] = [:]
        /// The same servers as members of pools that a reload has replaced, while those have requests.
        var superseded: [String: [AttachedServer]] = [:]
        var supersededAt = 0.0
        /// Servers that are no longer attached, and still have requests.
        var leaving: [AttachedServer] = []
        /// The end of each job's log, as the job has reported it.
        var logs: [String: String] = [:]
        var directives: [Planner.Directive] = []
        /// Whether something has changed that must be stored at once.
        var hasChanged = false
        var events: [Planner.Event: Int] = [:]

        func job(_ name: String) -> Job? { planner.memory.jobs.first { $0.name == name } }

        /// A job's server in the current pool, and in earlier ones.
        func members(_ name: String) -> [AttachedServer] { [servers[name]].compactMap(\.self) + (superseded[name] ?? []) }

        /// Whether a job's server has requests, or may still be given one.
        func isBusy(_ name: String) -> Bool { members(name).contains(where: \.isBusy) }

        /// Whether a job still reports, and runs requests. It keeps those whatever is on record.
        func isFinishingRequests(_ name: String) -> Bool {
            members(name).contains { $0.hasRequests && !$0.connections.isSilent }
        }
    }

    let id: String
    let state: Locked<State>
    private let host: any ServerHost
    private let log: Logger
    private let wake: @Sendable () -> Void

    /// A token for a server that is attached by hand must be used within this time.
    static let manualTokenSeconds = 3600.0
    static let maxManualServers = 256
    /// A new server may answer for this long without having the model.
    private static let wrongModelSeconds = 20.0
    /// A server that dies this close to its job's walltime has died of that.
    private static let endingSeconds = 10.0
    /// A replaced pool keeps its servers at least this long, for requests that have chosen it already.
    private static let handoverSeconds = 2.0

    /// - Parameter wake: makes the driver look at the model now.
    init(id: String, _ record: JobRecord, host: any ServerHost, log: Logger, wake: @escaping @Sendable () -> Void) {
        (self.id, self.host, self.log, self.wake) = (id, host, log, wake)
        var attachments = record.attachments
        for name in attachments.keys where attachments[name]?.keyDigest != nil {
            attachments[name]?.manual?.seenAt = JobClock.now
        }
        let planner = Planner(Planner.Settings(), record.memory, now: JobClock.now)
        let launcher = record.access.launcher(client: host.endpointClient)
        state = Locked(State(planner: planner, access: record.access, launcher: launcher, attachments: attachments))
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
            if case let access = SchedulerAccess(entry.backend, entry.start), access != state.access {
                (state.access, state.launcher) = (access, access.launcher(client: host.endpointClient))
            }
            state.planner.onSettings(Planner.Settings(entry, endpointRecipe: state.endpointRecipe))
        }
        entry?.pool.setSupplier(self, consent: entry?.start ?? Starter.Settings())
        entry?.model.poolDidChange()
        wake()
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
        Self.applyToPool(&state)
    }

    /// - Parameter launcher: the one that made the listing. Models at one scheduler share it from then on, and with it what it has learnt.
    func take(_ listing: JobListing, from launcher: any Launcher, at access: SchedulerAccess, beganAt: Double) {
        state.withLock { state in
            guard access == state.access else { return }
            state.launcher = launcher
            if let digest = listing.recipeDigest(id), digest != state.endpointRecipe, let entry = state.entry {
                state.endpointRecipe = digest
                state.planner.onSettings(Planner.Settings(entry, endpointRecipe: digest))
            }
            state.directives += state.planner.onListing(listing.reports, beganAt: beganAt, now: JobClock.now)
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
            state.isOwner = isOwner
            situation.load = state.entry?.pool.takeLoad() ?? RequestLoad()
            for name in state.servers.keys {
                if state.isBusy(name) { situation.busy.insert(name) }
                guard state.members(name).contains(where: \.isAnswering) else { continue }
                situation.answering.insert(name)
                if state.attachments[name]?.manual?.isReleased == false { situation.otherServers += 1 }
            }
            Self.failServersWithoutModel(&state, now: now)
            if state.launcher == nil { state.directives += state.planner.onListing([], beganAt: now, now: now) }
            state.directives += state.planner.onTick(situation, now: now)
            Self.expire(&state, now: now)
            Self.applyToPool(&state)
            return state.entry?.model
        }
        model?.poolDidChange()
        model?.runMaintenance()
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
                if attachment.run != state.job(name)?.run?.id { detach(name, &state) }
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
        for name in state.logs.keys where state.job(name) == nil && state.attachments[name] == nil { state.logs[name] = nil }
    }

    private static func detach(_ name: String, _ state: inout State) {
        state.leaving += state.members(name).filter { !$0.detach() }
        state.servers[name] = nil
        state.superseded[name] = nil
    }

    private static func applyToPool(_ state: inout State) {
        for name in state.servers.keys {
            let job = state.job(name)
            let isWanted = job?.acceptsRequests ?? (state.attachments[name]?.manual?.isReleased == false)
            let end = job?.run.flatMap { run in
                run.endsAt.map { ServerPool.End(at: JobClock.monotonic($0), walltimeSeconds: $0 - run.startedAt) }
            }
            let isEnding = job?.run.map { $0.isEnding || $0.endsAt ?? .infinity < JobClock.now + endingSeconds } ?? false
            for server in state.members(name) {
                server.pool.set(server.server, isOpen: isWanted && !server.connections.isSilent, end: end)
                if isEnding { server.server.expectsEnd = true }
            }
        }
    }

    // MARK: Tokens

    /// Makes the token of a job, or of a server that an operator attaches by hand.
    func issueToken(for name: String, manual: Attachment.Manual? = nil) -> String {
        let token = Random.token()
        state.withLock {
            ($0.attachments[name], $0.hasChanged) = (Attachment(tokenDigest: Attachment.digest(token), manual: manual), true)
        }
        if manual != nil { wake() }
        return token
    }

    func name(ofToken digest: String) -> String? {
        state.withLock { $0.attachments.first { $0.value.tokenDigest == digest }?.key }
    }

    enum Refusal {
        case unknown, notRunning, otherKey
        /// It depends on a listing that has not arrived yet.
        case undecided
    }

    /// Decides whether the holder of a job's token and of a key is that job. The first key that comes while the scheduler reports the job running
    /// is the only one for that run.
    func admit(_ name: String, keyDigest: String) -> Refusal? {
        let now = JobClock.now
        let (refusal, hasNews): (Refusal?, Bool) = state.withLock { state in
            guard var attachment = state.attachments[name] else { return (.unknown, false) }
            let run = state.job(name)?.run
            let isCurrent = attachment.manual != nil || run != nil && attachment.run == run?.id
            if attachment.keyDigest == keyDigest, isCurrent || state.isFinishingRequests(name) { return (nil, false) }
            if attachment.manual == nil {
                guard state.planner.hasListing(since: now - 3) else {
                    state.planner.requireListing(since: now - 1)
                    return (.undecided, true)
                }
                guard run?.isEnding == false else { return (.notRunning, false) }
            }
            // A key of an earlier run is that of a process which should have ended with it.
            guard !isCurrent || attachment.keyDigest == nil, attachment.keyDigest != keyDigest else {
                return (.otherKey, false)
            }
            Self.detach(name, &state)
            (attachment.keyDigest, attachment.run) = (keyDigest, run?.id)
            (state.attachments[name], state.hasChanged) = (attachment, true)
            return (nil, true)
        }
        if hasNews { wake() }
        return refusal
    }

    // MARK: Reports of jobs

    func connections(of name: String) -> AttachedConnections? { state.withLock { $0.servers[name]?.connections } }

    /// - Returns: why the job is to stop; nil if it is to go on.
    func take(_ report: AttachmentReport, from name: String) -> String? {
        let now = JobClock.now
        defer { if report.state == .ending || report.state == .exited { wake() } }
        return state.withLock { state in
            if let text = report.log { state.logs[name] = text }
            state.attachments[name]?.manual?.seenAt = now
            state.attachments[name]?.manual?.host = printable(report.host.utf8)
            state.servers[name]?.connections.didReport()
            switch report.state {
            case .loading: break
            case .listening:
                guard state.servers[name] == nil, let entry = state.entry else { break }
                state.servers[name] = AttachedServer(name: name, key: report.serverKey, of: entry, host: host, log: log)
            case .ending:
                for server in state.members(name) { server.server.expectsEnd = true }
                state.planner.onWarning(name, now: now)
            case .exited:
                for server in state.members(name) { server.server.didExit() }
                let how = printable((report.exit ?? "").utf8, limit: 200)
                state.directives += state.planner.onServerFault(name, cause: "ended (\(how))", now: now)
            }
            if report.state == .ending || report.state == .exited || state.entry == nil {
                state.attachments[name]?.manual?.isReleased = true
            }
            Self.applyToPool(&state)
            return Self.reasonToStop(name, &state)
        }
    }

    private static func reasonToStop(_ name: String, _ state: inout State) -> String? {
        guard !state.isBusy(name) else { return nil }
        if state.attachments[name]?.manual?.isReleased == true {
            (state.attachments[name], state.hasChanged) = (nil, true)
            detach(name, &state)
            return "it is released"
        }
        guard let job = state.job(name) else { return nil }
        // The planner releases nothing while the scheduler is silent.
        if state.entry == nil, state.planner.schedulerError != nil { return "its model was removed" }
        return job.release?.reason ?? (job.run?.isEnding == true ? "the scheduler ends the job" : nil)
    }
}

extension JobModel: ServerSupplier {
    var offer: StartOffer? {
        state.withLock { state in
            guard state.isOwner, state.access.scheduler != .none, let entry = state.entry else { return nil }
            let seconds = state.planner.startSeconds
            var offer = StartOffer(
                sites: entry.start.sites,
                seconds: min(seconds ?? StartOffer.defaultSeconds, StartOffer.secondsRange.upperBound).rounded(),
                isGuess: seconds == nil, isKept: state.planner.isKept)
            if !offer.sites.isEmpty { offer.groups = entry.start.groups }
            return offer
        }
    }

    var report: ServerReport? {
        state.withLock { $0.isOwner && $0.entry?.lends == true ? $0.planner.report(now: JobClock.now) : nil }
    }

    var vacancy: Observation {
        let status = state.withLock { $0.planner.status(now: JobClock.now) }
        let modelState: ModelState =
            switch status.state {
            case .stopped: .stopped
            case .queued: .queued
            case .starting: .starting
            case .failed: .failed
            case .offline: .offline
            }
        // Every change is gossiped.
        let eta = status.etaSeconds.map { $0 > 300 ? ($0 / 60).rounded(.up) * 60 : $0.rounded(.up) }
        return Observation(state: modelState, etaSeconds: eta, reason: status.reason)
    }

    func requestStart(by requester: Requester) -> Planner.StartAnswer {
        defer { wake() }
        return state.withLock { $0.planner.onRequest(by: requester, now: JobClock.now) }
    }

    func pin(_ isPinned: Bool) {
        state.withLock {
            $0.planner.onPin(isPinned)
            $0.hasChanged = true
        }
        wake()
    }
}

extension JobModelEntry {
    /// Whether the site starts the model's jobs for other sites too, and so follows the federation's plan.
    var lends: Bool { backend.scheduler != .none && !start.sites.isEmpty }
}

extension Planner.Settings {
    fileprivate init(_ entry: JobModelEntry, endpointRecipe: String?) {
        self.init()
        let (backend, start) = (entry.backend, entry.start)
        (servers, isKept, expectedSeconds) = (entry.servers, start.isKept, start.expectedSeconds)
        (idleSeconds, nodeHoursPerDay) = (start.idleSeconds ?? idleSeconds, start.nodeHoursPerDay)
        silenceSeconds = min(silenceSeconds, backend.orphanSeconds)
        if backend.scheduler == .none { servers.max = 0 }
        let address = [backend.nodeAddress?.description ?? "", backend.proxy ?? ""]
        let setup = backend.endpoint == nil ? backend.recipe.setup : endpointRecipe
        let parts = [[setup ?? ""], backend.recipe.command, backend.recipe.options, address]
        recipe = Attachment.digest(parts.map { $0.map(shellQuoted).joined() }.joined(separator: " "))
    }
}
