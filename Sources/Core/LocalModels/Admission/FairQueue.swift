/// The queue in front of a backend. Interactive requests go before batch requests, and each priority is shared fairly between sites, projects and users.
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
    ///
    /// - Parameter extraPlaces: places beyond the capacity.
    mutating func add(_ element: Element, _ request: AdmissionRequest, extraPlaces: Int = 0) -> Ticket? {
        count < settings.capacity + extraPlaces ? append(element, request) : nil
    }

    /// Like `add`, but in a full queue the site with the most requests, and there the project and the user with the most, lose their newest.
    ///
    /// - Returns: nil if that is the new request itself.
    mutating func addDisplacing(_ element: Element, _ request: AdmissionRequest, extraPlaces: Int = 0)
        -> (ticket: Ticket, displaced: Element?)?
    {
        if let ticket = add(element, request, extraPlaces: extraPlaces) { return (ticket, nil) }
        let displaced =
            batch.count > interactive.count
            ? batch.removeNewestOfLongest(for: request, sparesOwn: request.priority == .batch)
            : interactive.removeNewestOfLongest(for: request, sparesOwn: true)
        guard let displaced else { return nil }
        return (append(element, request), displaced)
    }

    private mutating func append(_ element: Element, _ request: AdmissionRequest) -> Ticket {
        let cost = Self.cost(request.tokens)
        let ticket =
            request.priority == .batch
            ? batch.add(element, request, cost: cost) : interactive.add(element, request, cost: cost)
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
        case .interactive: interactive.ahead(of: request)
        case .batch: interactive.count + batch.ahead(of: request)
        }
    }
}

/// The queued requests of one priority, served round robin across entry sites, within a site across projects, and within those across users.
struct RoundRobinQueue<Element> {
    struct Ticket: Equatable {
        fileprivate let index: Int
        fileprivate let serial: UInt64
    }

    private struct Entry {
        /// Nil if the entry is unused.
        var element: Element?
        var cost: Int
        var prices: (site: Double, project: Double)
        var site: Int
        var project: Int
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

    /// A site with its projects, or a project with its users.
    private struct Group<Member: ScheduledFlow>: ScheduledFlow {
        var members: DeficitRing<Member>
        var count = 0
        var isWaiting: Bool { count > 0 }
    }

    /// Maximum number of sites, and of users per site, whose debt is remembered.
    static var maxDebtors: Int { 256 }

    private let quantum: Int
    private var sites: DeficitRing<Group<Group<User>>>
    private var entries: [Entry] = []
    private var free: [Int] = []
    private var serial: UInt64 = 0
    private(set) var count = 0

    init(quantum: Int) {
        self.quantum = quantum
        sites = DeficitRing(quantum: quantum)
    }

    private subscript(user entry: Entry) -> User {
        get { sites[entry.site].members[entry.project].members[entry.user] }
        set { sites[entry.site].members[entry.project].members[entry.user] = newValue }
    }

    private mutating func count(_ change: Int, for entry: Entry) {
        self[user: entry].count += change
        sites[entry.site].members[entry.project].count += change
        sites[entry.site].count += change
        count += change
    }

    mutating func add(_ element: Element, _ request: AdmissionRequest, cost: Int) -> Ticket {
        let quantum = quantum
        let site = sites.index(of: request.entry, orInsert: Group(members: DeficitRing(quantum: quantum)))
        let project = sites[site].members.index(of: request.project, orInsert: Group(members: DeficitRing(quantum: quantum)))
        let user = sites[site].members[project].members.index(of: request.user, orInsert: User())
        serial += 1
        let last = sites[site].members[project].members[user].last
        let newEntry = Entry(
            element: element, cost: cost, prices: request.prices, site: site, project: project, user: user, previous: last,
            next: -1, serial: serial)
        let index: Int
        if let reused = free.popLast() {
            index = reused
            entries[index] = newEntry
        } else {
            index = entries.count
            entries.append(newEntry)
        }
        if last >= 0 { entries[last].next = index } else { self[user: newEntry].first = index }
        self[user: newEntry].last = index
        count(1, for: newEntry)
        return Ticket(index: index, serial: serial)
    }

    /// The cost of the next request, or nil if the queue is empty.
    mutating func nextCost() -> Int? { pick().map { entries[$0].cost } }

    mutating func next() -> Element? {
        guard let index = pick() else { return nil }
        let entry = entries[index]
        sites[entry.site].members[entry.project].members.charge(entry.user, entry.cost)
        sites[entry.site].members.charge(entry.project, Int(Double(entry.cost) * entry.prices.project))
        sites.charge(entry.site, Int(Double(entry.cost) * entry.prices.site))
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

    /// Makes room for a request, which counts as queued already.
    ///
    /// - Parameter sparesOwn: whether to remove nothing if the request's own user has the most.
    mutating func removeNewestOfLongest(for request: AdmissionRequest, sparesOwn: Bool) -> Element? {
        guard let site = sites.longest(favoring: request.entry) else { return nil }
        let projects = site.flow.members
        guard let project = projects.longest(favoring: site.isFavored ? request.project : nil),
            let user = project.flow.members.longest(favoring: project.isFavored ? request.user : nil),
            !(user.isFavored && sparesOwn)
        else { return nil }
        return take(user.flow.last)
    }

    /// Number of requests that would be served before a new one from this user, assuming similar costs and equal weights.
    func ahead(of request: AdmissionRequest) -> Int {
        let site = sites.flow(of: request.entry)
        let project = site?.members.flow(of: request.project)
        let user = project?.members.flow(of: request.user)
        // Each of a flow's turns follows one turn of every other flow that has enough requests.
        func among(_ flows: Int?, isOne: Bool, total: Int?, inFlow: Int) -> Int {
            min(total ?? 0, inFlow + (inFlow + 1) * max((flows ?? 0) - (isOne ? 1 : 0), 0))
        }
        let inProject = among(
            project?.members.count, isOne: user?.isWaiting == true, total: project?.count, inFlow: user?.count ?? 0)
        let inSite = among(site?.members.count, isOne: project != nil, total: site?.count, inFlow: inProject)
        return among(sites.count, isOne: site != nil, total: count, inFlow: inSite)
    }

    private mutating func pick() -> Int? {
        guard count > 0, let site = sites.turn(), let project = sites[site].members.turn(),
            let user = sites[site].members[project].members.turn()
        else { return nil }
        return sites[site].members[project].members[user].first
    }

    private mutating func take(_ index: Int) -> Element? {
        let entry = entries[index]
        let element = entries[index].element
        entries[index].element = nil
        if entry.previous >= 0 { entries[entry.previous].next = entry.next } else { self[user: entry].first = entry.next }
        if entry.next >= 0 { entries[entry.next].previous = entry.previous } else { self[user: entry].last = entry.previous }
        free.append(index)
        count(-1, for: entry)
        guard count > 0 else {
            // All debts are cleared when the queue empties.
            self = RoundRobinQueue(quantum: quantum, serial: serial)
            return element
        }
        if !self[user: entry].isWaiting {
            sites[entry.site].members[entry.project].members.removeIfNotInDebt(entry.user, keeping: Self.maxDebtors)
        }
        if !sites[entry.site].members[entry.project].isWaiting {
            sites[entry.site].members.removeIfNotInDebt(entry.project, keeping: Self.maxDebtors)
        }
        if !sites[entry.site].isWaiting { sites.removeIfNotInDebt(entry.site, keeping: Self.maxDebtors) }
        return element
    }

    private init(quantum: Int, serial: UInt64) {
        self.init(quantum: quantum)
        self.serial = serial
    }
}
