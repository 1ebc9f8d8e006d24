import Gossip

/// What a node knows of a model in the federation.
package struct FederationState: Sendable {
    package var members: [FederationPlan.Member] = []
    package var demands: [(origin: String, demand: ModelDemand)] = []
    /// This node's index in `members`, if it is one.
    package var me: Int?
    /// Whether other nodes offer the model, but are gone or drained for now.
    package var hasAbsentMembers = false

    package init() {}

    package func plan(now: Double) -> FederationPlan { FederationPlan(members, demands: demands, now: now) }
}

/// A site's word that it keeps some servers for a while, so that another may release one.
struct Promise: Codable, Sendable, Equatable {
    var servers: Int
    var until: Double
    /// The site that has asked for it.
    var site: String
}

/// A number of servers that rises at once, and falls only after a while.
struct RecentPeak: Sendable {
    private(set) var servers = 0
    private var reachedAt: Double?

    /// - Parameter initial: what counts as needed until now, at the first call.
    mutating func observe(_ needed: Int, initial: Int, holdSeconds: Double, now: Double) {
        guard let reachedAt else { return (servers, self.reachedAt) = (max(needed, initial), now) }
        if needed >= servers || now - reachedAt > holdSeconds { (servers, self.reachedAt) = (needed, now) }
    }
}

/// A planner's part in the federation's plan, as far as it need not survive a restart.
struct Lending: Sendable {
    /// The latest plan, and this node's index in it; nil while the node scales alone.
    var plan: (plan: FederationPlan, me: Int)?
    var shortage = ShortageWatch()
    /// Seconds in which the federation could have done with a server fewer, less ten times those in which it could not.
    var spareSeconds = 0.0
    var asksUntil: Double?
    /// Whether the last server is being released because others take over its requests.
    var isYielding = false
    /// The most servers that the site's own users have needed lately, and all users for whom it starts servers.
    var ownPeak = RecentPeak()
    var fundedPeak = RecentPeak()
    /// The slots of a server when one last answered, and those of another site's, which are assumed until then.
    var slots: Int?
    var othersSlots = 0
}

/// How a site that starts servers for others follows the federation's plan.
///
/// A release takes a handshake through gossip: the site asks the others to stay until a certain time, and goes once those that have promised it
/// are enough. A site that has promised releases nothing of that, so two sites never leave in reliance on each other.
extension Planner {
    /// The longest promise that a site asks for or gives.
    private static let maxPromiseSeconds = 900.0
    /// The time between two releases, in which the others see the first.
    private static let releaseSpacingSeconds = 60.0

    private var expectedStartSeconds: Double { startSeconds ?? Self.defaultLoadSeconds }

    /// The servers that other sites were promised.
    func promisedServers(now: Double) -> Int { memory.promise.map { now < $0.until ? $0.servers : 0 } ?? 0 }

    // MARK: What the node publishes

    package func report(now: Double) -> ServerReport {
        var report = ServerReport()
        let wanted = wantedServers(now: now)
        let answering = memory.jobs.count(where: \.isServing) + situation.otherServers
        let canSubmit =
            situation.hindrance == nil && situation.withdrawal == nil && schedulerError == nil && now >= memory.pausedUntil
            && !hasLateJob(now: now)
        // Others must take over before the budget's end takes these servers away.
        let isRunningOut = guestSecondsLeft < 2 * expectedStartSeconds
        let affordable = min(fundedServers(now: now), isRunningOut ? ownServers(now: now) : .max)
        report.serving = min(answering, wanted)
        report.planned = max(isRunningOut ? min(report.serving, affordable) : report.serving, canSubmit ? affordable : 0)
        let isBound = now - (memory.boundUseAt ?? -.infinity) < settings.idleSeconds
        report.kept = max(minimum(now: now), promisedServers(now: now), situation.otherServers, isBound ? 1 : 0)
        report.room = canSubmit ? settings.servers.max - wanted : 0
        report.hasBudget = hasGuestBudget && !isRunningOut
        if let promise = memory.promise, now < promise.until {
            (report.promised, report.promisedUntil) = (min(promise.servers, report.planned), promise.until)
        }
        (report.slots, report.asksUntil) = (lending.slots ?? lending.othersSlots, lending.asksUntil)
        report.lentNodeHours = (memory.guestNodeHours * 100).rounded() / 100
        return report
    }

    /// Whether a server is missing, and its job is queued for much longer than the published start time.
    private func hasLateJob(now: Double) -> Bool {
        guard memory.jobs.count(where: \.isServing) + situation.otherServers < wantedServers(now: now) else { return false }
        return memory.jobs.contains { job in
            guard job.counts, case .queued(_, let startsAt) = job.phase else { return false }
            let queued = max(startsAt ?? now, now) - job.submittedAt
            return queued > (job.expectedSeconds ?? Self.defaultLoadSeconds) * 1.5 + 60
        }
    }

    /// For how long the jobs that run for guests can go on.
    var guestSecondsLeft: Double {
        let nodes = memory.jobs.reduce(0) { $0 + ($1.isLive && $1.isForGuests ? $1.nodes : 0) }
        guard let budget = settings.nodeHoursPerDay, nodes > 0 else { return .infinity }
        return (budget - memory.guestNodeHours) * 3600 / Double(nodes)
    }

    // MARK: Following the plan

    /// Whether other nodes have the model too, so that the federation's plan takes the place of the node's own measurements.
    var isPooled: Bool { lending.plan.map { $0.plan.members.count > 1 } ?? false }

    mutating func followFederation(seconds: Double, now: Double) {
        if situation.answering.isEmpty == false, memory.jobs.contains(where: \.acceptsRequests) || situation.otherServers > 0
        {
            lending.slots = situation.load.slotsPerServer
        }
        if !memory.jobs.contains(where: \.isServing) { lending.isYielding = false }
        guard var state = situation.federation, let me = state.me, situation.withdrawal == nil,
            state.members.count > 1 || state.hasAbsentMembers || state.demands.contains(where: { $0.demand.backlog > 0 })
        else { return (lending.plan, lending.asksUntil, lending.spareSeconds) = (nil, nil, 0) }
        let answering = state.members.lazy.map(\.servers).filter { $0.serving > 0 && $0.slots > 0 }
        lending.othersSlots = answering.map(\.slots).min() ?? lending.othersSlots
        (state.members[me].servers, state.members[me].isReporting) = (report(now: now), true)
        let plan = state.plan(now: now)
        lending.plan = (plan, me)
        noteUsers(in: plan, me: me)
        limitToFundedDemand(in: plan, me: me)
        let added = lending.shortage.additions(in: plan, patience: max(expectedStartSeconds / 20, 10))
        if !added.isEmpty, added[me] > 0 {
            add(added[me], for: plan, me: me)
        } else if isPooled {
            promiseIfAsked(in: plan, me: me)
            releaseIfSpare(in: plan, me: me, seconds: seconds)
        }
    }

    /// Records whose demand the servers are there for, which decides who pays for them.
    private mutating func noteUsers(in plan: FederationPlan, me: Int) {
        for flow in plan.flows where flow.startsAt & plan.bit(me) != 0 {
            let isActive = flow.demand.mean > 0 || flow.demand.backlog > 0
            let usedAt = isActive || plan.leaving != 0 ? plan.now : min(flow.demand.usedAt, plan.now)
            if flow.isOwn(at: plan.members[me]) {
                memory.ownUseAt = max(memory.ownUseAt, usedAt)
            } else {
                memory.guestUseAt = max(memory.guestUseAt, usedAt)
            }
            if flow.runsAt == plan.bit(me), isPooled { memory.boundUseAt = max(memory.boundUseAt ?? 0, usedAt) }
        }
    }

    /// Limits the servers to the demand that this site pays for, so that a peer without consent cannot keep any running.
    private mutating func limitToFundedDemand(in plan: FederationPlan, me: Int) {
        let (now, hasBudget, hold) = (plan.now, hasGuestBudget, 4 * calmSeconds)
        func isFunded(_ flow: FederationPlan.Flow) -> Bool {
            flow.startsAt & plan.bit(me) != 0 && (hasBudget || flow.isOwn(at: plan.members[me]))
        }
        let ownJobs = memory.jobs.count { $0.counts && !$0.isForGuests }
        lending.ownPeak.observe(plan.ownServers(at: me), initial: ownJobs, holdSeconds: hold, now: now)
        let need = plan.need(of: isFunded)
        let isQueueing = situation.load.waiting > situation.load.waitingBatch
        lending.fundedPeak.observe(
            max(plan.servers(for: need, at: me), isQueueing ? memory.demanded : 0), initial: memory.demanded,
            holdSeconds: hold, now: now)
        if !hasBudget, case let limit = max(ownServers(now: now), 1), memory.demanded > limit {
            setDemand(limit, "the node-hours per day for other sites are spent")
        } else if case let limit = max(lending.fundedPeak.servers, 1), memory.demanded > limit {
            setDemand(limit, "fewer servers are enough")
        }
        // A server that has no requests yet must not be released as idle while the plan counts on it.
        let isReliedOn = plan.pools.contains { pool in
            (need >= 1 || pool.isHandedOver && plan.flows.contains(where: isFunded)) && pool.members & plan.bit(me) != 0
                && plan.isShort(pool) { $0 == me ? 0 : plan.members[$0].servers.planned }
                && plan.slots(at: pool.members & ~plan.bit(me)) { plan.members[$0].servers.serving } > 0
        }
        if isReliedOn { memory.usedAt = now }
    }

    private mutating func add(_ count: Int, for plan: FederationPlan, me: Int) {
        let leaving = plan.indices(plan.leaving).map { plan.members[$0].site }
        let reason =
            leaving.isEmpty
            ? "no site had room for the users of \(users(in: plan, me: me))"
            : "maintenance is announced at \(FederationPlan.list(leaving))"
        setDemand(min(wantedServers(now: plan.now) + count, settings.servers.max), reason)
        memory.usedAt = plan.now
        (lending.shortage, lending.spareSeconds, lending.asksUntil, lending.isYielding) = (ShortageWatch(), 0, nil, false)
    }

    private func users(in plan: FederationPlan, me: Int) -> String {
        let paid = plan.flows.filter { $0.startsAt & plan.bit(me) != 0 }
        let active = paid.filter { $0.demand.mean > 0 || $0.demand.backlog > 0 }
        return FederationPlan.list(
            (active.isEmpty ? paid : active).map { $0.demand.isForGuests ? "other sites" : $0.origin })
    }

    private mutating func promiseIfAsked(in plan: FederationPlan, me: Int) {
        let own = plan.members[me]
        guard own.servers.planned > 0, plan.leaving & plan.bit(me) == 0 else { return }
        for (index, other) in plan.members.enumerated() where index != me {
            guard let until = other.servers.asksUntil, until > plan.now, until <= plan.now + 2 * Self.maxPromiseSeconds,
                // Of two that ask, one gives way.
                lending.asksUntil == nil || other.tiebreak > own.tiebreak
            else { continue }
            let needed = max(plan.servers(for: plan.need { $0.runsAt & plan.bit(me) != 0 }, at: me), 1)
            // It pays for no more than it would keep anyway, unless it starts servers for that site and can afford it.
            let isGranted = own.servers.hasBudget && (other.site == own.site || own.offer?.isFor(other.site) == true)
            let servers = min(needed, own.servers.planned, isGranted ? .max : minimum(now: plan.now))
            guard servers > 0 else { continue }
            let standing = memory.promise.flatMap { $0.until > plan.now ? $0 : nil }
            memory.promise = Promise(
                servers: max(servers, standing?.servers ?? 0), until: max(until, standing?.until ?? 0), site: other.site)
            lending.asksUntil = nil
            if isGranted, other.site != own.site { memory.guestUseAt = plan.now }
            // It takes over the other's users, and with them their idle time.
            let latest = plan.flows.lazy.filter { $0.startsAt & plan.bit(me) != 0 }.map(\.demand.usedAt).max() ?? 0
            memory.usedAt = max(memory.usedAt, min(latest, plan.now))
            memory.demanded = max(memory.demanded, isGranted ? servers : 0)
        }
    }

    /// How long a server must have been spare to be released.
    private var calmSeconds: Double { min(max(expectedStartSeconds / 2, 30), 900, max(settings.idleSeconds, 10)) }

    private mutating func releaseIfSpare(in plan: FederationPlan, me: Int, seconds: Double) {
        let (now, own) = (plan.now, plan.members[me].servers)
        let wanted = wantedServers(now: now)
        if wanted > max(own.planned, own.kept), hasLateJob(now: now),
            plan.suffices(around: me, servers: { plan.members[$0].servers.serving }),
            plan.members.contains(where: { $0.servers.serving > 0 })
        {
            return setDemand(max(own.planned, own.kept), "its job is late, and enough other servers answer")
        }
        let releasers = plan.releasers
        // Servers that nobody promises count only once this node has seen that it could do without its own last but one.
        func remaining(_ index: Int) -> Int {
            let other = plan.members[index]
            guard other.isReporting else { return own.planned > 1 && meter.hasSpareServer ? other.servers.serving : 0 }
            guard let asked = lending.asksUntil, other.servers.promisedUntil >= asked else { return 0 }
            return min(other.servers.promised, own.planned > own.serving ? other.servers.planned : other.servers.serving)
        }
        let canGo = plan.canRelease(at: me, remaining: remaining)
        let rank = releasers.firstIndex(of: me) ?? (canGo ? 0 : nil)
        let isSpare = !releasers.isEmpty || canGo
        let limit = calmSeconds + Double(plan.members.count) * Self.releaseSpacingSeconds
        lending.spareSeconds =
            isSpare ? min(lending.spareSeconds + seconds, limit) : max(lending.spareSeconds - 10 * seconds, 0)
        // Those behind the first wait longer, and so act only if it does not.
        guard let rank, lending.spareSeconds >= calmSeconds + Double(rank) * Self.releaseSpacingSeconds else {
            return lending.asksUntil = nil
        }
        if canGo {
            let staying = plan.members.indices.filter { $0 != me && remaining($0) > 0 }.map { plan.members[$0].site }
            setDemand(
                min(own.planned - 1, memory.demanded),
                staying.isEmpty ? "fewer servers are enough" : "the servers at \(FederationPlan.list(staying)) are enough")
            (lending.asksUntil, lending.isYielding) = (nil, own.planned == 1)
            lending.spareSeconds = max(calmSeconds - Self.releaseSpacingSeconds, 0)
        } else if (lending.asksUntil ?? 0) - now < promiseSeconds / 2, !isGivingWay(in: plan, me: me) {
            lending.asksUntil = (now + promiseSeconds).rounded(.up)
        }
    }

    /// Whether a site that comes first still asks for the promise that this one has given it.
    private func isGivingWay(in plan: FederationPlan, me: Int) -> Bool {
        promisedServers(now: plan.now) > 0
            && plan.members.contains {
                $0.site == memory.promise?.site && $0.servers.asksUntil ?? 0 > plan.now
                    && $0.tiebreak > plan.members[me].tiebreak
            }
    }

    /// Long enough to start a server again.
    private var promiseSeconds: Double { min(max(expectedStartSeconds, 120), Self.maxPromiseSeconds) }

    // MARK: For operators

    /// Why a job is kept now; nil if it is not.
    package func purpose(of job: Job, now: Double) -> String? {
        guard job.isLive, !job.isSurplus else { return nil }
        guard let rank = memory.jobs.filter(\.counts).firstIndex(of: job) else { return "its successor does not answer yet" }
        if rank < minimum(now: now) { return minimumReason(now: now) }
        if rank < promisedServers(now: now), let promise = memory.promise {
            return "it is promised to \(promise.site) for another \(Int(promise.until - now)) s"
        }
        if let (plan, me) = lending.plan {
            if rank == 0, now - (memory.boundUseAt ?? -.infinity) < settings.idleSeconds {
                return "some of its users may go nowhere else"
            }
            if plan.leaving & ~plan.bit(me) != 0 { return "maintenance is announced at another site" }
            if plan.releasers.contains(me) { return "it is spare, and is released once others promise to stay" }
            if plan.need(of: { $0.startsAt & plan.bit(me) != 0 }) > 0 {
                return "the users of \(users(in: plan, me: me)) need it"
            }
        }
        if situation.load.isInUse { return "it is in use" }
        return "it is released after \(Int(settings.idleSeconds)) s without a request"
    }
}
