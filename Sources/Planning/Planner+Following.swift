/// How the planner follows its jobs: by the scheduler's listings, and by what their servers do.
extension Planner {
    /// How long a submission whose outcome is unknown may take to show in a listing.
    package static let settlingSeconds = 30.0
    /// The pause after a failed job doubles from the first of these to the second.
    static let pauseSeconds = 30.0...3600.0
    /// A server that has answered for this long ends a series of failures.
    private static let provenSeconds = 600.0
    private static let maxEndedJobs = 20
    private static let maxSamples = 3

    // MARK: Listings

    /// The planner wants a listing that began at this time or later. It may be in the future.
    package var nextListingAt: Double {
        // A preemption's grace time shows only in listings. Without jobs, they merely look for strays.
        let isActive = schedulerError != nil || memory.jobs.contains { !$0.hasEnded }
        let routine = listing.endedAt + (isActive ? 10 : 600)
        return listingNeededAt > listing.beganAt && schedulerError == nil ? min(listingNeededAt, routine) : routine
    }

    /// Whether the scheduler has answered at this time or later.
    package func hasListing(since moment: Double) -> Bool { schedulerError == nil && listing.endedAt >= moment }

    package mutating func requireListing(since moment: Double) {
        listingNeededAt = listingNeededAt > listing.beganAt ? min(listingNeededAt, moment) : moment
    }

    package mutating func onListingFailed(_ reason: String, beganAt: Double, now: Double) {
        (schedulerError, listing) = (reason, (beganAt, now))
    }

    /// - Parameter reports: may include jobs of other models and programs.
    package mutating func onListing(_ reports: [JobReport], beganAt: Double, now: Double) -> [Directive] {
        guard beganAt >= listing.beganAt else { return [] }
        (schedulerError, listing) = (nil, (beganAt, now))
        countNodeHours(now: now)
        var unclaimed = reports.filter { $0.name.hasPrefix(memory.prefix) }
        var directives: [Directive] = []
        for (index, job) in memory.jobs.enumerated() where !job.hasEnded {
            if let found = unclaimed.firstIndex(where: { $0.name == job.name && $0.id == job.id ?? $0.id }) {
                directives += follow(index, unclaimed.remove(at: found), listedAt: beganAt, now: now)
            } else if beganAt >= job.visibleAt {
                directives += end(index, .unknown, now: now)
            }
        }
        for report in unclaimed where report.state != .ending {
            if case .ended = report.state { continue }
            directives += adoptStray(report, now: now)
        }
        let ended = memory.jobs.filter(\.hasEnded).dropLast(Self.maxEndedJobs).map(\.name)
        memory.jobs.removeAll { $0.hasEnded && ended.contains($0.name) }
        return directives
    }

    /// A job with this model's prefix that is not on record cannot attach, and would only waste its nodes.
    private mutating func adoptStray(_ report: JobReport, now: Double) -> [Directive] {
        var job = Job(
            name: "\(report.name)#\(report.id)", submittedAt: now, reason: "it was found at the scheduler", recipe: "",
            id: report.id, visibleAt: now)
        guard !memory.jobs.contains(where: { $0.name == job.name }) else { return [.cancel(id: report.id)] }
        (job.phase, job.release) = (.ended(at: now), Job.Release(reason: "it is not on record", cancelledAt: now))
        memory.jobs.append(job)
        return [.report(.released, job, reason: "it is not on record"), .cancel(id: report.id)]
    }

    package mutating func onSubmitted(_ name: String, _ result: Result<String, LaunchError>, now: Double) -> [Directive] {
        guard let index = memory.jobs.firstIndex(where: { $0.name == name }) else { return [] }
        let job = memory.jobs[index]
        switch result {
        case .success(let id):
            guard job.phase == .submitting else { return [] }
            (memory.jobs[index].id, memory.jobs[index].visibleAt) = (id, now)
            memory.jobs[index].phase = .queued(since: job.submittedAt, startsAt: nil)
            requireListing(since: now + 2)
            return [.report(.submitted, memory.jobs[index], reason: job.reason)]
        case .failure(let error):
            guard job.phase == .submitting else { return [] }
            // The scheduler may have taken it all the same. It is then cancelled as soon as it shows.
            memory.jobs[index].visibleAt = now + Self.settlingSeconds
            return job.isLive ? [fail(index, "could not be submitted: \(error.message)", now: now)] : []
        }
    }

    private mutating func follow(_ index: Int, _ report: JobReport, listedAt: Double, now: Double) -> [Directive] {
        let before = memory.jobs[index]
        var job = before
        (job.id, job.nodes, job.visibleAt) = (report.id, max(report.nodes, 1), min(job.visibleAt, listedAt))
        var events: [(Event, String)] = before.id == nil ? [(.submitted, job.reason)] : []
        let queuedSince: Double =
            switch before.phase {
            case .queued(let since, _): since
            case .submitting: job.submittedAt
            case .running, .ended: now
            }
        switch report.state {
        case .queued(let seconds):
            job.phase = .queued(since: queuedSince, startsAt: seconds.map { listedAt + $0 })
            (job.detail, job.isSurplus) = (report.reason, false)
            if before.run != nil { events.append((.requeued, report.reason ?? "the scheduler has taken its nodes")) }
        case .running(let id, let elapsed, let left):
            var run = before.run ?? Job.Run(id: "", startedAt: 0, hosts: "", countedUntil: 0)
            if run.id != id {
                run = Job.Run(id: id, startedAt: listedAt - elapsed, hosts: "", countedUntil: listedAt - elapsed)
                (job.detail, job.isSurplus) = (nil, false)
                if before.run == nil { Self.add(max(run.startedAt - queuedSince, 0), to: &memory.queueSeconds) }
                events.append((.started, "on \(report.hosts)"))
            }
            let endsAt = left.map { listedAt + $0 }
            // An administrator has extended it.
            if endsAt ?? .infinity > (run.endsAt ?? .infinity) + 60 { run.needsSuccessor = false }
            (run.endsAt, run.hosts) = (endsAt, report.hosts)
            job.run = run
        case .ending: job.run?.isEnding = true
        case .ended: break
        }
        memory.jobs[index] = job
        let directives = events.map { Directive.report($0, job, reason: $1) }
        guard case .ended(let ending) = report.state else { return directives }
        return directives + end(index, ending, now: now)
    }

    private static func add(_ sample: Double, to samples: inout [Double]) {
        samples = (samples + [sample]).suffix(maxSamples)
    }

    private mutating func end(_ index: Int, _ ending: JobReport.Ending, now: Double) -> [Directive] {
        let job = memory.jobs[index]
        defer { memory.jobs[index].phase = .ended(at: now) }
        guard job.release == nil else { return [] }
        if job.id == nil {
            memory.jobs[index].detail = "never reached the scheduler"
            return [.report(.ended, job, reason: "it never reached the scheduler")]
        }
        let hasServed = job.run?.readyAt != nil
        let isFailure =
            switch ending {
            case .preempted, .nodeFailure: false
            case .walltime, .cancelled: !hasServed
            case .exited, .unknown: !hasServed || job.run.map { !$0.isEnding && now < $0.endsAt ?? .infinity } == true
            }
        if isFailure { return [fail(index, ending.text + (hasServed ? "" : " before its server answered"), now: now)] }
        if hasServed { (memory.failures, memory.failure) = (0, nil) }
        memory.jobs[index].detail = ending.text
        // Nobody has asked for another.
        if now - memory.usedAt > 60, hasServed, !memory.jobs.contains(where: { $0.isLive && $0.name != job.name }) {
            setDemand(0, "no request since its job \(ending.text)")
        }
        return [.report(.ended, job, reason: "it \(ending.text)")]
    }

    /// Gives a job up, and pauses before the next.
    private mutating func fail(_ index: Int, _ cause: String, now: Double) -> Directive {
        (memory.jobs[index].hasFailed, memory.jobs[index].detail) = (true, cause)
        memory.jobs[index].release = Job.Release(reason: "it \(cause)")
        // Jobs that were submitted together fail together, and count once.
        if now >= memory.pausedUntil {
            let doubled = Self.pauseSeconds.lowerBound * Double(1 << min(memory.failures, 16))
            (memory.failures, memory.pausedUntil) = (memory.failures + 1, now + min(doubled, Self.pauseSeconds.upperBound))
        }
        memory.failure = "its last job \(cause)"
        if !memory.jobs.contains(where: \.isLive) { setDemand(0, "no request since its last job failed") }
        return .report(.failed, memory.jobs[index], reason: "it \(cause)")
    }

    // MARK: Servers

    /// A job has been told that it is about to end.
    package mutating func onWarning(_ name: String, now: Double) {
        guard let index = memory.jobs.firstIndex(where: { $0.name == name }), memory.jobs[index].run?.isEnding == false
        else { return }
        memory.jobs[index].run?.isEnding = true
        requireListing(since: now)
    }

    /// A job's server has ended by itself, or is of no use.
    ///
    /// - Parameter cause: what the job did, such as `ended (exit code 1)`.
    package mutating func onServerFault(_ name: String, cause: String, now: Double) -> [Directive] {
        let index = memory.jobs.firstIndex { $0.name == name && $0.isLive && $0.run?.isEnding == false }
        return index.map { [fail($0, cause, now: now)] } ?? []
    }

    /// The time after which a server that has never answered is given up.
    private var loadLimitSeconds: Double {
        max(3 * max(settings.expectedSeconds ?? Self.defaultLoadSeconds, memory.loadSeconds.max() ?? 0), 30)
    }

    mutating func observeServers(seconds: Double, now: Double) -> [Directive] {
        var directives: [Directive] = []
        for (index, job) in memory.jobs.enumerated() {
            guard var run = job.run else { continue }
            let wasAnswering = run.isAnswering
            run.isAnswering = situation.answering.contains(job.name)
            // While the scheduler is silent too, it may be this node that is cut off.
            run.silentSeconds = run.isAnswering || schedulerError != nil ? 0 : run.silentSeconds + seconds
            let isFirstAnswer = run.isAnswering && run.readyAt == nil
            if isFirstAnswer { run.readyAt = now }
            memory.jobs[index].run = run
            guard job.isLive else { continue }
            if wasAnswering, !run.isAnswering { requireListing(since: now) }
            if isFirstAnswer {
                directives.append(didAnswerFirst(index, run, now: now))
            } else if let readyAt = run.readyAt, run.isAnswering {
                if now - readyAt >= Self.provenSeconds, readyAt >= memory.pausedUntil { memory.failures = 0 }
            } else if run.readyAt == nil, run.silentSeconds >= 10, now - run.startedAt >= loadLimitSeconds {
                let cause = "did not answer within \(Int(loadLimitSeconds)) s, three times start.expectedSeconds"
                directives.append(fail(index, cause, now: now))
            } else if run.readyAt != nil, run.silentSeconds >= settings.silenceSeconds {
                directives.append(fail(index, "has not answered for \(Int(settings.silenceSeconds)) s", now: now))
            }
        }
        return directives
    }

    private mutating func didAnswerFirst(_ index: Int, _ run: Job.Run, now: Double) -> Directive {
        // It is unknown when a server became ready while this node was down.
        if run.startedAt >= createdAt - 1 { Self.add(now - run.startedAt, to: &memory.loadSeconds) }
        memory.failure = nil
        let isAlone = !memory.jobs.contains { $0.name != memory.jobs[index].name && $0.isServing }
        if isAlone, memory.demanded > 0 { (memory.usedAt, freshUntil) = (now, now + Self.graceSeconds) }
        return .report(.ready, memory.jobs[index], reason: "after \(Int(now - run.startedAt)) s")
    }

    mutating func countNodeHours(now: Double) {
        if case let day = Int(now / 86_400), day != memory.day { (memory.day, memory.guestNodeHours) = (day, 0) }
        for (index, job) in memory.jobs.enumerated() {
            guard let run = job.run, case let until = min(now, run.endsAt ?? now), until > run.countedUntil else { continue }
            let hours = (until - run.countedUntil) / 3600 * Double(job.nodes)
            memory.jobs[index].nodeHours += hours
            memory.jobs[index].run?.countedUntil = until
            if job.isForGuests { memory.guestNodeHours += hours }
        }
    }
}
