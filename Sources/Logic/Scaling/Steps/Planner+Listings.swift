/// How the planner follows its jobs in the scheduler's listings.
///
/// A listing may be late, lack jobs, or have one twice. So what a job itself does outweighs it, and a job's absence ends it only together with
/// other evidence.
extension Planner {
    /// The planner wants a listing that began at this time or later. It may be in the future.
    package var nextListingAt: Double {
        let awaitsRoom = memory.backoff.failure?.stage == .submission && listing.endedAt < memory.backoff.until
        let isActive = schedulerError != nil || awaitsRoom || memory.jobs.contains { !$0.hasEnded }
        let interval = isActive ? Thresholds.listingIntervalSeconds : Thresholds.idleListingIntervalSeconds
        let routine = listing.endedAt + interval
        return listingNeededAt > listing.beganAt && schedulerError == nil ? min(listingNeededAt, routine) : routine
    }

    /// The ids of the jobs whose end the planner has not seen.
    package var followedIDs: [String] { memory.jobs.filter { !$0.hasEnded && !$0.isAtFormerScheduler }.compactMap(\.id) }

    /// Whether the scheduler has answered a listing that began at this time or later.
    package func hasListing(since moment: Double) -> Bool { schedulerError == nil && listing.beganAt >= moment }

    package mutating func requireListing(since moment: Double) {
        listingNeededAt = listingNeededAt > listing.beganAt ? min(listingNeededAt, moment) : moment
    }

    package mutating func onListingFailed(_ reason: String, beganAt: Double, now: Double) {
        guard beganAt >= listing.beganAt else { return }
        schedulerError = reason
        listing = (beganAt, now)
    }

    /// - Parameter reports: may include jobs of other models and programs.
    package mutating func onListing(_ reports: [JobReport], beganAt: Double, now: Double) -> [Directive] {
        guard beganAt >= listing.beganAt else { return [] }
        // An outage of the scheduler or of this node is no time in which listings have lacked a job.
        let sinceLast = schedulerError == nil ? min(beganAt - listing.beganAt, 2 * Thresholds.listingIntervalSeconds) : 0
        schedulerError = nil
        listing = (beganAt, now)
        beginDay(now: now)
        noteRoom(in: reports)

        var directives: [Directive] = []
        for index in indices(where: { !$0.hasEnded }) {
            if let report = Self.report(of: memory.jobs[index], in: reports) {
                directives += follow(index, report, now: now)
            } else {
                directives += noteAbsence(index, seconds: sinceLast, now: now)
            }
        }
        for report in reports where isStray(report) { directives += cancelStray(report, now: now) }
        for index in indices(where: \.hasEnded).dropLast(Thresholds.maxEndedJobs).reversed() {
            memory.jobs.remove(at: index)
        }
        return directives
    }

    /// The end of any of the account's jobs may lift the limit that has rejected a submission.
    private mutating func noteRoom(in reports: [JobReport]) {
        let count = reports.count { !$0.hasEnded }
        if count < listedJobs, let failure = memory.backoff.failure, failure.mayBeLimit {
            memory.backoff.until = min(memory.backoff.until, failure.at + Thresholds.backoffSeconds.lowerBound)
        }
        listedJobs = count
    }

    /// If a listing has a job several times, the latest run counts. Within a run, a report that has not ended is preferred.
    private static func report(of job: Job, in reports: [JobReport]) -> JobReport? {
        func matches(_ report: JobReport) -> Bool {
            guard let id = job.id else { return report.name == job.name }
            // Someone may have renamed the job. But a scheduler that has lost its state gives an id to another.
            let mayBeRenamed = job.run?.isReporting == true && !job.isAtFormerScheduler
            // An end without a name is the answer to a question for this id.
            let isAnswer = report.hasEnded && report.name.isEmpty && !job.isAtFormerScheduler
            return report.id == id && (report.name == job.name || mayBeRenamed || isAnswer)
        }
        func rank(_ report: JobReport) -> (UInt64, Int) { (report.run?.number ?? 0, report.hasEnded ? 0 : 1) }
        return reports.lazy.filter(matches).max { rank($0) < rank($1) }
    }

    // MARK: Listed jobs

    private mutating func follow(_ index: Int, _ report: JobReport, now: Double) -> [Directive] {
        let before = memory.jobs[index]
        if before.id == nil, before.hasFailed { memory.backoff.failure?.hasReachedScheduler = true }
        memory.jobs[index].id = report.id
        memory.jobs[index].visibleAt = min(before.visibleAt, listing.beganAt)
        memory.jobs[index].absence = nil
        memory.jobs[index].isAtFormerScheduler = false
        if !report.mayAvoidHosts { memory.jobs[index].constraints.avoidedHosts = [] }
        if let run = report.run, run.number < before.charge?.run ?? 0 { return [] }
        if let assignment = report.assignment {
            memory.jobs[index].assignment = assignment
            memory.jobs[index].costShare = report.costShare
        }
        // While Slurm ends a job, a listing may count only the nodes that have yet to finish.
        let namesNodes = before.sharedJob == nil ? report.state != .ending : report.assignment != nil
        if namesNodes || report.nodes >= before.nodes {
            memory.jobs[index].nodes = max(report.nodes, 1)
            memory.jobs[index].gpus = report.gpus ?? before.gpus
        }

        var directives: [Directive] = []
        if before.id == nil { directives.append(.report(.submitted, memory.jobs[index], reason: before.reason)) }
        switch report.state {
        case .queued(let cause, let seconds): directives += followWait(index, report, cause, startsIn: seconds, now: now)
        case .running: directives += followRun(index, report, .running, now: now)
        case .suspended: directives += followRun(index, report, .suspended, now: now)
        case .ending:
            if hasTimesOfEndingRun(report, before) { directives += followRun(index, report, .ending, now: now) }
            memory.jobs[index].run?.activity = .ending
            if var wait = memory.jobs[index].wait {
                wait.isEnding = true
                wait.ordinarySince = listing.beganAt
                memory.jobs[index].phase = .queued(wait)
            }
        case .ended(let ending):
            if let run = report.run { chargeLastRun(index, run) }
            directives += end(index, ending, hosts: report.hosts, now: now)
        }
        return directives
    }

    /// While Slurm ends a job that it requeues, it already shows the times of the next run.
    private func hasTimesOfEndingRun(_ report: JobReport, _ job: Job) -> Bool {
        guard let listed = report.run, listed.usedSeconds > 0 else { return false }
        return job.run.map { $0.number == listed.number } ?? true
    }

    private mutating func followWait(
        _ index: Int, _ report: JobReport, _ cause: JobReport.WaitCause, startsIn seconds: Double?, now: Double
    ) -> [Directive] {
        let job = memory.jobs[index]
        // The listing is older than the run.
        if let run = job.run, run.isReporting, !run.isEnding, report.run?.number ?? 0 <= run.number { return [] }
        let since = job.run == nil ? job.submittedAt : now
        var wait = job.wait ?? Job.Wait(since: since, ordinarySince: since)
        if cause != .ordinary || wait.cause != .ordinary { wait.ordinarySince = listing.beganAt }
        wait.cause = cause
        wait.isEnding = false
        wait.startsAt = seconds.map { listing.beganAt + $0 }
        memory.jobs[index].phase = .queued(wait)
        memory.jobs[index].isSurplus = false
        guard job.isLive else { return [] }
        memory.jobs[index].detail = report.reason

        if cause == .launchFailed {
            memory.avoidedHosts.add(
                job.run?.hosts ?? report.hosts, because: "the scheduler could not start a job there", now: now)
            return [fail(index, at: .start, "could not be started: \(report.reason ?? "it is held")", now: now)]
        }
        if cause == .unrunnable, !job.constraints.avoidedHosts.isEmpty {
            memory.avoidedHosts = AvoidedHosts()
            return [release(index, "it cannot run without the hosts that it avoids")]
        }
        guard job.run != nil else { return [] }
        return [.report(.requeued, memory.jobs[index], reason: report.reason ?? "the scheduler has taken its nodes")]
    }

    private mutating func followRun(_ index: Int, _ report: JobReport, _ activity: Job.Run.Activity, now: Double)
        -> [Directive]
    {
        guard let listed = report.run else { return [] }
        let listedAt = listing.beganAt
        var events: [(Event, String)] = []
        var run: Job.Run
        if let known = memory.jobs[index].run, known.number == listed.number {
            run = known
            // A server in a shared job follows that job's clock, which stands still while the job may be suspended.
            let hasRun = run.activity != .suspended && activity == .running && report.assignment == nil
            let spansRestart = run.clock.listedAt < createdAt
            run.clock.observe(counter: listed.usedSeconds, listedAt: listedAt, hasRun: hasRun)
            // The machine's clock may have been set while the node was down.
            if spansRestart { run.clock.limitLead(to: listed.maxLagSeconds) }
        } else {
            let clock = RunClock(counter: listed.usedSeconds, listedAt: listedAt)
            run = Job.Run(number: listed.number, startedAt: listedAt - listed.usedSeconds, hosts: report.hosts, clock: clock)
            // A counter that has stopped does not tell when the run began.
            if activity == .running { sampleQueueTime(of: memory.jobs[index], startedAt: run.startedAt) }
            if memory.jobs[index].isLive { memory.jobs[index].detail = nil }
            memory.jobs[index].isSurplus = false
            events.append((.started, "on \(report.hosts)"))
        }
        if run.activity == .running, activity == .suspended { events.append((.suspended, "on \(run.hosts)")) }
        if run.activity == .suspended, activity == .running { events.append((.resumed, "on \(run.hosts)")) }
        // The job may have been warned before the scheduler's listing shows it.
        if !run.isEnding { run.activity = activity }
        if activity == .running {
            let counterLag = run.clock.seconds - listed.usedSeconds
            run.setEnd(listed.secondsLeft.map { listedAt + $0 - counterLag })
            jobsWithUnconfirmedEnd.remove(memory.jobs[index].name)
        }
        memory.jobs[index].run = run
        charge(index, run: run.number, seconds: run.clock.seconds)
        return events.map { .report($0, memory.jobs[index], reason: $1) }
    }

    /// Only an ordinary wait says something about the next job's.
    private mutating func sampleQueueTime(of job: Job, startedAt: Double) {
        guard job.charge == nil, job.wait?.cause ?? .ordinary == .ordinary else { return }
        let since = job.wait?.ordinarySince ?? job.submittedAt
        let tookPlaceOfOwnJob = memory.jobs.contains { other in
            guard other.charge != nil, startedAt - since > Thresholds.handoverSeconds else { return false }
            if case .ended(let at) = other.phase { return abs(startedAt - at) < Thresholds.handoverSeconds }
            return other.run?.isEnding == true
        }
        if !tookPlaceOfOwnJob { memory.queueSeconds.add(max(startedAt - since, 0)) }
    }

    // MARK: Unlisted jobs

    /// - Parameter seconds: the time since the last listing.
    private mutating func noteAbsence(_ index: Int, seconds: Double, now: Double) -> [Directive] {
        let job = memory.jobs[index]
        guard listing.beganAt >= job.visibleAt else { return [] }
        var absence = Job.Absence(since: listing.beganAt)
        if let known = job.absence {
            absence.since = known.since
            absence.silentSeconds = job.run?.isReporting == true ? 0 : known.silentSeconds + seconds
        }
        memory.jobs[index].absence = absence
        if hasEvidenceOfEnd(memory.jobs[index], now: now) { return end(index, .unknown, hosts: "", now: now) }
        guard job.isAtFormerScheduler, job.isLive else { return [] }
        memory.jobs[index].run?.needsSuccessor = true
        return job.run?.readyAt == nil ? [release(index, "its scheduler has changed")] : []
    }

    /// Whether something besides its absence from a listing shows that a job is over.
    private func hasEvidenceOfEnd(_ job: Job, now: Double) -> Bool {
        if job.id == nil || job.release?.isConfirmed == true { return true }
        if job.absence?.silentSeconds ?? 0 >= Thresholds.unlistedTimeoutSeconds { return true }
        guard let run = job.run, !run.isReporting else { return false }
        if run.isEnding { return true }
        let mayAttachAgain = jobsWithUnconfirmedEnd.contains(job.name) && now - createdAt < Thresholds.reattachSeconds
        return run.activity == .running && now >= run.endsAt ?? .infinity && !mayAttachAgain
    }

    // MARK: Strays

    /// A job with this model's prefix that is not on record cannot attach, and would only waste its nodes.
    private func isStray(_ report: JobReport) -> Bool {
        guard report.name.utf8.starts(with: memory.prefix.utf8), !report.hasEnded, report.state != .ending else {
            return false
        }
        return !memory.jobs.contains { !$0.hasEnded && $0.id == report.id && !$0.isAtFormerScheduler }
    }

    private mutating func cancelStray(_ report: JobReport, now: Double) -> [Directive] {
        let reason = "it is not on record"
        // A late listing may still have a job that has ended.
        if let index = memory.jobs.lastIndex(where: { $0.hasEnded && $0.id == report.id }) {
            let cancelledAt = memory.jobs[index].release?.cancelledAt ?? -.infinity
            guard now - cancelledAt >= Thresholds.cancelRetrySeconds else { return [] }
            if memory.jobs[index].release == nil { memory.jobs[index].release = Job.Release(reason: reason) }
            memory.jobs[index].release?.cancelledAt = now
            return [.cancel(memory.jobs[index])]
        }
        if memory.jobs.contains(where: { $0.name == report.name && $0.hasFailed }) {
            memory.backoff.failure?.hasReachedScheduler = true
        }
        var job = Job(
            name: "\(report.name)#\(report.id)", submittedAt: now, reason: "it was found at the scheduler", recipe: "",
            visibleAt: now)
        job.id = report.id
        job.phase = .ended(at: now)
        job.release = Job.Release(reason: reason, cancelledAt: now)
        memory.jobs.append(job)
        return [.report(.released, job, reason: reason), .cancel(job)]
    }

    // MARK: Answers to commands

    package mutating func onSubmitted(_ name: String, _ result: Result<String, LaunchError>, now: Double) -> [Directive] {
        guard let index = memory.jobs.firstIndex(where: { $0.name == name && $0.phase == .submitting }) else { return [] }
        let job = memory.jobs[index]
        switch result {
        case .success(let id):
            memory.jobs[index].id = id
            memory.jobs[index].visibleAt = now
            memory.jobs[index].phase = .queued(Job.Wait(since: job.submittedAt, ordinarySince: job.submittedAt))
            if memory.backoff.failure?.stage == .submission { memory.backoff = JobFailures() }
            requireListing(since: now + 2)
            return [.report(.submitted, memory.jobs[index], reason: job.reason)]
        case .failure(let error):
            // The scheduler may have taken it all the same. It is then cancelled as soon as it shows.
            memory.jobs[index].visibleAt = now + Thresholds.submissionSettleSeconds
            guard job.isLive else { return [] }
            guard job.constraints.avoidedHosts.isEmpty else {
                memory.avoidedHosts = AvoidedHosts()
                return [release(index, "it was rejected without the hosts that it avoids: \(error.message)")]
            }
            return [fail(index, at: .submission, "could not be submitted: \(error.message)", now: now)]
        }
    }

    /// The scheduler has accepted a cancellation.
    package mutating func onCancelled(_ name: String, now: Double) {
        for index in indices(where: { $0.name == name }) { memory.jobs[index].release?.isConfirmed = true }
        requireListing(since: now + 1)
    }
}

extension Job.Run {
    fileprivate mutating func setEnd(_ end: Double?) {
        if end ?? .infinity > (endsAt ?? .infinity) + Thresholds.extensionSeconds { needsSuccessor = false }
        endsAt = end
    }
}
