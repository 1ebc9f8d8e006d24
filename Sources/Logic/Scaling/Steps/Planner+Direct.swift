/// How a model is launched that has no scheduler to ask: by a command, or by a first request to its server.
///
/// It has at most one job, which is one start. Polls of its server take the place of listings.
package struct DirectLaunch: Sendable, Equatable {
    /// Whether the launch is a command, which may leave a job in some queue although no server answers.
    package var isCommand = false
    package var canStop = false
    /// What one start for other sites costs, and what such starts may cost on one day (UTC).
    package var nodeHoursPerStart = 1.0
    package var nodeHoursPerDay: Double?

    package init() {}
}

/// What the planner knows of a directly launched model, beyond its job.
struct DirectState: Sendable {
    /// Polls in a row that have found the server stopped.
    var stoppedPolls = 0
    /// Since when the server has answered, if this node has started it.
    var runsSince: Double?
    /// When a start was given up whose job may still be waiting.
    var abandonedAt: Double?
    /// Starts in a row that have timed out. Each doubles the time for the next.
    var timeouts = 0
    /// Whether a server has run since the last stop. If it is gone, its scheduler may have requeued its job.
    var hasRunSinceStop = false
    /// After a stop has failed, no other is tried before this time.
    var stopRetryAt = 0.0
}

extension Planner {
    /// What a server, or whatever stands before it, says of the model.
    package enum ServerState: Sendable {
        case running, stopped
        /// A start has come to an end without a server, and the backend reports that itself.
        case startEnded
        case other
    }

    package enum DirectPhase: Sendable, Equatable {
        /// - Parameter reason: why no server runs, if none does and that is known.
        case settled(reason: String?)
        /// - Parameter seconds: the expected time to the first answer.
        case starting(seconds: Double?)
        case stopping(reason: String, restarts: Bool)
    }

    package func directPhase(now: Double) -> DirectPhase {
        guard let job = currentIndex.map({ memory.jobs[$0] }) else {
            if now < memory.backoff.until || mayStillWait(now: now) {
                return .settled(reason: memory.backoff.failure?.cause)
            }
            let release = memory.jobs.last.flatMap { $0.hasFailed ? nil : $0.release }
            return .settled(reason: release.map { "released: \($0.reason)" })
        }
        if let release = job.release {
            return .stopping(reason: "released: \(release.reason)", restarts: memory.demanded > 0)
        }
        return job.isPending ? .starting(seconds: status(now: now).etaSeconds) : .settled(reason: nil)
    }

    /// For how long the server has answered, if this node has started it.
    package func secondsRunning(now: Double) -> Double? { direct.runsSince.map { now - $0 } }

    /// Whether another start might double a job, because nothing can stop the last one.
    package func mayStillWait(now: Double) -> Bool {
        guard settings.direct?.canStop == false, let abandonedAt = direct.abandonedAt else { return false }
        return now - abandonedAt < Thresholds.abandonedJobSeconds
    }

    private var currentIndex: Int? { memory.jobs.lastIndex { !$0.hasEnded } }

    // MARK: Events

    /// Follows the server's state. It decides nothing, so it may be called at any time, and repeatedly.
    package mutating func onServerState(_ state: ServerState, now: Double) -> [Directive] {
        if state == .running {
            direct.abandonedAt = nil
            direct.timeouts = 0
        }
        guard let index = currentIndex else {
            if state == .running { adoptServer(now: now) }
            return []
        }
        let job = memory.jobs[index]
        guard job.isLive else { return [] }
        if state == .startEnded, job.isPending {
            forget(index, now: now)
            return []
        }
        situation.answering = state == .running ? [job.name] : []
        if state == .running {
            direct.hasRunSinceStop = true
            // A start that seems to have taken this long has ended at an unknown time, while the node was down.
            if job.isPending, now - job.submittedAt < loadTimeout { direct.runsSince = now }
        } else if !job.isPending {
            // Time in which it cannot be used is no idle time.
            memory.usedAt = now
        }
        return observeServers(seconds: 0, now: now)
    }

    /// Call this after each poll of the server.
    package mutating func onPoll(_ state: ServerState, _ known: Situation, now: Double) -> [Directive] {
        direct.stoppedPolls = state == .stopped ? direct.stoppedPolls + 1 : 0
        var directives = onServerState(state, now: now)
        if let index = currentIndex { directives += followServer(index, state, now: now) }

        var situation = known
        situation.answering = state == .running ? Set(memory.jobs.filter(\.isLive).map(\.name)) : []
        if memory.demanded > 0 {
            // A request has asked for it.
            situation.blockedReason = nil
        } else if direct.stoppedPolls < Thresholds.stoppedPolls || mayStillWait(now: now) {
            situation.delayReason = "it is not known to be stopped"
        }
        if currentIndex != nil { situation.delayReason = "its last server has not stopped yet" }
        listing = (now, now)
        return directives + onTick(situation, now: now)
    }

    private mutating func followServer(_ index: Int, _ state: ServerState, now: Double) -> [Directive] {
        let job = memory.jobs[index]
        guard let release = job.release else {
            if !job.isPending, direct.stoppedPolls >= Thresholds.stoppedPolls { forget(index, now: now) }
            return []
        }
        if release.isConfirmed, state != .running {
            memory.jobs[index].phase = .ended(at: now)
            direct.runsSince = nil
            direct.hasRunSinceStop = false
            return [.report(.ended, job, reason: release.reason)]
        }
        guard now - (release.cancelledAt ?? now) > Thresholds.stopTimeoutSeconds else { return [] }
        return onStopFailed("it still runs \(Int(Thresholds.stopTimeoutSeconds)) s later", now: now)
    }

    /// A request has found no server. Concurrent requests share one start, and none begins before a stop has finished.
    package mutating func onDirectRequest(by requester: Requester, now: Double) -> (StartAnswer, [Directive]) {
        if let index = currentIndex, memory.jobs[index].isLive, !memory.jobs[index].isPending { forget(index, now: now) }
        switch directPhase(now: now) {
        case .starting(let seconds): return (.starting(seconds: seconds), [])
        case .stopping(_, restarts: true): return (.starting(seconds: startSeconds), [])
        case .stopping, .settled: break
        }
        if now < memory.backoff.until || mayStillWait(now: now) {
            let cause = memory.backoff.failure?.cause ?? "its job may still be waiting"
            return (.refused("its last start failed: \(cause)"), [])
        }
        if !requester.isOfThisSite, let refusal = chargeStart(now: now) { return (.refused(refusal), []) }
        noteRequest(by: requester, now: now)
        return (.starting(seconds: startSeconds), currentIndex == nil ? [submit(now: now)] : [])
    }

    /// - Returns: why guests cannot pay for a start.
    private mutating func chargeStart(now: Double) -> String? {
        guard let launch = settings.direct, let budget = launch.nodeHoursPerDay else { return nil }
        beginDay(now: now)
        guard memory.guestHours.nodes + launch.nodeHoursPerStart <= budget else {
            return "the \(budget) node-hours \(Self.budgetRefusalEnding)"
        }
        memory.guestHours.nodes += launch.nodeHoursPerStart
        return nil
    }

    /// The launch has waited for its turn until now, which is no part of its time to load.
    package mutating func onLaunchDelayed(_ name: String, now: Double) {
        for index in indices(where: { $0.name == name && $0.isPending }) {
            memory.jobs[index].run?.clock = RunClock(counter: 0, listedAt: now)
        }
    }

    /// The command has failed, or the server has refused the request.
    package mutating func onLaunchFailed(_ name: String, reason: String, now: Double) -> [Directive] {
        indices { $0.name == name && $0.isPending }.map { fail($0, at: .submission, reason, now: now) }
    }

    /// The server stays in use.
    ///
    /// - Parameter reason: nil if a request has come just before the stop.
    package mutating func onStopFailed(_ reason: String?, now: Double) -> [Directive] {
        guard let index = currentIndex, memory.jobs[index].release != nil else { return [] }
        memory.jobs[index].release = nil
        memory.jobs[index].isSurplus = false
        memory.usedAt = now
        setDemand(1, "it is in use")
        guard let reason else { return [] }
        direct.stopRetryAt = now + Thresholds.stopRetrySeconds
        return [.report(.resumed, memory.jobs[index], reason: reason)]
    }

    /// Whether an earlier start's job may still exist, and has to be stopped before the next. Asking resets it.
    package mutating func takeLeftover() -> Bool {
        let mayExist = direct.abandonedAt != nil || direct.hasRunSinceStop
        direct.abandonedAt = nil
        direct.hasRunSinceStop = false
        return mayExist
    }

    // MARK: The job

    /// A launch has no queue that the node could see, so its job runs from now on. It stays until it is idle, also if it is unpinned.
    mutating func beginDirectRun(_ index: Int, now: Double) {
        memory.jobs[index].id = memory.jobs[index].name
        memory.jobs[index].phase = .running(
            Job.Run(number: 1, startedAt: now, hosts: "", clock: RunClock(counter: 0, listedAt: now)))
        memory.jobs.removeSubrange(..<index)
        memory.demanded = 1
        memory.isDemandMet = nil
        memory.usedAt = now
        direct.runsSince = nil
    }

    /// An idle server is released even if this node did not start it.
    private mutating func adoptServer(now: Double) {
        addDirectJob(reason: "it was found running", startedAt: now)
        memory.jobs[0].run?.readyAt = now
        memory.backoff = JobFailures()
        graceUntil = now + Thresholds.firstRequestGraceSeconds
        direct.hasRunSinceStop = true
    }

    private mutating func addDirectJob(reason: String, startedAt: Double) {
        memory.serial += 1
        memory.jobs.append(
            Job(
                name: "\(memory.serial)", submittedAt: startedAt, reason: reason, recipe: settings.recipe,
                visibleAt: startedAt))
        beginDirectRun(memory.jobs.count - 1, now: startedAt)
    }

    /// A start that has failed is not stopped, because its server may still come, and is then used.
    mutating func abandon(_ index: Int, at stage: JobFailures.Failure.Stage, now: Double) {
        memory.jobs[index].phase = .ended(at: now)
        guard stage == .start, settings.direct?.isCommand == true else { return }
        direct.abandonedAt = now
        direct.timeouts = min(direct.timeouts + 1, Thresholds.maxTimeoutDoublings)
    }

    /// The server is gone. Only a request or a pin starts another.
    private mutating func forget(_ index: Int, now: Double) {
        if !memory.jobs[index].isPending { memory.backoff = JobFailures() }
        memory.jobs[index].phase = .ended(at: now)
        direct.runsSince = nil
        setDemand(0, "its server has stopped")
    }

    // MARK: Storing

    /// What must survive a restart of the node, so that no job is submitted twice and a spent budget stays spent.
    package func startRecord(now: Double) -> StartRecord {
        func stored(_ moment: Double?) -> UInt64? { moment.map { UInt64(max(calendarTime($0), 0)) } }
        var record = StartRecord()
        record.startedAt = stored(memory.jobs.first(where: \.isPending)?.submittedAt)
        record.runsSince = stored(direct.runsSince)
        record.abandonedAt = stored(direct.abandonedAt)
        record.day = memory.guestHours.nodes > 0 ? UInt64(memory.day) : 0
        record.spent = memory.guestHours.nodes
        record.pinned = memory.isPinned
        return record
    }

    /// Continues where an earlier planner has left off.
    package mutating func restore(_ record: StartRecord, now: Double) {
        func moment(_ stored: UInt64?) -> Double? { stored.map { min(Double($0) - situation.calendarOffsetSeconds, now) } }
        if let startedAt = moment(record.startedAt) {
            addDirectJob(reason: "it was being started", startedAt: startedAt)
        } else if let runsSince = moment(record.runsSince) {
            adoptServer(now: now)
            direct.runsSince = runsSince
        }
        direct.abandonedAt = moment(record.abandonedAt)
        memory.day = Int(clamping: record.day)
        memory.guestHours.nodes = record.spent
        memory.isPinned = record.pinned
    }
}

/// What is stored of a directly launched model, in `starts.json`. Times are seconds since 1970.
package struct StartRecord: Codable, Sendable, Equatable {
    /// Releases up to 0.2.0 write none, and the same fields.
    package var version: Int? = 1
    /// When the start in progress began.
    package var startedAt: UInt64?
    /// Since when the model has been running, if this node started it.
    package var runsSince: UInt64?
    /// When a start was given up whose job may still be waiting.
    package var abandonedAt: UInt64?
    /// A day, counted from 1970, and the node-hours spent on that day by starts for other sites.
    package var day: UInt64 = 0
    package var spent = 0.0
    /// The operator's override for keeping the model running.
    package var pinned: Bool?

    package init() {}
}
