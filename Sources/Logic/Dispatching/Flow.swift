import Selection

/// A request in a queue.
struct Waiting: Sendable {
    let ticket: Int
    let request: DispatchRequest
    /// A user's requests are tried in this order.
    var dueAt: Double
    /// The new tokens of a light request, when it arrived. Other requests hold up no light one.
    var lightTokens = 0.0
}

/// The waiting requests of all sites, of one site, of one project there, or of one user.
///
/// The member that has had the least service comes first (start-time fair queueing: Goyal, Vin and Cheng, 1996). A member saves no credit
/// while it is idle, or while its requests cannot be sent.
struct Flow: Sendable {
    /// The keys of a site, a project and a user; or the positions of these and of a request.
    typealias Keys = InlineArray<3, UInt64>
    typealias Position = InlineArray<4, Int>
    private static let userLevel = 3

    private var key: UInt64 = 0
    private var level = 0
    /// The weighted tokens that it has been charged.
    private var served = 0.0
    private(set) var count = 0
    /// Least served first. A user has none.
    private var members: [Flow] = []
    /// Earliest due first. Only a user has any.
    private var requests: [Waiting] = []
    /// The service that the last member to be served had had until then.
    private var clock = 0.0
    /// The service of idle members. Otherwise one that sends large requests one at a time would never pay.
    private var debts: [UInt64: Double] = [:]

    private var isUser: Bool { level == Self.userLevel }

    private func member(_ keys: Keys) -> Int? { members.firstIndex { $0.key == keys[level] } }

    mutating func add(_ waiting: Waiting) {
        count += 1
        if isUser {
            let earlier = requests.lastIndex { $0.dueAt <= waiting.dueAt }
            return requests.insert(waiting, at: earlier.map { $0 + 1 } ?? 0)
        }
        let keys = waiting.request.turn.keys
        let index = member(keys) ?? insert(newMember(keys[level]))
        members[index].add(waiting)
    }

    private mutating func newMember(_ key: UInt64) -> Flow {
        var member = Flow()
        member.key = key
        member.level = level + 1
        member.served = max(debts.removeValue(forKey: key) ?? 0, clock)
        return member
    }

    /// Puts a member behind all that have had no more service.
    @discardableResult
    private mutating func insert(_ member: consuming Flow) -> Int {
        let served = member.served
        let index = members.lastIndex { $0.served <= served }.map { $0 + 1 } ?? 0
        members.insert(member, at: index)
        return index
    }

    /// The first request in fair order for which `body` has a result.
    func first<Result>(_ body: (borrowing Waiting) -> Result?) -> (position: Position, result: Result)? {
        for index in requests.indices.prefix(Rules.Order.depth) {
            if let result = body(requests[index]) { return ([0, 0, 0, index], result) }
        }
        for index in members.indices {
            guard var found = members[index].first(body) else { continue }
            found.position[level] = index
            return found
        }
        return nil
    }

    func position(of ticket: Int, _ keys: Keys) -> Position? {
        if isUser { return requests.firstIndex { $0.ticket == ticket }.map { [0, 0, 0, $0] } }
        guard let index = member(keys), var position = members[index].position(of: ticket, keys) else { return nil }
        position[level] = index
        return position
    }

    /// - Parameter tokens: what its turn is charged; 0 if it leaves without being served.
    @discardableResult
    mutating func remove(at position: Position, charging tokens: Double) -> Waiting {
        count -= 1
        let index = position[level]
        if isUser { return requests.remove(at: index) }
        let waiting = members[index].remove(at: position, charging: tokens)
        guard tokens > 0 || members[index].count == 0 else { return waiting }
        var member = members.remove(at: index)
        if tokens > 0 {
            clock = max(clock, member.served)
            member.served = clock + tokens * waiting.request.turn.prices[level]
        }
        if member.count > 0 { insert(member) } else { rememberDebt(of: member) }
        return waiting
    }

    private mutating func rememberDebt(of member: borrowing Flow) {
        if count == 0 { return debts.removeAll() }
        if debts.count >= Rules.Order.maxDebtors { debts = debts.filter { [clock] in $0.value > clock } }
        if debts.count < Rules.Order.maxDebtors { debts[member.key] = member.served }
    }

    /// Sorts the first requests of each user again.
    mutating func sort(dueAt: (borrowing DispatchRequest) -> Double) {
        for index in members.indices { members[index].sort(dueAt: dueAt) }
        var hasChanged = false
        for index in requests.indices.prefix(Rules.Order.sortedCount) {
            let due = dueAt(requests[index].request)
            if due != requests[index].dueAt { hasChanged = true }
            requests[index].dueAt = due
        }
        if hasChanged { requests.sort { $0.dueAt < $1.dueAt } }
    }

    /// The request that gives way to a new one in a full queue: the newest of the largest site's largest project's largest user.
    ///
    /// - Parameters:
    ///   - keys: those of the new request, which counts as queued already. Nil within a flow that it is not part of.
    ///   - sparesOwn: whether the new request gives way itself if its user has the most.
    func newestOfLargest(beside keys: Keys?, sparesOwn: Bool) -> Position? {
        if isUser {
            guard keys == nil || !sparesOwn else { return nil }
            let newest = requests.indices.max { requests[$0].request.arrivedAt <= requests[$1].request.arrivedAt }
            return newest.map { [0, 0, 0, $0] }
        }
        guard let largest = members.indices.max(by: { members[$0].count < members[$1].count }) else { return nil }
        let own = keys.flatMap(member)
        let ownCount = own.map { members[$0].count } ?? 0
        let isOwnLargest = keys != nil && ownCount + 1 >= members[largest].count
        guard let index = isOwnLargest ? own : largest,
            var position = members[index].newestOfLargest(beside: isOwnLargest ? keys : nil, sparesOwn: sparesOwn)
        else { return nil }
        position[level] = index
        return position
    }

    /// The requests that would be served before a new one, if all had the same cost and weight.
    func countAhead(_ keys: Keys) -> Int {
        if isUser { return count }
        let own = member(keys)
        let inOwn = own.map { members[$0].countAhead(keys) } ?? 0
        // Each of a member's turns follows one turn of every other that has enough requests.
        return members.indices.reduce(inOwn) { $1 == own ? $0 : $0 + min(members[$1].count, inOwn + 1) }
    }
}

extension Turn {
    var keys: Flow.Keys { [site, project, user] }
    fileprivate var prices: InlineArray<3, Double> { [sitePrice, projectPrice, 1] }
}
