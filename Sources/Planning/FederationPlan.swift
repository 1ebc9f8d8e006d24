import Gossip

/// What the federation needs of one model: which nodes add servers, and which may release one.
///
/// It is a pure function of what the nodes publish, so all of them come to the same result. It commands nothing: each node acts only on its own
/// part, within its own rules. Sets of members are bit masks of their indices.
package struct FederationPlan: Sendable {
    /// A node that offers the model, and is neither gone nor drained.
    package struct Member: Sendable {
        package let site: String
        /// Orders members that are otherwise equal, in the same way at every node.
        let tiebreak: UInt64
        package var servers = ServerReport()
        /// Whether it has published `servers`. Otherwise they are inferred from its load, and it promises nothing.
        package var isReporting = false
        package var offer: StartOffer?
        /// When its announced maintenance begins.
        package var leavesAt: Double?

        package init(site: String, tiebreak: UInt64) { (self.site, self.tiebreak) = (site, tiebreak) }
    }

    /// Requests that may run at the same members.
    struct Flow: Sendable {
        let origin: String
        let demand: ModelDemand
        let runsAt: UInt64
        /// The members that start servers for it.
        let startsAt: UInt64

        func isOwn(at member: Member) -> Bool { origin == member.site && !demand.isForGuests }
    }

    /// A set of members, with the demand that can go nowhere else.
    struct Pool: Sendable {
        let members: UInt64
        let need: Double
        /// The requests that ran at once at servers that have been lost.
        let meanBeforeLoss: Double
        /// Whether it needs a server even without a request, because the ones that it has are about to leave.
        let isHandedOver: Bool
    }

    package private(set) var members: [Member]
    private(set) var flows: [Flow] = []
    private(set) var pools: [Pool] = []
    /// The members whose maintenance begins so soon that others have to start now.
    private(set) var leaving: UInt64 = 0
    let now: Double

    /// The slots kept free, in standard deviations of the demand.
    private static let headroom = 3.5
    /// A release must leave this multiple of the need, so that noise does not bring the server back.
    private static let releaseMargin = 1.05
    /// Batches leave an eighth of the slots free.
    private static let batchFactor = 8.0 / 7
    /// A queue overstates the demand, so servers are planned for at most this multiple of the slots that answer. A single server is
    /// joined by one more.
    static let maxGrowth = 5.0
    /// The slots by which demand may exceed the servers.
    private static let tolerance = 0.25
    private static let maxPools = 128
    private static let maxAdditions = 64

    /// - Parameters:
    ///   - members: at most 64, in any order.
    ///   - demands: each with the site of the node that has signed it.
    package init(_ members: [Member], demands: [(origin: String, demand: ModelDemand)], now: Double) {
        (self.members, self.now) = (members, now)
        let usualSlots = members.lazy.map(\.servers.slots).filter { $0 > 0 }.min() ?? 1
        for index in members.indices where members[index].servers.slots == 0 {
            self.members[index].servers.slots = usualSlots
        }
        let longestStart = min(members.lazy.compactMap { $0.offer?.seconds }.max() ?? 0, 7200)
        leaving = mask { ($0.leavesAt ?? .infinity) - now <= 2 * longestStart + 60 }
        for (origin, demand) in demands { addFlow(demand, from: origin) }
        // A model that a site keeps running is expected to be there, however long ago it was used.
        for index in indices(leaving) where members[index].servers.serving > 0 {
            guard !flows.contains(where: { $0.runsAt & bit(index) != 0 }) else { continue }
            addFlow(ModelDemand(id: "", sites: members.map(\.site)), from: members[index].site)
        }
        pools = poolMasks.map { set in
            let isHandedOver = set & ~leaving != 0 && indices(set & leaving).contains { members[$0].servers.serving > 0 }
            let meanBeforeLoss = flows.reduce(0) { $1.runsAt & ~set == 0 ? $0 + ($1.demand.meanBeforeLoss ?? 0) : $0 }
            return Pool(
                members: set, need: need { $0.runsAt & ~set == 0 }, meanBeforeLoss: meanBeforeLoss,
                isHandedOver: isHandedOver)
        }
    }

    private mutating func addFlow(_ demand: ModelDemand, from origin: String) {
        let runsAt = mask { demand.sites.contains($0.site) }
        let startsAt = mask { member in
            guard let offer = member.offer, !demand.unfunded.contains(member.site) else { return false }
            return origin == member.site || offer.isFor(origin)
        }
        if runsAt != 0 { flows.append(Flow(origin: origin, demand: demand, runsAt: runsAt, startsAt: startsAt & runsAt)) }
    }

    /// All demand can be placed if that of each of these sets fits into it (Hall's theorem). The smallest come first.
    private var poolMasks: [UInt64] {
        let given = Set(flows.map(\.runsAt)).sorted()
        var (all, next) = (given, 0)
        while next < all.count {
            for other in given where all.count < Self.maxPools && all[next] & other != 0 && !all.contains(all[next] | other)
            {
                all.append(all[next] | other)
            }
            next += 1
        }
        return all.sorted { ($0.nonzeroBitCount, $0) < ($1.nonzeroBitCount, $1) }
    }

    func bit(_ index: Int) -> UInt64 { 1 << UInt64(index) }
    func indices(_ set: UInt64) -> some Sequence<Int> { members.indices.lazy.filter { set >> UInt64($0) & 1 == 1 } }

    private func mask(_ condition: (Member) -> Bool) -> UInt64 {
        members.indices.reduce(0) { condition(members[$1]) ? $0 | bit($1) : $0 }
    }

    /// The slots with which few of these flows' requests wait.
    func need(of isIncluded: (Flow) -> Bool) -> Double {
        var (mean, variance, backlog) = (0.0, 0.0, 0.0)
        for flow in flows where isIncluded(flow) {
            (mean, backlog) = (mean + flow.demand.mean, backlog + flow.demand.backlog)
            // A step in the demand would otherwise pass for lasting noise.
            variance += min(flow.demand.variance, 2 * flow.demand.mean)
        }
        return max(mean + Self.headroom * variance.squareRoot(), backlog > 0 ? (mean + backlog) * Self.batchFactor : 0)
    }

    /// The members of a pool that count. Those that are leaving count only if nobody can take over.
    func staying(in pool: Pool) -> UInt64 { pool.members & ~leaving == 0 ? pool.members : pool.members & ~leaving }

    func slots(at set: UInt64, servers: (Int) -> Int) -> Double {
        indices(set).reduce(0) { $0 + Double(servers($1)) * Double(members[$1].servers.slots) }
    }

    // MARK: Adding

    func isShort(_ pool: Pool, servers: (Int) -> Int) -> Bool {
        let planned = slots(at: staying(in: pool), servers: servers)
        // A first server is started by the request that finds none.
        let isSingle = indices(pool.members).reduce(0) { $0 + members[$1].servers.serving } == 1
        let grown = (isSingle ? 2 : Self.maxGrowth) * slots(at: pool.members) { members[$0].servers.serving }
        // Lost servers are replaced all at once, with room for the queue that forms meanwhile.
        let limit = max(grown, 2 * pool.meanBeforeLoss)
        return planned < min(pool.need, limit) - Self.tolerance || planned == 0 && pool.isHandedOver
    }

    /// How many servers each member adds.
    ///
    /// - Parameter ignored: members that add none.
    package func additions(ignoring ignored: UInt64 = 0) -> [Int] {
        var added = [Int](repeating: 0, count: members.count)
        for pool in pools {
            for _ in 0..<Self.maxAdditions {
                guard isShort(pool, servers: { members[$0].servers.planned + added[$0] }) else { break }
                let able = indices(staying(in: pool) & ~ignored).filter {
                    obstacle(at: $0, in: pool, added: added[$0]) == nil
                }
                guard let soonest = able.min(by: { startOrder($0) < startOrder($1) }) else { break }
                added[soonest] += 1
            }
        }
        return added
    }

    /// The same order as for a first start.
    private func startOrder(_ index: Int) -> (Int, UInt64) {
        (Int((members[index].offer?.seconds ?? 0) / 60), members[index].tiebreak)
    }

    /// Why a member adds no server to a pool.
    enum Obstacle: String {
        case noOffer = "does not start it"
        case noRoom = "can start no more"
        case noConsent = "does not start it for these users"
        case noBudget = "has spent its node-hours for other sites"
        case maintenance = "is about to be drained"
    }

    func obstacle(at index: Int, in pool: Pool, added: Int) -> Obstacle? {
        let member = members[index]
        guard let offer = member.offer else { return .noOffer }
        if staying(in: pool) & bit(index) == 0 || now + offer.seconds >= member.leavesAt ?? .infinity { return .maintenance }
        guard member.servers.room > added else { return .noRoom }
        let planned = slots(at: bit(index)) { _ in member.servers.planned + added }
        // A member never has more servers than the users that it pays for could fill.
        func isJustified(by pays: (Flow) -> Bool) -> Bool {
            func counts(_ flow: Flow) -> Bool {
                flow.runsAt & ~pool.members == 0 && flow.startsAt & bit(index) != 0 && pays(flow)
            }
            return need(of: counts) - Self.tolerance > planned
                || planned == 0 && pool.isHandedOver && flows.contains(where: counts)
        }
        guard isJustified(by: { _ in true }) else { return .noConsent }
        return member.servers.hasBudget || isJustified(by: { $0.isOwn(at: member) }) ? nil : .noBudget
    }

    // MARK: Releasing

    /// Whether all demand that may run at a member fits into these numbers of servers.
    func suffices(around index: Int, servers: (Int) -> Int) -> Bool {
        pools.allSatisfy { pool in
            pool.members & bit(index) == 0
                || slots(at: staying(in: pool), servers: servers) >= max(pool.need * Self.releaseMargin - Self.tolerance, 1)
        }
    }

    /// Whether a member could do with one server fewer.
    ///
    /// - Parameter remaining: the servers of another member that can be relied on.
    func canRelease(at index: Int, remaining: (Int) -> Int) -> Bool {
        let own = members[index].servers
        guard members[index].isReporting, leaving & bit(index) == 0, own.planned > own.kept, own.planned >= own.serving,
            suffices(around: index, servers: { $0 == index ? own.planned - 1 : remaining($0) })
        else { return false }
        guard own.planned == 1 else { return true }
        // The last server goes only if its users could keep one alive elsewhere.
        let others = indices(~leaving & ~bit(index)).filter { remaining($0) > 0 }.reduce(0) { $0 | bit($1) }
        return others != 0 && flows.allSatisfy { $0.startsAt & bit(index) == 0 || $0.startsAt & others != 0 }
    }

    /// The members that could release a server if the others promised to stay. The first is the one to do so.
    var releasers: [Int] {
        members.indices.filter { index in
            let isComing = members[index].servers.planned > members[index].servers.serving
            return canRelease(at: index) { other in
                let servers = members[other].servers
                return !members[other].isReporting ? 0 : isComing ? servers.planned : servers.serving
            }
        }
        .sorted { releaseOrder($0) > releaseOrder($1) }
    }

    /// A server that has not answered yet goes first, then one that its site's own users need least.
    private func releaseOrder(_ index: Int) -> (Int, Int, UInt64) {
        let servers = members[index].servers
        return (servers.planned > servers.serving ? 1 : 0, servers.planned - ownServers(at: index), members[index].tiebreak)
    }

    /// The servers that a member's own users would need if they used no other site.
    func ownServers(at index: Int) -> Int {
        servers(for: need { $0.runsAt & bit(index) != 0 && $0.isOwn(at: members[index]) }, at: index)
    }

    func servers(for need: Double, at index: Int) -> Int {
        Int(min(max(need - Self.tolerance, 0) / Double(members[index].servers.slots), 1e6).rounded(.up))
    }
}

/// The plan in words, for operators.
extension FederationPlan {
    /// Where a server is being added, or why none is.
    package var explanation: String {
        let added = additions()
        let adding = members.indices.filter { added[$0] > 0 || members[$0].servers.planned > members[$0].servers.serving }
        if !adding.isEmpty { return "a server is being added at \(names(adding))" }
        guard members.contains(where: { $0.servers.serving > 0 }) else {
            return "it runs nowhere, and a request would start it"
        }
        guard let pool = pools.first(where: { pool in isShort(pool) { members[$0].servers.planned } }) else {
            let present = slots(at: ~leaving) { members[$0].servers.serving }
            return "no server is being added: the requests need \(whole(need { _ in true })) of \(whole(present)) slots"
        }
        let reasons = members.indices.map { index in
            let obstacle = obstacle(at: index, in: pool, added: 0)?.rawValue ?? ""
            return "\(members[index].site) \(pool.members & bit(index) == 0 ? "may not run these requests" : obstacle)"
        }
        return
            "no server is being added, although the requests need \(whole(pool.need)) slots: \(reasons.joined(separator: "; "))"
    }

    private func whole(_ slots: Double) -> Int { Int(min(slots, 1e9).rounded(.up)) }

    private func names(_ indices: [Int]) -> String { Self.list(indices.map { members[$0].site }) }

    static func list(_ sites: [String]) -> String {
        let names = Set(sites).sorted()
        return names.prefix(5).joined(separator: ", ") + (names.count > 5 ? " and \(names.count - 5) more" : "")
    }
}

/// Follows a shortage over time. It is acted on once it has lasted, and members that do not act on it are passed over.
package struct ShortageWatch: Sendable {
    private var since: Double?
    /// The sites that were chosen and have added nothing.
    private var passedOver: Set<String> = []

    /// The time that a chosen member has to show its new server in gossip.
    private static let turnSeconds = 90.0

    package init() {}

    /// - Returns: how many servers each member is to add now; empty if none.
    package mutating func additions(in plan: FederationPlan, patience: Double) -> [Int] {
        let ignored = plan.members.indices.filter { passedOver.contains(plan.members[$0].site) }
        let added = plan.additions(ignoring: ignored.reduce(0) { $0 | plan.bit($1) })
        guard added.contains(where: { $0 > 0 }) else {
            self = ShortageWatch()
            return []
        }
        let lasted = plan.now - (since ?? plan.now)
        since = since ?? plan.now
        if lasted >= patience + Self.turnSeconds {
            passedOver.formUnion(added.indices.filter { added[$0] > 0 }.map { plan.members[$0].site })
            since = plan.now - patience
        }
        return lasted >= patience ? added : []
    }
}
