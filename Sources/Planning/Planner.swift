/// Decides which jobs one model has: when to submit one, and when to drain and cancel one.
///
/// It does no I/O. Its owner passes in the time, in seconds since 1970, saves `memory`, and then carries out the directives. So every job is
/// on record before the scheduler hears of it. Jobs are submitted and cancelled only while the scheduler answers.
package struct Planner: Sendable {
    package struct Settings: Sendable, Equatable {
        package var servers = ServerCount()
        /// Whether the model has at least one server, unless the operator has unpinned it.
        package var isKept = false
        /// The last server is released after this time without a request.
        package var idleSeconds = 7200.0
        /// The time from a job's start to its first answer, until that was measured.
        package var expectedSeconds: Double?
        /// The node-hours that jobs for guests may take on one day (UTC).
        package var nodeHoursPerDay: Double?
        /// A job whose server no longer answers is given up after this time.
        package var silenceSeconds = 120.0
        /// A digest of what a job is submitted with. Jobs with another are replaced.
        package var recipe = ""

        package init() {}
    }

    /// What must survive a restart of the node.
    package struct Memory: Codable, Sendable, Equatable {
        /// The beginning of the names of this model's jobs, and of no others.
        package let prefix: String
        /// Oldest first, including the latest that have ended.
        package internal(set) var jobs: [Job] = []
        /// The operator's override of `isKept`.
        package var isPinned: Bool?
        var serial = 0
        /// The number of servers that requests call for.
        var demanded = 0
        /// When the model was last used: by anyone, by this site's users, and by guests.
        var usedAt = 0.0
        var ownUseAt = 0.0
        var guestUseAt = 0.0
        /// When it was last used by someone who may use no other site's.
        var boundUseAt: Double?
        var promise: Promise?
        /// The latest measurements of the time in the queue, and from there to the first answer.
        var queueSeconds: [Double] = []
        var loadSeconds: [Double] = []
        /// A day, counted from 1970, and the node-hours that jobs for guests took on it.
        var day = 0
        package internal(set) var guestNodeHours = 0.0
        /// Jobs that failed in a row, the last one's reason, and the end of the pause after it.
        var failures = 0
        var failure: String?
        package internal(set) var pausedUntil = 0.0

        package init(prefix: String) { self.prefix = prefix }
    }

    /// What the node knows of the model at one moment.
    package struct Situation: Sendable {
        package var load = RequestLoad()
        /// The names of the jobs whose servers answer.
        package var answering: Set<String> = []
        /// The names of the jobs whose servers have requests, or may still be given one.
        package var busy: Set<String> = []
        /// Servers that answer and belong to no job.
        package var otherServers = 0
        /// Why this node may submit nothing now.
        package var hindrance: String?
        /// Why this node is to keep no job at all.
        package var withdrawal: String?
        /// How far the schedule's time zone is ahead of UTC.
        package var utcOffsetSeconds = 0.0
        /// Nil unless the site starts the model for other sites too.
        package var federation: FederationState?

        package init() {}
    }

    package enum Directive: Sendable, Equatable {
        case submit(Job)
        case cancel(id: String)
        /// Something has happened to a job that operators should know.
        case report(Event, Job, reason: String)
    }

    package enum Event: String, CaseIterable, Sendable {
        case submitted, started, ready, requeued, released, ended, failed
    }

    package var settings: Settings
    package internal(set) var memory: Memory
    /// Why the latest listing failed.
    package internal(set) var schedulerError: String?
    var situation = Situation()
    var meter = DemandMeter()
    var lending = Lending()
    /// Why `memory.demanded` last rose, and why it last fell unless it has risen since.
    var riseReason = "it is in use"
    var fallReason: String?
    /// When the latest listing, successful or not, began and ended.
    var listing = (beganAt: -Double.infinity, endedAt: -Double.infinity)
    /// The planner needs a listing that began at this time or later.
    var listingNeededAt: Double
    /// The last server is not released before this time, so that the requests that have waited for it can arrive.
    var freshUntil: Double
    let createdAt: Double
    private var tickedAt: Double

    /// The time that a new server gets for its first request.
    static let graceSeconds = 30.0
    /// A longer time between two ticks means that the node stood still.
    private static let maxTickSeconds = 5.0

    package init(_ settings: Settings, _ memory: Memory, now: Double) {
        (self.settings, self.memory) = (settings, memory)
        (createdAt, tickedAt, listingNeededAt, freshUntil) = (now, now, now, now + Self.graceSeconds)
        for index in memory.jobs.indices {
            self.memory.jobs[index].run?.isAnswering = false
            self.memory.jobs[index].run?.silentSeconds = 0
            // The command that was submitting it may have outlived the node.
            if memory.jobs[index].phase == .submitting { self.memory.jobs[index].visibleAt = now + Self.settlingSeconds }
        }
    }

    /// Looks at the model. Call this about once a second, and after every other event.
    package mutating func onTick(_ situation: Situation, now: Double) -> [Directive] {
        let seconds = min(max(now - tickedAt, 0), Self.maxTickSeconds)
        (self.situation, tickedAt) = (situation, now)
        countNodeHours(now: now)
        var directives = observeServers(seconds: seconds, now: now)
        followFederation(seconds: seconds, now: now)
        scale(seconds: seconds, now: now)
        guard schedulerError == nil, listing.endedAt >= createdAt else { return directives }
        directives += releaseUnwanted(now: now)
        directives += cancelReleased(now: now)
        return directives + submitMissing(now: now)
    }

    package enum StartAnswer: Sendable, Equatable {
        /// - Parameter seconds: the expected time to the first answer.
        case starting(seconds: Double?)
        case refused(String)
    }

    /// A request has found no server.
    package mutating func onRequest(by requester: Requester, now: Double) -> StartAnswer {
        if !memory.jobs.contains(where: \.isLive), let refusal = refusal(of: requester, now: now) {
            return .refused(refusal)
        }
        var arrivals = Arrivals()
        arrivals.add(requester)
        noteUse(arrivals, now: now)
        if memory.demanded == 0 { setDemand(1, "it was requested") }
        lending.isYielding = false
        return .starting(seconds: status(now: now).etaSeconds)
    }

    private func refusal(of requester: Requester, now: Double) -> String? {
        if let reason = situation.withdrawal ?? situation.hindrance { return reason }
        if settings.servers.max == 0 { return "no server is attached" }
        if schedulerError != nil { return Self.schedulerIsDown }
        if now < memory.pausedUntil { return memory.failure }
        guard requester != .own, !hasGuestBudget else { return nil }
        return "the \(settings.nodeHoursPerDay ?? 0) node-hours per day allowed for other sites are spent"
    }

    /// Sets the operator's override of `isKept`. It also ends the pause after a failure.
    package mutating func onPin(_ isPinned: Bool) { (memory.isPinned, memory.pausedUntil) = (isPinned, 0) }

    /// The settings have changed. A new recipe may be the cure for a failure, and is tried at once.
    package mutating func onSettings(_ next: Settings) {
        if next.recipe != settings.recipe { (memory.failures, memory.failure, memory.pausedUntil) = (0, nil, 0) }
        settings = next
    }

    /// The operator wants a job to end. Another takes its place if one is needed.
    package mutating func onCancel(_ name: String, reason: String) -> [Directive] {
        memory.jobs.firstIndex { $0.name == name && $0.isLive }.map { [release($0, reason)] } ?? []
    }

    mutating func release(_ index: Int, _ reason: String) -> Directive {
        memory.jobs[index].release = Job.Release(reason: reason)
        return .report(.released, memory.jobs[index], reason: reason)
    }
}

/// The model's state, as users see it.
extension Planner {
    package struct Status: Sendable, Equatable {
        package enum State: Sendable { case stopped, queued, starting, failed, offline }

        package var state: State
        package var etaSeconds: Double?
        package var reason: String?
    }

    static let schedulerIsDown = "its scheduler does not answer"

    /// The state of the model while no server takes requests.
    package func status(now: Double) -> Status {
        // A job that is still queued cannot attach before the scheduler answers again.
        let jobs = memory.jobs.filter {
            $0.isLive && (schedulerError == nil || $0.run.map { now < $0.endsAt ?? .infinity } == true)
        }
        .map { status(of: $0, now: now) }
        // A job without an estimate may start at any moment, but one that runs is ahead of it.
        if let soonest = jobs.min(by: { rank($0) < rank($1) }) { return soonest }
        if schedulerError != nil { return Status(state: .offline, reason: Self.schedulerIsDown) }
        if now < memory.pausedUntil { return Status(state: .failed, reason: memory.failure) }
        if situation.hindrance == nil, fundedServers(now: now) > situation.otherServers {
            return Status(state: .queued, etaSeconds: startSeconds)
        }
        let reason = situation.withdrawal ?? memory.failure ?? memory.jobs.last?.release.map { "released: \($0.reason)" }
        return Status(state: .stopped, reason: settings.servers.max == 0 ? "no server is attached" : reason)
    }

    private func rank(_ status: Status) -> (Int, Double) { (status.state == .starting ? 0 : 1, status.etaSeconds ?? 0) }

    private func status(of job: Job, now: Double) -> Status {
        switch job.phase {
        case .running(let run) where run.isEnding:
            return Status(state: .queued, etaSeconds: startSeconds, reason: "its job is being ended by the scheduler")
        case .running(let run) where run.readyAt != nil:
            return Status(state: .starting, etaSeconds: 0, reason: run.isAnswering ? nil : "its server does not answer")
        case .running(let run):
            return Status(state: .starting, etaSeconds: loadSeconds.map { max(run.startedAt + $0 - now, 0) })
        case .queued(let since, let startsAt):
            let reason = "its job is queued" + (job.detail.map { ": \($0)" } ?? "")
            let wait = max((startsAt ?? since + (memory.queueSeconds.last ?? 0)) - now, 0)
            // Without the time to load, only a long wait says anything.
            return Status(
                state: .queued, etaSeconds: loadSeconds.map { wait + $0 } ?? (wait > 60 ? wait : nil), reason: reason)
        case .submitting, .ended: return Status(state: .queued, etaSeconds: startSeconds)
        }
    }

    var loadSeconds: Double? { memory.loadSeconds.last ?? settings.expectedSeconds }

    /// The expected time from a submission to the first answer.
    package var startSeconds: Double? { loadSeconds.map { $0 + (memory.queueSeconds.last ?? 0) } }

    package var isKept: Bool { memory.isPinned ?? settings.isKept }
}
