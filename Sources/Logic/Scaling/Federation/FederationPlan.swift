import Gossip

/// What the federation needs of one model: which nodes add servers, and which may release one.
///
/// It is a pure function of what the nodes publish, so all of them come to the same result. It commands nothing: each node acts only on its own
/// part, within its own rules. Its times are the calendar's.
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

        package init(site: String, tiebreak: UInt64) {
            self.site = site
            self.tiebreak = tiebreak
        }
    }

    /// Requests that may run at the same members.
    struct Flow: Sendable {
        let origin: String
        let demand: ModelDemand
        let runsAt: MemberSet
        /// The members that start servers for it.
        let startsAt: MemberSet

        var isActive: Bool { demand.mean > 0 || demand.backlog > 0 }
        func isOwn(at member: Member) -> Bool { origin == member.site && !demand.isForGuests }
    }

    /// Some members, with the demand that can go nowhere else.
    struct Group: Sendable {
        let members: MemberSet
        let neededSlots: Double
        /// The requests that ran at once at servers that have been lost.
        let meanBeforeLoss: Double
        /// Whether it needs a server even without a request, because the ones that it has are about to leave.
        let needsHandover: Bool
    }

    package private(set) var members: [Member]
    private(set) var flows: [Flow] = []
    private(set) var groups: [Group] = []
    /// The members whose maintenance begins so soon that others have to start now.
    private(set) var leaving: MemberSet = []
    let now: Double

    private static let maxGroups = 128
    private static let maxAdditions = 64

    /// - Parameters:
    ///   - members: at most 64, in any order.
    ///   - demands: each with the site of the node that has signed it.
    package init(_ members: [Member], demands: [(origin: String, demand: ModelDemand)], now: Double) {
        self.members = members
        self.now = now
        let usualSlots = members.lazy.map(\.servers.slots).filter { $0 > 0 }.min() ?? 1
        for index in members.indices where members[index].servers.slots == 0 {
            self.members[index].servers.slots = usualSlots
        }
        let longestStart = members.lazy.compactMap { $0.offer?.seconds }.max() ?? 0
        let lead = Thresholds.maintenanceLead(startSeconds: longestStart)
        leaving = set { ($0.leavesAt ?? .infinity) - now <= lead }
        for (origin, demand) in demands { addFlow(demand, from: origin) }
        // A model that a site keeps running is expected to be there, however long ago it was used.
        for index in leaving.indices where members[index].servers.serving > 0 {
            guard !flows.contains(where: { $0.runsAt.contains(member: index) }) else { continue }
            addFlow(ModelDemand(id: "", sites: members.map(\.site)), from: members[index].site)
        }
        groups = memberSetsOfGroups.map(group)
    }

    private mutating func addFlow(_ demand: ModelDemand, from origin: String) {
        let runsAt = set { demand.sites.contains($0.site) }
        guard !runsAt.isEmpty else { return }
        let consenting = set { member in
            guard let offer = member.offer, !demand.unfunded.contains(member.site) else { return false }
            return origin == member.site || offer.isFor(origin)
        }
        flows.append(Flow(origin: origin, demand: demand, runsAt: runsAt, startsAt: consenting.intersection(runsAt)))
    }

    /// All demand can be placed if that of each of these sets fits into it (Hall's theorem). The smallest come first.
    private var memberSetsOfGroups: [MemberSet] {
        let given = Set(flows.map(\.runsAt)).sorted { $0.rawValue < $1.rawValue }
        var all = given
        var next = 0
        while next < all.count {
            for other in given where all.count < Self.maxGroups && all[next].intersects(other) {
                let union = all[next].union(other)
                if !all.contains(union) { all.append(union) }
            }
            next += 1
        }
        return all.sorted { ($0.count, $0.rawValue) < ($1.count, $1.rawValue) }
    }

    private func group(of set: MemberSet) -> Group {
        func isConfined(_ flow: Flow) -> Bool { flow.runsAt.isSubset(of: set) }
        let isLosingServers = set.intersection(leaving).indices.contains { members[$0].servers.serving > 0 }
        return Group(
            members: set, neededSlots: neededSlots(for: isConfined),
            meanBeforeLoss: flows.lazy.filter(isConfined).reduce(0) { $0 + ($1.demand.meanBeforeLoss ?? 0) },
            needsHandover: isLosingServers && !set.isSubset(of: leaving))
    }

    func set(where condition: (Member) -> Bool) -> MemberSet {
        members.indices.reduce([]) { condition(members[$1]) ? $0.union(.only($1)) : $0 }
    }

    /// The slots with which few of these flows' requests wait.
    func neededSlots(for isIncluded: (Flow) -> Bool) -> Double {
        var mean = 0.0
        var variance = 0.0
        var backlog = 0.0
        for flow in flows where isIncluded(flow) {
            mean += flow.demand.mean
            backlog += flow.demand.backlog
            variance += flow.demand.variance
        }
        let withHeadroom = mean + Thresholds.headroomDeviations * variance.squareRoot()
        let withBatches = backlog > 0 ? (mean + backlog) * Thresholds.batchFactor : 0
        return max(withHeadroom, withBatches)
    }

    /// The members of a group that count. Those that are leaving count only if nobody can take over.
    func staying(in group: Group) -> MemberSet {
        group.members.isSubset(of: leaving) ? group.members : group.members.subtracting(leaving)
    }

    /// - Parameter servers: returns the number of a member's servers.
    func slots(at set: MemberSet, servers: (Int) -> Int) -> Double {
        set.indices.reduce(0) { $0 + Double(servers($1)) * Double(members[$1].servers.slots) }
    }

    func servingSlots(at set: MemberSet) -> Double { slots(at: set) { members[$0].servers.serving } }

    func servers(forSlots slots: Double, at index: Int) -> Int {
        let servers = max(slots - Thresholds.slotTolerance, 0) / Double(members[index].servers.slots)
        return Int(min(servers, 1e6).rounded(.up))
    }

    /// The servers that a member's own users would need if they used no other site.
    func ownServers(at index: Int) -> Int {
        let slots = neededSlots { $0.runsAt.contains(member: index) && $0.isOwn(at: members[index]) }
        return servers(forSlots: slots, at: index)
    }

    // MARK: Adding

    func isShort(_ group: Group, servers: (Int) -> Int) -> Bool {
        let planned = slots(at: staying(in: group), servers: servers)
        if planned == 0, group.needsHandover { return true }
        // Without a server this is zero: the first one is started by the request that finds none.
        let afterGrowth = Thresholds.maxFederationScaleUpRate * servingSlots(at: group.members)
        // Lost servers are replaced all at once, with room for the queue that forms meanwhile.
        let afterLoss = 2 * group.meanBeforeLoss
        return planned < min(group.neededSlots, max(afterGrowth, afterLoss)) - Thresholds.slotTolerance
    }

    /// How many servers each member adds.
    package func additions() -> [Int] { additions(ignoring: []) }

    /// - Parameter ignored: members that add none.
    func additions(ignoring ignored: MemberSet) -> [Int] {
        var added = [Int](repeating: 0, count: members.count)
        for group in groups {
            for _ in 0..<Self.maxAdditions {
                guard isShort(group, servers: { members[$0].servers.planned + added[$0] }) else { break }
                let able = staying(in: group).subtracting(ignored).indices
                    .filter { obstacle(at: $0, in: group, added: added[$0]) == nil }
                guard let soonest = able.min(by: { startOrder($0) < startOrder($1) }) else { break }
                added[soonest] += 1
            }
        }
        return added
    }

    /// The same order as for a first start.
    private func startOrder(_ index: Int) -> (Int, UInt64) {
        (members[index].offer?.costMinutes ?? 0, members[index].tiebreak)
    }

    /// Why a member adds no server to a group.
    enum Obstacle: String {
        case noOffer = "does not start it"
        case noRoom = "can start no more"
        case noConsent = "does not start it for these users"
        case noBudget = "has spent its node-hours for other sites"
        case maintenance = "is about to be drained"
    }

    func obstacle(at index: Int, in group: Group, added: Int) -> Obstacle? {
        let member = members[index]
        guard let offer = member.offer else { return .noOffer }
        guard staying(in: group).contains(member: index), now + offer.seconds < member.leavesAt ?? .infinity else {
            return .maintenance
        }
        guard member.servers.room > added else { return .noRoom }
        let planned = slots(at: .only(index)) { _ in member.servers.planned + added }
        // A member never has more servers than the users that it pays for could fill.
        func isJustified(by pays: (Flow) -> Bool) -> Bool {
            func isPaid(_ flow: Flow) -> Bool {
                flow.runsAt.isSubset(of: group.members) && flow.startsAt.contains(member: index) && pays(flow)
            }
            if planned == 0, group.needsHandover, flows.contains(where: isPaid) { return true }
            return neededSlots(for: isPaid) - Thresholds.slotTolerance > planned
        }
        guard isJustified(by: { _ in true }) else { return .noConsent }
        return member.servers.hasBudget || isJustified(by: { $0.isOwn(at: member) }) ? nil : .noBudget
    }

    // MARK: Releasing

    /// Whether all demand that may run at a member fits into these numbers of servers.
    func suffices(around index: Int, servers: (Int) -> Int) -> Bool {
        groups.lazy.filter { $0.members.contains(member: index) }.allSatisfy { group in
            let needed = max(group.neededSlots * Thresholds.releaseMargin - Thresholds.slotTolerance, 1)
            return slots(at: staying(in: group), servers: servers) >= needed
        }
    }

    /// Whether a member could do with one server fewer.
    ///
    /// - Parameter reliable: returns the servers of another member that can be relied on.
    func canRelease(at index: Int, reliable: (Int) -> Int) -> Bool {
        let own = members[index].servers
        guard members[index].isReporting, !leaving.contains(member: index), own.planned > own.kept,
            own.planned >= own.serving, suffices(around: index, servers: { $0 == index ? own.planned - 1 : reliable($0) })
        else { return false }
        guard own.planned == 1 else { return true }
        // The last server goes only if its users could keep one alive elsewhere.
        var others: MemberSet = []
        for other in members.indices where other != index && !leaving.contains(member: other) && reliable(other) > 0 {
            others.insert(.only(other))
        }
        return !others.isEmpty && flows.allSatisfy { !$0.startsAt.contains(member: index) || $0.startsAt.intersects(others) }
    }

    /// The members that could release a server if the others promised to stay.
    var releasers: [Int] {
        members.indices.filter { index in
            // A server that does not answer yet may go in reliance on others that do not either.
            let isPending = members[index].servers.planned > members[index].servers.serving
            return canRelease(at: index) { other in
                guard members[other].isReporting else { return 0 }
                return isPending ? members[other].servers.planned : members[other].servers.serving
            }
        }
    }
}

/// The plan in words, for operators.
extension FederationPlan {
    /// Where a server is being added, or why none is.
    package var explanation: String {
        let added = additions()
        let adding = members.indices.filter { added[$0] > 0 || members[$0].servers.planned > members[$0].servers.serving }
        if !adding.isEmpty { return "a server is being added at \(sites(adding))" }
        guard members.contains(where: { $0.servers.serving > 0 }) else { return explanationWithoutServer }
        guard let group = groups.first(where: { group in isShort(group) { members[$0].servers.planned } }) else {
            let present = servingSlots(at: set { _ in true }.subtracting(leaving))
            let needed = neededSlots { _ in true }
            return "no server is being added: the requests need \(whole(needed)) of \(whole(present)) slots"
        }
        let reasons = members.indices.map { index in
            let isInGroup = group.members.contains(member: index)
            let reason = isInGroup ? obstacle(at: index, in: group, added: 0)?.rawValue : "may not run these requests"
            return "\(members[index].site) \(reason ?? "")"
        }
        let need = "the requests need \(whole(group.neededSlots)) slots"
        return "no server is being added, although \(need): \(reasons.joined(separator: "; "))"
    }

    private var explanationWithoutServer: String {
        let text = "it runs nowhere, and a request would start it"
        let spent = members.indices.filter { members[$0].isReporting && !members[$0].servers.hasBudget }
        return spent.isEmpty ? text : "\(text); \(sites(spent)) \(Obstacle.noBudget.rawValue)"
    }

    private func whole(_ slots: Double) -> Int { Int(min(slots, 1e9).rounded(.up)) }

    func sites(_ indices: some Sequence<Int>) -> String { Self.list(indices.map { members[$0].site }) }

    static func list(_ sites: [String]) -> String {
        let names = Set(sites).sorted()
        return names.prefix(5).joined(separator: ", ") + (names.count > 5 ? " and \(names.count - 5) more" : "")
    }
}
