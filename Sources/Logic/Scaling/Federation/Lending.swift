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

    /// Whether a plan would know more than the node's own measurements.
    var needsPlan: Bool { members.count > 1 || hasAbsentMembers || demands.contains { $0.demand.backlog > 0 } }
}

/// A plan, and this node's place in it.
struct PlanPosition: Sendable {
    let plan: FederationPlan
    let me: Int

    var own: FederationPlan.Member { plan.members[me] }
    var others: [FederationPlan.Member] { plan.members.indices.filter { $0 != me }.map { plan.members[$0] } }

    /// Whether this site starts servers for a flow.
    func serves(_ flow: FederationPlan.Flow) -> Bool { flow.startsAt.contains(member: me) }

    /// The sites whose users this one starts servers for.
    var users: String {
        let served = plan.flows.filter(serves)
        let active = served.filter(\.isActive)
        let named = active.isEmpty ? served : active
        return FederationPlan.list(named.map { $0.demand.isForGuests ? "other sites" : $0.origin })
    }
}

/// A site's word that it keeps some servers for a while, so that another may release one.
struct Promise: Codable, Sendable, Equatable {
    var servers: Int
    /// By the calendar.
    var until: Double
    /// The site that has asked for it.
    var site: String

    /// A promise that ends later than any that a site asks for comes from a wrong clock, or from a hostile peer.
    static func isCurrent(until: Double, calendarTime now: Double) -> Bool {
        now < until && until <= now + 2 * Thresholds.maxPromiseSeconds
    }
}

/// A number of servers that rises at once, and falls only after a while.
struct RecentPeak: Sendable {
    private(set) var servers = 0
    private var reachedAt: Double?

    /// - Parameter initial: what counts as needed until now, at the first call.
    mutating func observe(_ needed: Int, initial: Int, holdSeconds: Double, now: Double) {
        if let reachedAt, needed < servers, now - reachedAt <= holdSeconds { return }
        servers = reachedAt == nil ? max(needed, initial) : needed
        reachedAt = now
    }
}

/// A planner's part in the federation's plan, as far as it need not survive a restart.
struct Lending: Sendable {
    /// Nil while the node scales alone.
    var position: PlanPosition?
    var shortage = ShortageWatch()
    /// Seconds in which the federation could have done with a server fewer, less a multiple of those in which it could not.
    var spareSeconds = 0.0
    /// Until when the node asks the others to keep their servers, by the calendar.
    var asksUntil: Double?
    /// Whether the last server is being released because others take over its requests.
    var isHandingOver = false
    /// The most servers that the site's own users have needed lately, and all users for whom it starts servers.
    var ownPeak = RecentPeak()
    var fundedPeak = RecentPeak()
    /// The slots of a server when one last answered, and those of another site's, which are assumed until then.
    var slots: Int?
    var othersSlots = 0

    mutating func abandonRelease() {
        spareSeconds = 0
        asksUntil = nil
    }
}
