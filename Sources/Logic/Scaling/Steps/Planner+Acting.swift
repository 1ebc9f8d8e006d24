/// Which jobs are released, cancelled and submitted, so that the model gets the servers that it should have.
extension Planner {
    // MARK: Costs

    /// The site pays for the jobs that it needs itself, first for those that answer. The others spend the guests' budget, if guests want them.
    mutating func assignCosts(now: Double) {
        let own = ownServers(now: now)
        let isWantedByGuests = isWantedByGuests(now: now)
        let serving = indices { $0.isPlanned && $0.isServing }
        for (rank, index) in (serving + indices { $0.isPlanned && !$0.isServing }).enumerated() {
            if rank < own || isWantedByGuests { memory.jobs[index].isForGuests = rank >= own }
        }
        // Until its successor answers, a job does that one's work.
        let leaving = indices { $0.isServing && !$0.isPlanned } + indices { $0.isLive && !$0.isServing && !$0.isPlanned }
        for (rank, index) in leaving.enumerated() {
            if serving.count + rank < own {
                memory.jobs[index].isForGuests = false
            } else if isWantedByGuests, !memory.jobs[index].isSurplus {
                memory.jobs[index].isForGuests = true
            }
        }
    }

    // MARK: Releasing

    /// Releases the jobs that must not go on, even if the scheduler is silent. A job learns that with its next report.
    mutating func releaseUnfunded(now: Double) -> [Directive] {
        if let reason = situation.withdrawalReason, schedulerError != nil {
            return indices { $0.isLive && $0.run != nil }.map { release($0, reason) }
        }
        // A job also takes hours while it drains. Several can use up a budget that still pays for one, which then stays.
        guard guestSecondsLeft <= Thresholds.budgetDrainSeconds else { return [] }
        let jobs = indices { $0.isLive && $0.isForGuests }
        let kept = hasGuestBudget ? 1 : 0
        if hasGuestBudget, jobs.count > kept {
            setDemand(min(ownServers(now: now) + kept, memory.demanded), budgetIsSpent)
        }
        return jobs.dropFirst(kept).map { release($0, budgetIsSpent) }
    }

    var budgetIsSpent: String { "the \(settings.guestBudget.units) per day for other sites are spent" }

    mutating func releaseUnwanted(now: Double) -> [Directive] {
        var directives: [Directive] = []
        for index in indices(where: \.isLive) {
            if needsSuccessor(memory.jobs[index], now: now) { memory.jobs[index].run?.needsSuccessor = true }
            if let reason = reasonToResubmit(memory.jobs[index], now: now) {
                directives.append(release(index, reason))
            } else if waitsInVainForOtherHosts(memory.jobs[index], now: now) {
                memory.avoidedHosts = AvoidedHosts()
                directives.append(release(index, "it waits too long without the hosts that it avoids"))
            }
        }
        let wanted = wantedServers(now: now)
        let wantedJobs = max(wanted.count - situation.otherServers, 0)
        let reason = reasonForFewer(wanted)
        directives += releaseJobsWithoutServer(wanted: wantedJobs, reason: reason, now: now)
        directives += releaseSurplusServers(wanted: wantedJobs, reason: reason)
        return directives
    }

    private func reasonForFewer(_ wanted: WantedServers) -> String {
        if case .withdrawn(let reason) = wanted.reason { return reason }
        if situation.otherServers > 0, wanted.count > 0 { return "a server is attached by hand" }
        if case .fell(let reason) = demandChange { return reason }
        return "it is not needed"
    }

    private mutating func releaseJobsWithoutServer(wanted: Int, reason: String, now: Double) -> [Directive] {
        let excess = max(memory.jobs.count(where: \.isPlanned) - wanted, 0)
        // Which servers to keep shows only once they have had the time to reach a node that has restarted.
        let awaitsServers = wanted > 0 && now - createdAt < Thresholds.reattachSeconds
        let candidates = indices { $0.isPlanned && !$0.isServing && !(awaitsServers && $0.run?.readyAt != nil) }
        let planned = candidates.sorted { progress(of: $0) < progress(of: $1) }
        var directives = planned.prefix(excess).map { release($0, reason) }
        // One that is being ended goes by itself, and may be requeued. The others may come back, until enough servers answer without them.
        let isReplaced = memory.jobs.count { $0.isPlanned && $0.isServing } >= wanted
        for index in indices(where: { $0.isLive && !$0.isPlanned && !$0.isServing }) where isReplaced {
            let job = memory.jobs[index]
            guard wanted == 0 || job.run?.isEnding == false, !awaitsCause(ofEnd: job, now: now) else { continue }
            directives.append(release(index, wanted == 0 ? reason : "its successor answers"))
        }
        return directives
    }

    /// Orders jobs that do not answer: first those whose server would come last.
    private func progress(of index: Int) -> (Int, Double) {
        let job = memory.jobs[index]
        switch job.phase {
        // A person has stopped its run, and a job that was submitted meanwhile must not go around that.
        case .queued(let wait) where wait.cause == .held && job.charge != nil: return (4, -wait.since)
        case .queued where job.isBlocked: return (0, 0)
        case .submitting, .ended: return (1, 0)
        case .queued(let wait): return (2, -(wait.startsAt ?? wait.since))
        case .running(let run): return (run.readyAt == nil ? 3 : 4, -run.startedAt)
        }
    }

    /// Keeps the answering servers with the most walltime left, or the fullest shared jobs. The others are drained, and then released.
    private mutating func releaseSurplusServers(wanted: Int, reason: String) -> [Directive] {
        func future(_ job: Job) -> (Int, Int, Double) {
            (job.isPlanned ? 1 : 0, situation.jobDemand?.held[job.name] ?? 0, job.run?.endsAt ?? .infinity)
        }
        let serving = indices(where: \.isServing).sorted { future(memory.jobs[$0]) > future(memory.jobs[$1]) }
        var directives: [Directive] = []
        for (rank, index) in serving.enumerated() {
            let job = memory.jobs[index]
            memory.jobs[index].isSurplus = rank >= wanted
            guard rank >= wanted, !situation.busy.contains(job.name) else { continue }
            directives.append(release(index, wanted > 0 && !job.isPlanned ? "its successor answers" : reason))
        }
        return directives
    }

    mutating func cancelReleased(now: Double) -> [Directive] {
        var directives: [Directive] = []
        for index in indices(where: { !$0.hasEnded && $0.id != nil }) {
            let job = memory.jobs[index]
            guard var release = job.release, job.hasFailed || !situation.busy.contains(job.name), !awaitsNeighboursLoad(job),
                now - (release.cancelledAt ?? -.infinity) >= Thresholds.cancelRetrySeconds
            else { continue }
            let isInProgress =
                settings.direct == nil ? release.isConfirmed && job.run?.isEnding == true : release.cancelledAt != nil
            if isInProgress { continue }
            release.firstCancelledAt = release.firstCancelledAt ?? now
            release.cancelledAt = now
            memory.jobs[index].release = release
            directives.append(.cancel(job))
        }
        return directives
    }

    // MARK: Replacing

    private func needsSuccessor(_ job: Job, now: Double) -> Bool {
        guard job.isPlanned, let run = job.run, run.readyAt != nil else { return false }
        guard job.isCurrent(under: settings), run.defect == nil else { return true }
        guard job.sharedJob == nil else { return outlook.moving.contains(job.name) }
        // A suspension has moved the end, and only a listing of the running job says how far.
        guard run.activity != .suspended else { return false }
        guard !jobsWithUnconfirmedEnd.contains(job.name), let endsAt = run.endsAt else { return false }
        let secondsLeft = endsAt - now
        // The time since its start would include suspensions, and steps of the machine's clock.
        let walltime = run.clock.seconds(at: now) + secondsLeft
        guard secondsLeft <= successorLead(walltimeSeconds: walltime) else { return false }
        if let left = secondsUntilMaintenance(now: endsAt), left < shortestUsefulWalltime { return false }
        let isFallingIdle = now - memory.usedAt > settings.idleSeconds / 2 && memory.usedAt + settings.idleSeconds <= endsAt
        return !isFallingIdle || minimumServers(now: now) > 0
    }

    /// The lead covers the longest recent start. But it exceeds half the walltime only if most starts take that long, since one long wait would
    /// otherwise replace each job as soon as it answers.
    private func successorLead(walltimeSeconds walltime: Double) -> Double {
        let load = loadSeconds ?? Thresholds.defaultLoadSeconds
        let models = situation.jobDemand?.loadSeconds ?? 0
        let longest = (memory.queueSeconds.longest ?? 0) + (memory.loadSeconds.longest ?? load) + models
        let usual = (memory.queueSeconds.values.count > 1 ? queueSeconds : 0) + load + models
        let limit = max(Thresholds.successorLead(startSeconds: usual, walltimeSeconds: walltime), walltime / 2)
        return min(Thresholds.successorLead(startSeconds: longest, walltimeSeconds: walltime), limit)
    }

    /// Why a job whose server has not answered yet makes way for another, if it does.
    private func reasonToResubmit(_ job: Job, now: Double) -> String? {
        if settings.isExclusive, job.run?.needsSuccessor == true, !situation.busy.contains(job.name) {
            return "its settings have changed"
        }
        guard job.isPending else { return nil }
        guard job.isCurrent(under: settings) else { return "its settings have changed" }
        if avoidsHostsForNoReason(job, now: now) { return "no host is avoided any more" }
        guard let wait = job.wait, wait.cause != .ordinary else { return nil }
        if wait.cause == .unrunnable, job.configuredWalltimeSeconds != settings.walltimeSeconds {
            return "its settings have changed"
        }
        if wait.cause == .deferred, job.constraints.walltimeSeconds == nil, shortenedWalltime(now: now) != nil {
            return "its walltime does not fit before maintenance"
        }
        return nil
    }

    // MARK: Maintenance

    private func secondsUntilMaintenance(now: Double) -> Double? { situation.maintenanceAt.map { $0 - calendarTime(now) } }

    private var shortestUsefulWalltime: Double { max(2 * (loadSeconds ?? 0), Thresholds.minWalltimeSeconds) }

    /// The walltimes that a job may have now, in whole minutes; nil if the configured one fits before maintenance.
    private func shortenedWalltime(now: Double) -> ClosedRange<Int>? {
        guard let left = secondsUntilMaintenance(now: now), let configured = settings.walltimeSeconds,
            left < queueSeconds + Double(configured)
        else { return nil }
        let longest = Int(max(min(left, Double(configured)), Thresholds.minWalltimeSeconds) / 60) * 60
        // Schedulers may well choose the shortest.
        let shortest = Int((max(shortestUsefulWalltime, Double(longest) / 2) / 60).rounded(.up)) * 60
        return min(shortest, longest)...longest
    }

    /// Why this node may submit nothing now.
    func blockedReason(now: Double) -> String? {
        if let left = secondsUntilMaintenance(now: now), left < loadSeconds ?? 0 {
            return "its node's maintenance begins before a server could answer"
        }
        return situation.blockedReason
    }

    // MARK: Submitting

    /// Whether nothing keeps this node from submitting a job now.
    func maySubmit(now: Double) -> Bool {
        situation.delayReason == nil && situation.withdrawalReason == nil && blockedReason(now: now) == nil
            && schedulerError == nil && now >= memory.backoff.until
    }

    mutating func submitMissing(now: Double) -> [Directive] {
        let missing = missingJobs(now: now)
        guard missing > 0, maySubmit(now: now) else { return [] }
        guard settings.tenancy != nil || now - listing.endedAt <= maxListingAge && listing.beganAt >= warnedAt else {
            requireListing(since: max(now - 1, warnedAt))
            return []
        }
        return (0..<missing).map { _ in submit(now: now) }
    }

    /// A job that is being ended may be queued again at any moment, and then needs no successor.
    private var maxListingAge: Double {
        let mayBeRequeued = memory.jobs.contains { $0.isLive && $0.isEnding }
        return mayBeRequeued ? Thresholds.freshListingSeconds : Thresholds.maxListingAgeSeconds
    }

    private func missingJobs(now: Double) -> Int {
        var needed = fundedServers(now: now)
        // A server that nobody uses is replaced only for the minimum or a promise.
        let unused = memory.jobs.count { $0.isInterrupted && !isRecentlyUsed(now: now) || awaitsCause(ofEnd: $0, now: now) }
        if unused > 0 {
            let guaranteed = min(max(minimumServers(now: now), promisedServers(now: now)), needed)
            needed = max(needed - unused, guaranteed)
        }
        var missing = needed - situation.otherServers - memory.jobs.count(where: \.isPlanned)
        // After a failure, one job shows whether the next works.
        if memory.backoff.count > 0 { missing = min(missing, memory.jobs.contains(where: \.isPending) ? 0 : 1) }
        if settings.isExclusive, memory.jobs.contains(where: { !$0.hasEnded }) { return 0 }
        // Even with successors and draining jobs, the model never has more than twice its maximum.
        let held = memory.jobs.count { !$0.hasEnded && $0.release?.cancelledAt == nil && !$0.isEnding }
        return min(missing, 2 * settings.servers.max - held)
    }

    mutating func submit(now: Double) -> Directive {
        memory.serial += 1
        // With the time in it, a name is new even if the memory was lost.
        var job = Job(
            name: "\(memory.prefix)\(String(Int(now), radix: 36))-\(memory.serial)", submittedAt: now,
            reason: reasonForAnother(now: now), recipe: settings.recipe, visibleAt: .greatestFiniteMagnitude)
        let ownJobs = memory.jobs.count { $0.isPlanned && !$0.isForGuests }
        job.isForGuests = ownJobs + situation.otherServers >= ownServers(now: now)
        job.expectedSeconds = startSeconds
        job.contents = settings.contents
        job.configuredWalltimeSeconds = settings.walltimeSeconds
        job.constraints.walltimeSeconds = shortenedWalltime(now: now)
        job.constraints.avoidedHosts = memory.avoidedHosts.current(now: now)
        job.nodes = memory.jobs.last?.nodes ?? 1
        job.gpus = memory.jobs.last?.gpus
        job.sharedJob = settings.tenancy?.sharedJob
        if job.sharedJob != nil { job.costShare = memory.jobs.last?.costShare }
        memory.jobs.append(job)
        if settings.direct != nil { beginDirectRun(memory.jobs.count - 1, now: now) }
        return .submit(job)
    }

    private func reasonForAnother(now: Double) -> String {
        let leaving = memory.jobs.filter { $0.isLive && !$0.isPlanned }
        if let job = leaving.dropFirst(memory.jobs.count(where: \.isPending)).first {
            return "job \(job.id ?? job.name) \(reasonToReplace(job))"
        }
        let minimum = minimumServers(now: now)
        if memory.jobs.count(where: \.isPlanned) < minimum { return minimumReason(minimum).text }
        let reason = wantedServers(now: now).reason
        if case .demand = reason, case .fell = demandChange { return "it is in use" }
        return reason.text
    }

    private func reasonToReplace(_ job: Job) -> String {
        if job.isEnding { return "is being ended" }
        if job.run?.isSuspended == true { return "is suspended" }
        if job.isInterrupted { return "is neither listed nor heard from" }
        if let defect = job.run?.defect { return defect }
        guard job.isCurrent(under: settings), !job.isAtFormerScheduler else { return "has outdated settings" }
        return job.sharedJob == nil ? "nears its end" : "moves to another job"
    }
}
