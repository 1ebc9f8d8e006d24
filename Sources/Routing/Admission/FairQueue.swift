/// The queue in front of a backend. Interactive requests go before batch requests, and each priority is shared fairly between sites and users.
///
/// While both priorities are queued, batch gets exactly `batchShare` of the tokens, so it never starves. Each interactive request adds batch
/// credit in proportion to its cost, and a batch request is served once the credit covers it. If only one priority is queued, it is served
/// immediately.
struct FairQueue<Element> {
    struct Settings: Sendable {
        /// Maximum number of queued requests.
        var capacity = 256
        /// Share of all tokens that batch gets while interactive requests are queued, in 0..<1.
        var batchShare = 0.125
    }

    struct Ticket: Equatable {
        fileprivate let priority: Priority
        fileprivate let ticket: RoundRobinQueue<Element>.Ticket
    }

    /// Minimum cost of a request. It is also the quantum, so a turn serves one request, however small.
    static var minTokens: Int { 256 }
    /// Maximum cost of a request, whatever it declares.
    static var maxTokens: Int { 65_536 }

    let settings: Settings
    private var interactive = RoundRobinQueue<Element>(quantum: minTokens)
    private var batch = RoundRobinQueue<Element>(quantum: minTokens)
    /// Tokens that batch may use ahead of queued interactive requests.
    private var credit = 0.0

    init(settings: Settings = Settings()) {
        precondition(settings.batchShare >= 0 && settings.batchShare < 1, "batchShare must be in 0..<1")
        self.settings = settings
    }

    var count: Int { interactive.count + batch.count }
    var isEmpty: Bool { count == 0 }
    func count(_ priority: Priority) -> Int { priority == .batch ? batch.count : interactive.count }

    static func cost(_ tokens: Int) -> Int { min(max(tokens, minTokens), maxTokens) }

    /// Returns nil if the queue is full.
    mutating func add(_ element: Element, _ request: AdmissionRequest) -> Ticket? {
        guard count < settings.capacity else { return nil }
        let cost = Self.cost(request.tokens)
        let ticket =
            request.priority == .batch
            ? batch.add(element, entry: request.entry, user: request.user, cost: cost)
            : interactive.add(element, entry: request.entry, user: request.user, cost: cost)
        return Ticket(priority: request.priority, ticket: ticket)
    }

    /// Dequeues the next request, or returns nil if the queue is empty.
    mutating func next() -> Element? {
        guard let cost = interactive.nextCost() else { return nextOfBatch() }
        guard let batchCost = batch.nextCost() else { return interactive.next() }
        if credit >= Double(batchCost) {
            credit -= Double(batchCost)
            return nextOfBatch()
        }
        credit += Double(cost) * settings.batchShare / (1 - settings.batchShare)
        return interactive.next()
    }

    private mutating func nextOfBatch() -> Element? {
        let element = batch.next()
        if batch.count == 0 { credit = 0 }
        return element
    }

    /// Removes a request. Returns false if it was already dequeued.
    mutating func remove(_ ticket: Ticket) -> Bool {
        switch ticket.priority {
        case .interactive: return interactive.remove(ticket.ticket)
        case .batch:
            let isRemoved = batch.remove(ticket.ticket)
            if batch.count == 0 { credit = 0 }
            return isRemoved
        }
    }

    /// Approximate number of requests that would be served before this one if it arrived now.
    func ahead(of request: AdmissionRequest) -> Int {
        switch request.priority {
        case .interactive: interactive.ahead(entry: request.entry, user: request.user)
        case .batch: interactive.count + batch.ahead(entry: request.entry, user: request.user)
        }
    }
}

/// The queued requests of one priority, served round robin across entry sites and, within a site, across users.
struct RoundRobinQueue<Element> {
    struct Ticket: Equatable {
        fileprivate let index: Int
        fileprivate let serial: UInt64
    }

    private struct Entry {
        /// Nil if the entry is unused.
        var element: Element?
        var cost: Int
        var site: Int
        var user: Int
        var previous: Int
        var next: Int
        var serial: UInt64
    }

    /// One user's requests in FIFO order, as entry indices. -1 means none.
    private struct User: ScheduledFlow {
        var first = -1
        var last = -1
        var count = 0
        var isWaiting: Bool { count > 0 }
    }

    private struct Site: ScheduledFlow {
        var users: DeficitRing<User>
        var count = 0
        var isWaiting: Bool { count > 0 }
    }

    /// Maximum number of sites, and of users per site, whose debt is remembered.
    static var maxDebtors: Int { 256 }

    private let quantum: Int
    private var sites: DeficitRing<Site>
    private var entries: [Entry] = []
    private var free: [Int] = []
    private var serial: UInt64 = 0
    private(set) var count = 0

    init(quantum: Int) {
        self.quantum = quantum
        sites = DeficitRing(quantum: quantum)
    }

    mutating func add(_ element: Element, entry: UInt64, user: UInt64, cost: Int) -> Ticket {
        let site = sites.index(of: entry) ?? sites.insert(entry, Site(users: DeficitRing(quantum: quantum)))
        let userIndex = sites[site].users.index(of: user) ?? sites[site].users.insert(user, User())
        serial += 1
        let last = sites[site].users[userIndex].last
        let newEntry = Entry(
            element: element, cost: cost, site: site, user: userIndex, previous: last, next: -1, serial: serial)
        let index: Int
        if let reused = free.popLast() {
            index = reused
            entries[index] = newEntry
        } else {
            index = entries.count
            entries.append(newEntry)
        }
        if last >= 0 { entries[last].next = index } else { sites[site].users[userIndex].first = index }
        sites[site].users[userIndex].last = index
        sites[site].users[userIndex].count += 1
        sites[site].count += 1
        count += 1
        return Ticket(index: index, serial: serial)
    }

    /// The cost of the next request, or nil if the queue is empty.
    mutating func nextCost() -> Int? {
        guard let (_, _, index) = pick() else { return nil }
        return entries[index].cost
    }

    mutating func next() -> Element? {
        guard let (site, user, index) = pick() else { return nil }
        sites[site].users.charge(user, entries[index].cost)
        sites.charge(site, entries[index].cost)
        return take(index)
    }

    /// Removes a request without charging its cost. Returns false if it was already dequeued.
    mutating func remove(_ ticket: Ticket) -> Bool {
        guard entries.indices.contains(ticket.index), entries[ticket.index].serial == ticket.serial,
            entries[ticket.index].element != nil
        else { return false }
        _ = take(ticket.index)
        return true
    }

    /// Number of requests that would be served before a new one from this user, assuming similar costs.
    func ahead(entry: UInt64, user: UInt64) -> Int {
        let site = sites.index(of: entry).map { sites[$0] }
        let queuedByUser = site.flatMap { site in site.users.index(of: user).map { site.users[$0].count } } ?? 0
        let others = max((site?.users.count ?? 0) - (queuedByUser > 0 ? 1 : 0), 0)
        // Each of this user's turns follows one turn of every other user that has enough requests.
        let inSite = min(site?.count ?? 0, queuedByUser + (queuedByUser + 1) * others)
        let otherSites = max(sites.count - (site == nil ? 0 : 1), 0)
        return min(count, inSite + (inSite + 1) * otherSites)
    }

    private mutating func pick() -> (site: Int, user: Int, index: Int)? {
        guard count > 0, let site = sites.turn(), let user = sites[site].users.turn() else { return nil }
        return (site, user, sites[site].users[user].first)
    }

    private mutating func take(_ index: Int) -> Element? {
        let entry = entries[index]
        let element = entries[index].element
        entries[index].element = nil
        if entry.previous >= 0 {
            entries[entry.previous].next = entry.next
        } else {
            sites[entry.site].users[entry.user].first = entry.next
        }
        if entry.next >= 0 {
            entries[entry.next].previous = entry.previous
        } else {
            sites[entry.site].users[entry.user].last = entry.previous
        }
        free.append(index)
        count -= 1
        sites[entry.site].users[entry.user].count -= 1
        sites[entry.site].count -= 1
        guard count > 0 else {
            // All debts are cleared when the queue empties.
            self = RoundRobinQueue(quantum: quantum, serial: serial)
            return element
        }
        if !sites[entry.site].users[entry.user].isWaiting {
            sites[entry.site].users.removeIfNotInDebt(entry.user, keeping: Self.maxDebtors)
        }
        if !sites[entry.site].isWaiting { sites.removeIfNotInDebt(entry.site, keeping: Self.maxDebtors) }
        return element
    }

    private init(quantum: Int, serial: UInt64) {
        self.init(quantum: quantum)
        self.serial = serial
    }
}

/// A flow that is scheduled by a `DeficitRing`.
protocol ScheduledFlow {
    /// Whether the flow has queued work.
    var isWaiting: Bool { get }
}

/// A deficit round robin scheduler, in the variant that lets a turn overdraw its credit and repay it later (surplus round robin: Adiseshu,
/// Parulkar, Varghese 1996; FQ-CoDel, RFC 8290 §4.2, does the same).
///
/// Invariant: the service of any two continuously backlogged flows differs by at most one quantum plus the largest cost. A flow that goes idle in
/// debt stays until the debt is repaid or all flows are idle. Otherwise a flow that sends large requests one at a time would never pay.
struct DeficitRing<Flow: ScheduledFlow> {
    private struct Node {
        var key: UInt64
        var flow: Flow
        var deficit: Int
        var previous: Int
        var next: Int
    }

    let quantum: Int
    private var nodes: [Node] = []
    private var free: [Int] = []
    private var indexByKey: [UInt64: Int] = [:]
    /// Index of the flow whose turn it is, or -1 if the ring is empty.
    private var current = -1

    init(quantum: Int) {
        precondition(quantum > 0, "the quantum must be positive")
        self.quantum = quantum
    }

    /// Number of flows that are backlogged or in debt.
    var count: Int { indexByKey.count }

    func index(of key: UInt64) -> Int? { indexByKey[key] }

    subscript(index: Int) -> Flow {
        get { nodes[index].flow }
        _modify { yield &nodes[index].flow }
    }

    /// Adds a flow at the end of the round.
    mutating func insert(_ key: UInt64, _ flow: Flow) -> Int {
        precondition(indexByKey[key] == nil, "the key is already in the ring")
        var node = Node(key: key, flow: flow, deficit: quantum, previous: 0, next: 0)
        let index: Int
        if let reused = free.popLast() {
            index = reused
            nodes[index] = node
        } else {
            index = nodes.count
            nodes.append(node)
        }
        if current < 0 {
            node.previous = index
            node.next = index
            current = index
        } else {
            node.previous = nodes[current].previous
            node.next = current
            nodes[node.previous].next = index
            nodes[current].previous = index
        }
        nodes[index] = node
        indexByKey[key] = index
        return index
    }

    /// Returns the flow whose turn it is, or nil if all are idle. Returns the same flow until `charge` is called.
    mutating func turn() -> Int? {
        var visited = 0
        while current >= 0 {
            if nodes[current].deficit > 0 {
                if nodes[current].flow.isWaiting { return current }
                // The flow is idle and has no debt.
                remove(current)
                continue
            }
            nodes[current].deficit += quantum
            current = nodes[current].next
            visited += 1
            // After a round in which no flow could be served, skip all further such rounds in one step.
            if visited >= count {
                skipRounds()
                visited = 0
            }
        }
        return nil
    }

    /// Advances by as many rounds as it takes for a backlogged flow to repay its debt.
    private mutating func skipRounds() {
        var rounds = Int.max
        for index in indexByKey.values where nodes[index].flow.isWaiting {
            let deficit = nodes[index].deficit
            rounds = min(rounds, deficit > 0 ? 0 : -deficit / quantum + 1)
        }
        guard rounds > 0, rounds < Int.max else { return }
        for index in indexByKey.values { nodes[index].deficit += rounds * quantum }
    }

    /// Charges a flow for the work served in its turn.
    mutating func charge(_ index: Int, _ cost: Int) { nodes[index].deficit -= cost }

    /// Removes a flow that went idle, unless it is in debt and there is room to remember that.
    mutating func removeIfNotInDebt(_ index: Int, keeping maximum: Int) {
        precondition(!nodes[index].flow.isWaiting, "cannot settle a flow with queued work")
        if nodes[index].deficit > 0 || count > maximum { remove(index) }
    }

    private mutating func remove(_ index: Int) {
        let node = nodes[index]
        indexByKey[node.key] = nil
        free.append(index)
        if node.next == index {
            current = -1
            return
        }
        nodes[node.previous].next = node.next
        nodes[node.next].previous = node.previous
        if current == index { current = node.next }
    }
}
