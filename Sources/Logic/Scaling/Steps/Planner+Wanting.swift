/// How many servers the model should have, and why.
extension Planner {
    package struct WantedServers: Sendable, Equatable {
        package enum Reason: Sendable, Equatable {
            case withdrawn(String)
            case kept
            case minimum(Int)
            case promised(to: String)
            case demand(String)

            package var text: String {
                switch self {
                case .withdrawn(let text), .demand(let text): text
                case .kept: "it is kept running"
                case .minimum(let count): "it has a minimum of \(count)"
                case .promised(let site): "it is promised to \(site)"
                }
            }
        }

        package let count: Int
        package let reason: Reason
    }

    /// The number of servers that the model should have: the highest of its minimum, its demand and its promise, up to its maximum.
    package func wantedServers(now: Double) -> WantedServers {
        if let reason = situation.withdrawalReason { return WantedServers(count: 0, reason: .withdrawn(reason)) }
        let minimum = minimumServers(now: now)
        let demanded = min(memory.demanded, settings.servers.max)
        let promised = min(promisedServers(now: now), settings.servers.max)
        if minimum > 0, minimum >= demanded, minimum >= promised {
            return WantedServers(count: minimum, reason: minimumReason(minimum))
        }
        if promised > demanded, let promise = memory.promise {
            return WantedServers(count: promised, reason: .promised(to: promise.site))
        }
        return WantedServers(count: demanded, reason: .demand(demandChange.text))
    }

    /// The most servers that the settings call for between now and the time when a new one would answer.
    func minimumServers(now: Double) -> Int {
        let local = calendarTime(now) + situation.utcOffsetSeconds
        let scheduled =
            settings.servers.schedule.isEmpty
            ? settings.servers.min : settings.servers.highestMinimum(from: local, to: local + (startSeconds ?? 0))
        return min(max(scheduled, isKept ? 1 : 0), settings.servers.max)
    }

    func minimumReason(_ minimum: Int) -> WantedServers.Reason { isKept && minimum == 1 ? .kept : .minimum(minimum) }

    // MARK: Who pays

    /// How long a request counts as a reason for a job.
    private var interestSeconds: Double { max(settings.idleSeconds, Thresholds.minInterestSeconds) }

    func isRecentlyUsed(now: Double) -> Bool { now - memory.usedAt <= Thresholds.recentUseSeconds }
    func isWantedByGuests(now: Double) -> Bool { now - memory.guestUseAt < interestSeconds }

    /// How many of the wanted servers the site needs for itself.
    func ownServers(now: Double) -> Int {
        // A shared job's models answer for their guests.
        guard situation.jobDemand == nil else { return memory.demanded }
        let minimum = minimumServers(now: now)
        guard now - memory.ownUseAt < interestSeconds else { return minimum }
        let byPlan = lending.position == nil ? 0 : lending.ownPeak.servers
        let share = Double(memory.demanded) * meter.shares.own
        let byShare = isPooled ? 0 : Int((share - Thresholds.serverTolerance).rounded(.up))
        return max(byPlan, byShare, 1, minimum)
    }

    /// How many of the wanted servers someone may spend hours on.
    func fundedServers(now: Double) -> Int {
        let wanted = wantedServers(now: now).count
        return isWantedByGuests(now: now) && hasGuestBudget ? wanted : min(wanted, ownServers(now: now))
    }

    /// Whether guests have enough hours left for a job to reach its first answer, and to drain.
    var hasGuestBudget: Bool {
        guard settings.guestBudget != GuestBudget() else { return true }
        // A budget of a few minutes is not all kept for draining.
        let drainSeconds = min(Thresholds.budgetDrainSeconds, secondsOfOneJob(after: Hours()) / 4)
        return secondsOfOneJob(after: memory.guestHours) > max(loadSeconds ?? 0, drainSeconds)
    }

    /// For how long the guests' budget pays for a job like the last one.
    func secondsOfOneJob(after spent: Hours) -> Double {
        let cost = memory.jobs.last?.cost
        return settings.guestBudget.secondsLeft(after: spent, nodes: cost?.nodes ?? 1, gpus: cost?.gpus ?? 0)
    }

    /// For how long the jobs that run for guests can go on.
    var guestSecondsLeft: Double {
        guard settings.guestBudget != GuestBudget() else { return .infinity }
        let jobs = memory.jobs.filter { $0.isForGuests && ($0.isLive || $0.run?.isReporting == true) }
        guard !jobs.isEmpty else { return .infinity }
        let nodes = jobs.reduce(0) { $0 + $1.cost.nodes }
        let gpus = jobs.reduce(0) { $0 + $1.cost.gpus }
        return settings.guestBudget.secondsLeft(after: memory.guestHours, nodes: nodes, gpus: gpus)
    }

    // MARK: Demand

    enum DemandChange: Sendable {
        case rose(String)
        case fell(String)

        var text: String {
            switch self {
            case .rose(let text), .fell(let text): text
            }
        }
    }

    mutating func setDemand(_ servers: Int, _ reason: String) {
        demandChange = servers > memory.demanded ? .rose(reason) : .fell(reason)
        if memory.demanded == 0 || servers == 0 {
            memory.isDemandMet = nil
            memory.announcedStartAt = nil
        }
        memory.demanded = servers
    }

    mutating func noteUse(_ arrivals: Arrivals, now: Double) {
        memory.usedAt = now
        if arrivals.own > 0 { memory.ownUseAt = now }
        if arrivals.guests > 0 { memory.guestUseAt = now }
    }

    /// Adjusts the demand to the requests at this site's own servers.
    mutating func followLoad(seconds: Double, now: Double) {
        var load = situation.load
        // The federation's plan knows what batches need.
        if lending.position != nil { load.waiting -= load.waitingBatch }
        if load.isInUse, servingCount > 0, !lending.isHandingOver {
            noteUse(load.arrivals, now: now)
            graceUntil = 0
            if memory.demanded == 0 { setDemand(1, "it is in use") }
            memory.isDemandMet = true
        }
        let wanted = wantedServers(now: now).count
        meter.observe(load, servers: wanted, seconds: seconds)
        scaleUpIfQueueing(from: wanted, slots: load.slotsPerServer)
        if lending.position == nil { scaleDownIfSpare(from: wanted, slots: load.slotsPerServer) }
        noteAnnouncedStart(now: now)
        scaleToZeroIfIdle(now: now)
    }

    /// Records the scheduler's estimated start, which a waiting request gets in its response.
    private mutating func noteAnnouncedStart(now: Double) {
        guard now - usage.askedAt <= Thresholds.recentUseSeconds, memory.demanded > 0 else { return }
        let startsAt = memory.jobs.filter(\.isPlanned).compactMap { $0.wait?.startsAt }.min()
        if let startsAt { memory.announcedStartAt = max(startsAt, memory.announcedStartAt ?? 0) }
    }

    private mutating func scaleUpIfQueueing(from wanted: Int, slots: Int) {
        let delay =
            isPooled
            ? Thresholds.fallbackScaleUpDelay(startSeconds: assumedStartSeconds)
            : Thresholds.scaleUpDelay(startSeconds: assumedStartSeconds)
        let fundedShare = meter.shares.own + (hasGuestBudget ? meter.shares.guests : 0)
        guard let needed = meter.takeShortage(after: delay, share: fundedShare, slots: slots), servingCount >= wanted else {
            return
        }
        let next = min(needed, Thresholds.maxScaleUpRate * servingCount, settings.servers.max)
        if next > wanted { setDemand(next, "requests have queued for \(Int(delay)) s") }
    }

    private mutating func scaleDownIfSpare(from wanted: Int, slots: Int) {
        // A job that still waits in the queue costs nothing to give up.
        let started = memory.jobs.count { $0.isLive && $0.run != nil } + situation.otherServers
        let delay =
            started < wanted
            ? Thresholds.scaleUpDelay(startSeconds: assumedStartSeconds)
            : Thresholds.scaleDownDelay(startSeconds: assumedStartSeconds, idleSeconds: settings.idleSeconds)
        guard let enough = meter.takeSurplus(after: delay, slots: slots), max(enough, 1) < memory.demanded else { return }
        setDemand(max(enough, 1), "fewer servers have been enough for \(Int(delay)) s")
    }

    private mutating func scaleToZeroIfIdle(now: Double) {
        let isAwaited = servingCount == 0 && memory.isDemandMet != true
        let idleSeconds = isAwaited ? interestSeconds : settings.idleSeconds
        guard memory.demanded > 0, now >= max(graceUntil, direct.stopRetryAt), now - memory.usedAt >= idleSeconds else {
            return
        }
        let isLoading = memory.jobs.contains { $0.isPending && $0.run != nil }
        let isAnnounced = now < (memory.announcedStartAt ?? -.infinity) + idleSeconds
        if isAwaited, isLoading || isAnnounced && memory.jobs.contains(where: \.isPending) { return }
        setDemand(0, "no request for \(Int(idleSeconds)) s")
    }
}
