/// How the planner follows what its jobs and their servers do, and what follows from a job's end.
extension Planner {
    // MARK: Reports of jobs

    /// A job's server listens, and may be sent requests from now on.
    package mutating func onAttached(_ name: String) {
        for index in indices(where: { $0.name == name }) { memory.jobs[index].hasAttached = true }
    }

    /// A job has been told that it is about to end.
    package mutating func onWarning(_ name: String, now: Double) {
        guard let index = memory.jobs.firstIndex(where: { $0.name == name && $0.run?.isEnding == false }) else { return }
        memory.jobs[index].run?.activity = .ending
        warnedAt = now
        requireListing(since: now)
    }

    /// A job's server has ended by itself, or is of no use.
    ///
    /// - Parameter cause: what the job did, such as `ended (exit code 1)`.
    package mutating func onServerFault(_ name: String, cause: String, now: Double) -> [Directive] {
        indices { $0.name == name && $0.isLive && $0.run?.isEnding == false }.map { failRun($0, cause, now: now) }
    }

    // MARK: Servers

    mutating func observeServers(seconds: Double, now: Double) -> [Directive] {
        var directives: [Directive] = []
        for index in memory.jobs.indices {
            guard var run = memory.jobs[index].run else { continue }
            let name = memory.jobs[index].name
            let wasPresent = run.isAnswering && run.isReporting
            run.isAnswering = situation.answering.contains(name)
            run.isReporting = situation.reporting.contains(name)
            // While the scheduler is silent too, it may be this node that is cut off.
            let isExcused = run.isAnswering || run.isSuspended || schedulerError != nil
            run.silentSeconds = isExcused ? 0 : run.silentSeconds + seconds
            let isFirstAnswer = run.isAnswering && run.readyAt == nil
            if isFirstAnswer { run.readyAt = now }
            memory.jobs[index].run = run
            if run.isReporting { memory.jobs[index].absence?.silentSeconds = 0 }

            if isDraining(memory.jobs[index]), let cause = fault(of: run, now: now) {
                directives.append(failRun(index, cause, now: now))
            }
            guard memory.jobs[index].isLive else { continue }
            if wasPresent, !(run.isAnswering && run.isReporting) { requireListing(since: now) }
            if isFirstAnswer {
                directives.append(didAnswerFirst(index, run, now: now))
            } else if let cause = fault(of: run, now: now) {
                directives.append(failRun(index, cause, now: now))
            } else if isStable(run, now: now) {
                memory.backoff.count = 0
            }
        }
        return directives
    }

    /// Whether a released job stays only for its requests.
    private func isDraining(_ job: Job) -> Bool {
        guard let release = job.release, settings.direct == nil else { return false }
        return release.cancelledAt == nil && !job.hasFailed && situation.busy.contains(job.name)
    }

    /// Why a run is given up, if it is.
    private func fault(of run: Job.Run, now: Double) -> String? {
        guard !run.isEnding else { return nil }
        guard run.readyAt == nil else {
            return run.silentSeconds >= settings.silenceSeconds
                ? "has not answered for \(Int(settings.silenceSeconds)) s" : nil
        }
        let seconds = run.clock.seconds(at: now)
        guard run.silentSeconds >= Thresholds.reattachSeconds, seconds >= loadTimeout else { return nil }
        guard settings.direct == nil else { return "it did not answer \(Int(seconds)) s after its start" }
        guard settings.setupSeconds == nil else {
            return "did not finish its setup and reach its node within \(Int(loadTimeout)) s, the shared job's setupSeconds"
        }
        return "did not answer within \(Int(loadTimeout)) s, three times start.expectedSeconds"
    }

    /// A direct launch may include a wait in some queue, so each one that times out doubles the next one's time.
    var loadTimeout: Double {
        if let seconds = settings.setupSeconds { return seconds }
        let expected = max(settings.expectedSeconds ?? Thresholds.defaultLoadSeconds, memory.loadSeconds.longest ?? 0)
        return Thresholds.loadTimeout(expectedSeconds: expected) * Double(1 << direct.timeouts)
    }

    /// Whether a server that has come since the last failure has answered for long.
    private func isStable(_ run: Job.Run, now: Double) -> Bool {
        guard run.isAnswering, let readyAt = run.readyAt else { return false }
        return readyAt >= memory.backoff.until && now - readyAt >= Thresholds.stableSeconds
    }

    private mutating func didAnswerFirst(_ index: Int, _ run: Job.Run, now: Double) -> Directive {
        let seconds = run.clock.seconds(at: now)
        // It is unknown when a server became ready while this node was down.
        if run.startedAt >= createdAt - 1 { memory.loadSeconds.add(seconds) }
        memory.abandonedLoadSeconds = nil
        record(.loaded, of: memory.jobs[index], now: now)
        // Its failed starts were the fault of other GPUs.
        if settings.tenancy != nil, memory.backoff.failure?.stage == .start { memory.backoff.count = 0 }
        memory.backoff.failure = nil
        if memory.jobs.count(where: \.isServing) <= 1, memory.demanded > 0, memory.isDemandMet != true {
            // The request that has started it is answered only now.
            memory.usedAt = now
            memory.isDemandMet = true
            memory.announcedStartAt = nil
            graceUntil = now + Thresholds.firstRequestGraceSeconds
        }
        return .report(.ready, memory.jobs[index], reason: "after \(Int(seconds)) s")
    }

    // MARK: Ends

    /// - Parameter hosts: where it ran, if the scheduler says so.
    mutating func end(_ index: Int, _ ending: JobReport.Ending, hosts: String, now: Double) -> [Directive] {
        let job = memory.jobs[index]
        let hasServed = job.run?.readyAt != nil
        let isFailure = job.isLive && job.id != nil && isFailure(ending, of: job, now: now)
        memory.jobs[index].phase = .ended(at: now)
        memory.jobs[index].contents = nil
        // A limit on the number of jobs may be what has rejected its successor.
        if job.id != nil, memory.backoff.failure?.mayBeLimit == true { memory.backoff.until = 0 }

        guard job.isLive else { return [] }
        guard job.id != nil else {
            memory.jobs[index].detail = "never reached the scheduler"
            return [.report(.ended, job, reason: "it never reached the scheduler")]
        }
        if ending == .cancelled {
            cancelledJobs.formIntersection(memory.jobs.map(\.name))
            cancelledJobs.insert(job.name)
            noteCancellation(of: job, now: now)
        }
        if ending == .withJob { endingSince[job.name] = endingSince[job.name] ?? now }
        let hosts = job.run?.hosts ?? hosts
        if !hasServed, ending == .nodeFailure { memory.avoidedHosts.add(hosts, because: "it has failed", now: now) }
        if isFailure {
            if !hasServed, ending != .cancelled { noteFailedStart(index, on: hosts, now: now) }
            let cause = hasServed || ending == .unreached ? ending.text : "\(ending.text) before its server answered"
            return [fail(index, at: hasServed ? .service : .start, cause, now: now)]
        }
        memory.jobs[index].detail = ending.text
        guard hasServed else { return [.report(.ended, job, reason: "it \(ending.text)")] }
        memory.backoff.count = 0
        memory.backoff.until = 0
        if !isRecentlyUsed(now: now), !memory.jobs.contains(where: \.isLive) {
            setDemand(0, "no request since its job \(ending.text)")
        }
        return [.report(.ended, job, reason: "it \(ending.text)")]
    }

    private func isFailure(_ ending: JobReport.Ending, of job: Job, now: Double) -> Bool {
        guard let run = job.run, run.readyAt != nil else {
            switch ending {
            case .preempted, .withJob, .nodeFailure: return false
            // Someone who cancels every job must not be answered with an endless series.
            case .cancelled: return memory.jobs.last(where: \.hasEnded).map { cancelledJobs.contains($0.name) } ?? false
            case .unknown: return job.run?.isEnding != true
            // It cannot have reached a node that was down.
            case .unreached: return job.run?.startedAt ?? job.submittedAt >= createdAt - 1
            case .walltime, .exited: return true
            }
        }
        switch ending {
        case .preempted, .withJob, .nodeFailure, .walltime, .cancelled: return false
        case .exited, .unreached, .unknown: return !run.isEnding && now < run.endsAt ?? .infinity
        }
    }

    private mutating func failRun(_ index: Int, _ cause: String, now: Double) -> Directive {
        guard let run = memory.jobs[index].run, run.readyAt == nil else { return fail(index, at: .service, cause, now: now) }
        noteFailedStart(index, on: run.hosts, now: now)
        return fail(index, at: .start, cause, now: now)
    }

    /// Gives a job up, and pauses before the next, unless that can try other GPUs.
    mutating func fail(_ index: Int, at stage: JobFailures.Failure.Stage, _ cause: String, now: Double) -> Directive {
        memory.jobs[index].hasFailed = true
        memory.jobs[index].detail = cause
        memory.jobs[index].release = Job.Release(reason: "it \(cause)")
        record(stage == .start ? .failed : .doubtful, of: memory.jobs[index], now: now)
        if memory.jobs[index].assignment != nil, triesOtherGPUs(now: now) {
            return .report(.failed, memory.jobs[index], reason: "it \(cause), and tries other GPUs")
        }
        memory.backoff.record(JobFailures.Failure(stage: stage, cause: cause, at: now))
        if !memory.jobs.contains(where: \.isLive) { setDemand(0, "no request since its last job failed") }
        if settings.direct != nil { abandon(index, at: stage, now: now) }
        return .report(.failed, memory.jobs[index], reason: "it \(cause)")
    }

    // MARK: Hours

    /// Between listings, a job is charged for as long as it reports.
    ///
    /// - Parameter seconds: the time since the last tick.
    mutating func countHours(seconds: Double, now: Double) {
        beginDay(now: now)
        for (index, job) in memory.jobs.enumerated() {
            guard let run = job.run else { continue }
            if run.isReporting {
                charge(index, run: run.number, seconds: run.clock.seconds(at: now))
            } else if run.isSuspended || schedulerError != nil || job.isUnlisted {
                // It may be suspended. If it is not, the scheduler's counter will say so.
                memory.jobs[index].run?.clock.listedAt += seconds
            }
        }
    }

    /// A clock that is set back does not bring a day's budget again.
    mutating func beginDay(now: Double) {
        let day = Int(calendarTime(now) / 86_400)
        guard day > memory.day || day < memory.day - 1 else { return }
        memory.day = day
        memory.guestHours = Hours()
    }

    /// Sets how long a run has lasted. It replaces what was charged for that run before, so no second counts twice.
    mutating func charge(_ index: Int, run: UInt64, seconds: Double) {
        let job = memory.jobs[index]
        let charged = job.charge.map { $0.run == run ? $0.seconds : 0 } ?? 0
        memory.jobs[index].charge = Job.Charge(run: run, seconds: seconds)
        memory.jobs[index].hours.add(seconds: seconds - charged, of: job)
        if job.isForGuests { memory.guestHours.add(seconds: seconds - charged, of: job) }
    }

    /// The scheduler's last word on a run corrects the estimate, unless it has not counted at all.
    mutating func chargeLastRun(_ index: Int, _ run: JobReport.Run) {
        if run.usedSeconds > 0 { charge(index, run: run.number, seconds: run.usedSeconds) }
    }
}
