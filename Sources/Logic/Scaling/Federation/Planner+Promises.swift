import Gossip

/// How a site releases a server in reliance on others.
///
/// The site asks the others, through gossip, to keep their servers until a certain time. It releases its server once the promised ones cover the
/// demand. A site that has promised releases nothing of that, so two sites never leave in reliance on each other.
extension Planner {
    func currentPromise(now: Double) -> Promise? {
        memory.promise.flatMap { Promise.isCurrent(until: $0.until, calendarTime: calendarTime(now)) ? $0 : nil }
    }

    func promisedServers(now: Double) -> Int { currentPromise(now: now)?.servers ?? 0 }

    // MARK: Staying

    mutating func promiseIfAsked(_ position: PlanPosition, now: Double) {
        guard position.own.servers.planned > 0, !position.plan.leaving.contains(member: position.me) else { return }
        for other in position.others {
            guard let until = other.servers.asksUntil, Promise.isCurrent(until: until, calendarTime: position.plan.now)
            else {
                continue
            }
            // Of two that ask, the one with the higher tiebreak goes.
            if lending.asksUntil == nil || other.tiebreak > position.own.tiebreak {
                promise(to: other.site, until: until, position, now: now)
            }
        }
    }

    private mutating func promise(to site: String, until: Double, _ position: PlanPosition, now: Double) {
        let plan = position.plan
        let own = position.own
        let neededSlots = plan.neededSlots { $0.runsAt.contains(member: position.me) }
        let needed = max(plan.servers(forSlots: neededSlots, at: position.me), 1)
        // The site pays for no more than it would keep anyway, unless it starts servers for the other one and can afford it.
        let isFunded = own.servers.hasBudget && (site == own.site || own.offer?.isFor(site) == true)
        let servers = min(needed, own.servers.planned, isFunded ? .max : minimumServers(now: now))
        guard servers > 0 else { return }

        let earlier = currentPromise(now: now)
        memory.promise = Promise(
            servers: max(servers, earlier?.servers ?? 0), until: max(until, earlier?.until ?? 0), site: site)
        lending.asksUntil = nil
        // It takes over the other's users, and with them their idle time.
        for flow in plan.flows where position.serves(flow) {
            memory.usedAt = max(memory.usedAt, lastUse(of: flow, now: now))
        }
        guard isFunded else { return }
        if site != own.site { memory.guestUseAt = now }
        memory.demanded = max(memory.demanded, servers)
    }

    // MARK: Leaving

    mutating func releaseIfSpare(_ position: PlanPosition, seconds: Double, now: Double) {
        let plan = position.plan
        let own = position.own.servers
        if isLateJobNeedless(position, now: now) {
            setDemand(max(own.planned, own.kept), "its job is late, and enough other servers answer")
            return
        }
        let canRelease = plan.canRelease(at: position.me) { reliableServers(of: plan.members[$0], own: own) }
        let releasers = plan.releasers
        countSpareTime(isSpare: canRelease || !releasers.isEmpty, seconds: seconds)
        guard canRelease || releasers.contains(position.me), lending.spareSeconds >= federationScaleDownDelay else {
            lending.asksUntil = nil
            return
        }
        if canRelease { releaseOneServer(position) } else { askOthersToStay(position, now: now) }
    }

    private func isLateJobNeedless(_ position: PlanPosition, now: Double) -> Bool {
        let plan = position.plan
        let own = position.own.servers
        guard wantedServers(now: now).count > max(own.planned, own.kept), hasLateJob(now: now) else { return false }
        return plan.members.contains { $0.servers.serving > 0 }
            && plan.suffices(around: position.me) { plan.members[$0].servers.serving }
    }

    /// The servers of another member on which this node may rely when it releases one.
    private func reliableServers(of other: FederationPlan.Member, own: ServerReport) -> Int {
        guard other.isReporting else {
            // It cannot promise. So it counts only if this node keeps a server, and has seen that its own requests fit into one fewer.
            return own.planned > 1 && meter.hasSpareServer ? other.servers.serving : 0
        }
        guard let asked = lending.asksUntil, other.servers.promisedUntil >= asked else { return 0 }
        let isPending = own.planned > own.serving
        return min(other.servers.promised, isPending ? other.servers.planned : other.servers.serving)
    }

    private mutating func countSpareTime(isSpare: Bool, seconds: Double) {
        let longestCount = federationScaleDownDelay + Thresholds.releaseSpacingSeconds
        let change = isSpare ? seconds : -Thresholds.needWeight * seconds
        lending.spareSeconds = min(max(lending.spareSeconds + change, 0), longestCount)
    }

    private mutating func releaseOneServer(_ position: PlanPosition) {
        let own = position.own.servers
        let staying = position.others.filter { reliableServers(of: $0, own: own) > 0 }.map(\.site)
        let reason =
            staying.isEmpty ? "fewer servers are enough" : "the servers at \(FederationPlan.list(staying)) are enough"
        setDemand(min(own.planned - 1, memory.demanded), reason)
        lending.asksUntil = nil
        lending.isHandingOver = own.planned == 1
        lending.spareSeconds = max(federationScaleDownDelay - Thresholds.releaseSpacingSeconds, 0)
    }

    private mutating func askOthersToStay(_ position: PlanPosition, now: Double) {
        let seconds = Thresholds.promiseSeconds(startSeconds: assumedStartSeconds)
        let left = (lending.asksUntil ?? 0) - position.plan.now
        guard !(seconds / 2...seconds + 1).contains(left), !isGivingWay(position, now: now) else { return }
        lending.asksUntil = (position.plan.now + seconds).rounded(.up)
    }

    /// Whether a site that comes first still asks for the promise that this one has given it.
    private func isGivingWay(_ position: PlanPosition, now: Double) -> Bool {
        guard let promise = currentPromise(now: now) else { return false }
        return position.others.contains {
            $0.site == promise.site && $0.servers.asksUntil ?? 0 > position.plan.now && $0.tiebreak > position.own.tiebreak
        }
    }
}
