import Gossip

/// How a site that starts servers for others follows the federation's plan.
extension Planner {
    /// Whether other nodes have the model too, so that the federation's plan takes the place of the node's own measurements.
    var isPooled: Bool { lending.position?.plan.members.count ?? 0 > 1 }

    var federationScaleDownDelay: Double {
        Thresholds.federationScaleDownDelay(startSeconds: assumedStartSeconds, idleSeconds: settings.idleSeconds)
    }

    // MARK: What the node publishes

    package func report(now: Double) -> ServerReport {
        let wanted = wantedServers(now: now).count
        let canAdd = maySubmit(now: now) && !hasLateJob(now: now)
        // Others must take over before the budget's end takes these servers away.
        let isBudgetEnding = guestSecondsLeft < 2 * assumedStartSeconds
        let affordable = isBudgetEnding ? min(fundedServers(now: now), ownServers(now: now)) : fundedServers(now: now)

        var report = ServerReport()
        report.slots = lending.slots ?? lending.othersSlots
        report.serving = min(servingCount, wanted)
        report.planned = isBudgetEnding ? min(report.serving, affordable) : report.serving
        if canAdd {
            report.planned = max(report.planned, affordable)
            report.room = settings.servers.max - wanted
        }
        report.kept = max(
            minimumServers(now: now), promisedServers(now: now), situation.otherServers, hasExclusiveUsers(now: now) ? 1 : 0)
        report.hasBudget = hasGuestBudget && !isBudgetEnding
        if let promise = currentPromise(now: now) {
            report.promised = min(promise.servers, report.planned)
            report.promisedUntil = promise.until
        }
        report.asksUntil = lending.asksUntil
        report.lentNodeHours = (memory.guestHours.nodes * 100).rounded() / 100
        return report
    }

    /// Whether some of the model's users may go to no other site.
    private func hasExclusiveUsers(now: Double) -> Bool {
        now - (memory.exclusiveUseAt ?? -.infinity) < settings.idleSeconds
    }

    /// Whether a server is missing, and its job is blocked, or queued for much longer than the published start time.
    func hasLateJob(now: Double) -> Bool {
        guard servingCount < wantedServers(now: now).count else { return false }
        return memory.jobs.contains { job in
            guard job.isPlanned, let wait = job.wait else { return false }
            let queued = max(wait.startsAt ?? now, now) - job.submittedAt
            let limit = Thresholds.lateSeconds(startSeconds: job.expectedSeconds ?? Thresholds.defaultLoadSeconds)
            return job.isBlocked || queued > limit
        }
    }

    // MARK: Following the plan

    mutating func followFederation(seconds: Double, now: Double) {
        let hasOpenServer = memory.jobs.contains(where: \.acceptsRequests) || situation.otherServers > 0
        if hasOpenServer, !situation.answering.isEmpty { lending.slots = situation.load.slotsPerServer }
        if !memory.jobs.contains(where: \.isServing) { lending.isHandingOver = false }
        guard var state = situation.federation, let me = state.me, state.needsPlan, situation.withdrawalReason == nil else {
            lending.position = nil
            lending.abandonRelease()
            return
        }
        let answering = state.members.lazy.map(\.servers).filter { $0.serving > 0 && $0.slots > 0 }
        lending.othersSlots = answering.map(\.slots).min() ?? lending.othersSlots
        state.members[me].servers = report(now: now)
        state.members[me].isReporting = true
        let position = PlanPosition(plan: state.plan(now: calendarTime(now)), me: me)
        lending.position = position

        noteUsers(position, now: now)
        limitToFundedDemand(position, now: now)
        if isReliedOn(position) { memory.usedAt = now }
        let delay = Thresholds.federationScaleUpDelay(startSeconds: assumedStartSeconds)
        let added = lending.shortage.additions(in: position.plan, delaySeconds: delay)
        if !added.isEmpty, added[me] > 0, hasNewUsers(position, now: now) {
            addServers(added[me], position, now: now)
        } else if isPooled {
            promiseIfAsked(position, now: now)
            releaseIfSpare(position, seconds: seconds, now: now)
        }
    }

    /// When a flow last had a request, in the planner's time.
    func lastUse(of flow: FederationPlan.Flow, now: Double) -> Double {
        min(flow.demand.usedAt - situation.calendarOffsetSeconds, now)
    }

    /// Whether a request has come since a person last ended a job.
    private func hasNewUsers(_ position: PlanPosition, now: Double) -> Bool {
        demandForgottenAt == -.infinity
            || position.plan.flows.contains { position.serves($0) && lastUse(of: $0, now: now) > demandForgottenAt }
    }

    /// Records whose demand the servers are there for, which decides who pays for them.
    private mutating func noteUsers(_ position: PlanPosition, now: Double) {
        for flow in position.plan.flows where position.serves(flow) {
            let usedAt = flow.isActive || !position.plan.leaving.isEmpty ? now : lastUse(of: flow, now: now)
            if flow.isOwn(at: position.own) {
                memory.ownUseAt = max(memory.ownUseAt, usedAt)
            } else {
                memory.guestUseAt = max(memory.guestUseAt, usedAt)
            }
            if isPooled, flow.runsAt == .only(position.me) {
                memory.exclusiveUseAt = max(memory.exclusiveUseAt ?? 0, usedAt)
            }
        }
    }

    /// Returns a test for the flows whose servers this site pays for.
    private func funding(_ position: PlanPosition) -> (FederationPlan.Flow) -> Bool {
        let hasBudget = hasGuestBudget
        return { position.serves($0) && (hasBudget || $0.isOwn(at: position.own)) }
    }

    /// Limits the servers to the demand that this site pays for, so that a peer without consent cannot keep any running.
    private mutating func limitToFundedDemand(_ position: PlanPosition, now: Double) {
        let plan = position.plan
        let hold = Thresholds.peakHoldSeconds(scaleDownDelay: federationScaleDownDelay)
        let ownJobs = memory.jobs.count { $0.isPlanned && !$0.isForGuests }
        lending.ownPeak.observe(plan.ownServers(at: position.me), initial: ownJobs, holdSeconds: hold, now: now)

        var needed = plan.servers(forSlots: plan.neededSlots(for: funding(position)), at: position.me)
        if situation.load.waiting > situation.load.waitingBatch { needed = max(needed, memory.demanded) }
        lending.fundedPeak.observe(needed, initial: memory.demanded, holdSeconds: hold, now: now)

        let ownLimit = max(ownServers(now: now), 1)
        let fundedLimit = max(lending.fundedPeak.servers, 1)
        if !hasGuestBudget, memory.demanded > ownLimit {
            setDemand(ownLimit, budgetIsSpent)
        } else if memory.demanded > fundedLimit {
            setDemand(fundedLimit, "fewer servers are enough")
        }
    }

    /// Whether the plan counts on this site's servers beside others that answer. They are then not idle, although they may have no request yet.
    private func isReliedOn(_ position: PlanPosition) -> Bool {
        let plan = position.plan
        let isFunded = funding(position)
        let hasFundedDemand = plan.neededSlots(for: isFunded) >= 1
        return plan.groups.contains { group in
            guard group.members.contains(member: position.me) else { return false }
            guard hasFundedDemand || group.needsHandover && plan.flows.contains(where: isFunded) else { return false }
            let isShortWithoutMe = plan.isShort(group) { $0 == position.me ? 0 : plan.members[$0].servers.planned }
            return isShortWithoutMe && plan.servingSlots(at: group.members.subtracting(.only(position.me))) > 0
        }
    }

    private mutating func addServers(_ count: Int, _ position: PlanPosition, now: Double) {
        let plan = position.plan
        let reason =
            plan.leaving.isEmpty
            ? "no site had room for the users of \(position.users)"
            : "maintenance is announced at \(plan.sites(plan.leaving.indices))"
        setDemand(min(wantedServers(now: now).count + count, settings.servers.max), reason)
        memory.usedAt = now
        lending.shortage = ShortageWatch()
        lending.isHandingOver = false
        lending.abandonRelease()
    }

    // MARK: For operators

    /// Why a job is kept now; nil if it is not.
    package func purpose(of job: Job, now: Double) -> String? {
        guard job.isLive, !job.isSurplus else { return nil }
        if let demand = situation.jobDemand { return demand.held[job.name] == nil ? "it is empty" : "it has models" }
        guard let rank = memory.jobs.filter(\.isPlanned).firstIndex(of: job) else {
            return "its successor does not answer yet"
        }
        let minimum = minimumServers(now: now)
        if rank < minimum { return minimumReason(minimum).text }
        if let promise = currentPromise(now: now), rank < promise.servers {
            return "it is promised to \(promise.site) for another \(Int(promise.until - calendarTime(now))) s"
        }
        if let position = lending.position {
            let plan = position.plan
            if rank == 0, hasExclusiveUsers(now: now) { return "some of its users may go nowhere else" }
            if !plan.leaving.isSubset(of: .only(position.me)) { return "maintenance is announced at another site" }
            if plan.releasers.contains(position.me) { return "it is spare, and is released once others promise to stay" }
            if plan.neededSlots(for: position.serves) > 0 { return "the users of \(position.users) need it" }
        }
        if situation.load.isInUse { return "it is in use" }
        return "it is released after \(Int(settings.idleSeconds)) s without a request"
    }
}
