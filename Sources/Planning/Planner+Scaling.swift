/// How many servers the model should have, and which jobs are submitted and released to get there.
extension Planner {
    /// The assumed time to load, if it is neither configured nor measured.
    static let defaultLoadSeconds = 600.0
    /// A request counts as a reason for a job for at least this long, however short `idleSeconds` is.
    private static let minInterestSeconds = 300.0
    /// Jobs are submitted only on a listing that is at most this old.
    private static let freshListingSeconds = 5.0
    /// A job that outlives its cancellation is cancelled again after this time.
    private static let cancelRetrySeconds = 30.0

    /// A job for guests is released this long before their budget ends.
    private static let drainSeconds = 30.0

    // MARK: The number of servers

    /// The servers that the settings call for now, or by the time that a new one would answer.
    func minimum(now: Double) -> Int {
        let local = now + situation.utcOffsetSeconds
        let scheduled = max(settings.servers.minimum(at: local), settings.servers.minimum(at: local + (startSeconds ?? 0)))
        return min(max(scheduled, isKept ? 1 : 0), settings.servers.max)
    }

    /// The number of servers that the model should have.
    package func wantedServers(now: Double) -> Int {
        guard situation.withdrawal == nil else { return 0 }
        return min(max(memory.demanded, minimum(now: now), promisedServers(now: now)), settings.servers.max)
    }

    private var interestSeconds: Double { max(settings.idleSeconds, Self.minInterestSeconds) }

    /// How many of them the site needs for itself.
    func ownServers(now: Double) -> Int {
        guard now - memory.ownUseAt < interestSeconds else { return minimum(now: now) }
        if isPooled { return max(lending.ownPeak.servers, 1, minimum(now: now)) }
        let needed = (Double(memory.demanded) * meter.shares.own - 0.1).rounded(.up)
        return max(Int(needed), lending.plan == nil ? 1 : max(lending.ownPeak.servers, 1), minimum(now: now))
    }

    /// How many of them someone may spend node-hours on.
    func fundedServers(now: Double) -> Int {
        let isForGuests = now - memory.guestUseAt < interestSeconds && hasGuestBudget
        return min(wantedServers(now: now), isForGuests ? .max : ownServers(now: now))
    }

    /// Whether guests have enough node-hours left for a job to reach its first answer, and to drain.
    var hasGuestBudget: Bool {
        guard let budget = settings.nodeHoursPerDay else { return true }
        let hours = Double(memory.jobs.last?.nodes ?? 1) / 3600
        let draining = min(Self.drainSeconds * hours, budget / 4)
        return memory.guestNodeHours + max((loadSeconds ?? Self.defaultLoadSeconds) * hours, draining) < budget
    }

    mutating func noteUse(_ arrivals: Arrivals, now: Double) {
        memory.usedAt = now
        if arrivals.own > 0 { memory.ownUseAt = now }
        if arrivals.guests > 0 { memory.guestUseAt = now }
    }

    mutating func setDemand(_ servers: Int, _ reason: String) {
        (riseReason, fallReason) = servers > memory.demanded ? (reason, nil) : ("it is in use", reason)
        memory.demanded = servers
    }

    mutating func scale(seconds: Double, now: Double) {
        var load = situation.load
        // The federation's plan knows what batches need.
        if lending.plan != nil { load.waiting -= load.waitingBatch }
        let serving = memory.jobs.count(where: \.isServing) + situation.otherServers
        if load.isInUse, serving > 0, !lending.isYielding {
            noteUse(load.arrivals, now: now)
            freshUntil = 0
            if memory.demanded == 0 { setDemand(1, "it is in use") }
        }
        let wanted = wantedServers(now: now)
        meter.observe(load, servers: wanted, seconds: seconds)
        // A rush that has lasted a while is likely to last until a new server answers. A short one would only leave it idle.
        let start = startSeconds ?? Self.defaultLoadSeconds
        // In a federation this is the last resort, for when others do not start what they have announced.
        let patience = isPooled ? max(2 * start, 300) : max(start / 4, 10)
        let share = meter.shares.own + (hasGuestBudget ? meter.shares.guests : 0)
        if let needed = meter.takeShortage(after: patience, share: share, slots: load.slotsPerServer), serving >= wanted {
            // A queue that has built up overstates the demand, so at most triple the servers.
            let next = min(needed, 3 * serving, settings.servers.max)
            if next > wanted { setDemand(next, "requests have queued for \(Int(patience)) s") }
        }
        // A job that still waits in the queue costs nothing to give up.
        let started = memory.jobs.count { $0.isLive && $0.run != nil } + situation.otherServers
        let calm = started < wanted ? patience : min(max(2 * start, 60), max(settings.idleSeconds, patience))
        if lending.plan == nil, let enough = meter.takeSurplus(after: calm, slots: load.slotsPerServer),
            max(enough, 1) < memory.demanded
        {
            setDemand(max(enough, 1), "fewer servers have been enough for \(Int(calm)) s")
        }
        let idle = serving > 0 ? settings.idleSeconds : interestSeconds
        let isLoading = serving == 0 && memory.jobs.contains { $0.isComing && $0.run != nil }
        if memory.demanded > 0, !isLoading, now >= freshUntil, now - memory.usedAt >= idle {
            setDemand(0, "no request for \(Int(idle)) s")
        }
    }

    // MARK: Successors

    /// How long before a job's end its successor is submitted: the longest recent start and half as much again, plus time to drain.
    private func leadSeconds(for run: Job.Run) -> Double {
        let start = (memory.queueSeconds.max() ?? 0) + (memory.loadSeconds.max() ?? loadSeconds ?? Self.defaultLoadSeconds)
        let walltime = (run.endsAt ?? run.startedAt) - run.startedAt
        return 1.5 * start + min(max(walltime / 10, 15), 600)
    }

    private mutating func markSuccessions(now: Double) {
        for (index, job) in memory.jobs.enumerated() where job.counts {
            guard let run = job.run, run.readyAt != nil, !run.isEnding else { continue }
            if job.recipe == settings.recipe {
                guard let endsAt = run.endsAt, endsAt - now <= leadSeconds(for: run) else { continue }
                let isFallingIdle =
                    now - memory.usedAt > settings.idleSeconds / 2 && memory.usedAt + settings.idleSeconds <= endsAt
                if isFallingIdle, minimum(now: now) == 0 { continue }
            }
            memory.jobs[index].run?.needsSuccessor = true
        }
    }

    // MARK: Releasing

    mutating func releaseUnwanted(now: Double) -> [Directive] {
        markSuccessions(now: now)
        assignCosts(now: now)
        var directives: [Directive] = []
        // A job also takes node-hours while it drains.
        let isBudgetSpent = !hasGuestBudget && guestSecondsLeft <= Self.drainSeconds
        for (index, job) in memory.jobs.enumerated() where job.isLive {
            if job.isForGuests, isBudgetSpent {
                directives.append(release(index, "the node-hours per day for other sites are spent"))
            } else if job.isComing, job.recipe != settings.recipe {
                directives.append(release(index, "its settings have changed"))
            }
        }
        let wanted = max(wantedServers(now: now) - situation.otherServers, 0)
        let reason = reasonForFewer(now: now)
        let excess = max(memory.jobs.count(where: \.counts) - wanted, 0)
        let unready = indices { $0.counts && !$0.isServing }.sorted { progress(of: $0) < progress(of: $1) }
        // If none is wanted, neither is one that waits for its successor.
        for index in wanted == 0 ? indices(where: { $0.isLive && !$0.isServing }) : Array(unready.prefix(excess)) {
            directives.append(release(index, reason))
        }

        // Of the servers that answer, those stay that have the longest future.
        let serving = indices(where: \.isServing).sorted { future(of: $0) > future(of: $1) }
        for (rank, index) in serving.enumerated() {
            memory.jobs[index].isSurplus = rank >= wanted
            guard rank >= wanted, !situation.busy.contains(memory.jobs[index].name) else { continue }
            let isSucceeded = wanted > 0 && memory.jobs[index].run?.needsSuccessor == true
            directives.append(release(index, isSucceeded ? "its successor answers" : reason))
        }
        return directives
    }

    private func reasonForFewer(now: Double) -> String {
        if let withdrawal = situation.withdrawal { return withdrawal }
        if situation.otherServers > 0, wantedServers(now: now) > 0 { return "a server is attached by hand" }
        return fallReason ?? "it is not needed"
    }

    private func indices(where condition: (Job) -> Bool) -> [Int] {
        memory.jobs.indices.filter { condition(memory.jobs[$0]) }
    }

    /// Orders jobs that do not answer: first those whose server would come last.
    private func progress(of index: Int) -> (Int, Double) {
        switch memory.jobs[index].phase {
        case .running(let run): (run.readyAt == nil ? 2 : 3, -run.startedAt)
        case .queued(let since, let startsAt): (1, -(startsAt ?? since))
        case .submitting, .ended: (0, 0)
        }
    }

    private func future(of index: Int) -> (Int, Double) {
        (memory.jobs[index].counts ? 1 : 0, memory.jobs[index].run?.endsAt ?? .infinity)
    }

    /// A job that was submitted for guests stops spending their budget once the site needs it for itself. One that only the federation's
    /// demand keeps begins to spend it.
    private mutating func assignCosts(now: Double) {
        let uncovered = ownServers(now: now) - memory.jobs.count { $0.counts && !$0.isForGuests }
        for index in indices(where: { $0.counts && $0.isForGuests }).prefix(max(uncovered, 0)) {
            memory.jobs[index].isForGuests = false
        }
        guard isPooled, now - memory.guestUseAt < interestSeconds else { return }
        for index in indices(where: { $0.counts && !$0.isForGuests }).suffix(max(-uncovered, 0)) {
            memory.jobs[index].isForGuests = true
        }
    }

    mutating func cancelReleased(now: Double) -> [Directive] {
        var directives: [Directive] = []
        for (index, job) in memory.jobs.enumerated() where !job.hasEnded {
            guard let release = job.release, let id = job.id, job.hasFailed || !situation.busy.contains(job.name),
                now - (release.cancelledAt ?? -.infinity) >= Self.cancelRetrySeconds
            else { continue }
            memory.jobs[index].release?.cancelledAt = now
            directives.append(.cancel(id: id))
        }
        return directives
    }

    // MARK: Submitting

    mutating func submitMissing(now: Double) -> [Directive] {
        guard situation.hindrance == nil, now >= memory.pausedUntil else { return [] }
        var missing = fundedServers(now: now) - situation.otherServers - memory.jobs.count(where: \.counts)
        // After a failure, one job shows whether the next works.
        if memory.failures > 0 { missing = min(missing, memory.jobs.contains(where: \.isComing) ? 0 : 1) }
        // Even with successors and draining jobs, the model never has more than twice its maximum.
        missing = min(
            missing, 2 * settings.servers.max - memory.jobs.count { !$0.hasEnded && $0.release?.cancelledAt == nil })
        guard missing > 0 else { return [] }
        guard now - listing.endedAt <= Self.freshListingSeconds else {
            requireListing(since: now - 1)
            return []
        }
        return (0..<missing).map { _ in submit(now: now) }
    }

    private mutating func submit(now: Double) -> Directive {
        memory.serial += 1
        // With the time in it, a name is new even if the memory was lost.
        var job = Job(
            name: "\(memory.prefix)\(String(Int(now), radix: 36))-\(memory.serial)", submittedAt: now,
            reason: reasonForAnother(now: now), recipe: settings.recipe, visibleAt: .greatestFiniteMagnitude)
        job.isForGuests = memory.jobs.count { $0.counts && !$0.isForGuests } + situation.otherServers >= ownServers(now: now)
        job.expectedSeconds = startSeconds
        job.nodes = memory.jobs.last?.nodes ?? 1
        memory.jobs.append(job)
        return .submit(job)
    }

    private func reasonForAnother(now: Double) -> String {
        let leaving = memory.jobs.filter { $0.isLive && !$0.counts }
        if let job = leaving.dropFirst(memory.jobs.count(where: \.isComing)).first {
            let cause = job.recipe == settings.recipe ? "nears its end" : "has outdated settings"
            return "job \(job.id ?? job.name) \(cause)"
        }
        return memory.jobs.count(where: \.counts) < minimum(now: now) ? minimumReason(now: now) : riseReason
    }

    func minimumReason(now: Double) -> String {
        let minimum = minimum(now: now)
        return isKept && minimum == 1 ? "it is kept running" : "it has a minimum of \(minimum)"
    }
}
