import Gossip
import Scaling
import Selection

/// Decides when each request of one model is sent, and to which of the node's servers, or whether it leaves for another site.
/// A single server is a pool of one.
///
/// It performs no I/O and has no clock. Report each event, and then call `dispatch`. Call that also several times a second while
/// requests wait, since some waits end with time. Times are in seconds. docs/internals/dispatcher.md explains the `Rules`.
package struct Dispatcher: Sendable {
    package struct Settings: Sendable {
        /// The most requests that wait for a slot.
        package var queueLimit = 256
        /// The share of the tokens, and of a server's time, that rows get beside interactive requests.
        package var batchShare = 0.125
        /// If false, a server has room while it has a free slot.
        package var countsPrompts = true

        package init() {}
    }

    /// Names a request from its arrival until `onEnd`.
    package typealias Ticket = Int

    /// What a request that has a slot may use.
    package struct Grant: Sendable, Equatable {
        /// Nil if the model has no server that suits it.
        package var server: ServerID?
        /// Whether it could move on to another server.
        package var hasOther = false

        package init(server: ServerID? = nil, hasOther: Bool = false) {
            self.server = server
            self.hasOther = hasOther
        }
    }

    private struct Entry {
        let lane: Lane
        let turn: Turn
        let isGuest: Bool
        /// Nil while it has no slot.
        var grant: Grant?
        var isWaiting = false
        /// Whether it has left the queue for another site.
        var hasMoved = false
        /// Whether its server counts it as light.
        var isLight = false
    }

    package let settings: Settings
    /// The most requests that may run at once, at all servers together.
    package var slots: Int
    /// The replicas of this node's site that use the same servers, with this node.
    package var replicas = 1 { didSet { for index in places.all.indices { places.all[index].replicas = replicas } } }
    /// Nil unless the site's own users come first. Other sites' users then wait in `guestQueue`.
    package var reserve: OwnerReserve?
    package private(set) var running = 0
    package private(set) var runningGuests = 0
    /// The requests that have no slot yet, and those of them that are guests'.
    package private(set) var queued = 0
    package private(set) var queuedGuests = 0
    /// The requests that have a slot, and wait for a server again. They count in `running` too.
    package private(set) var requeued = 0
    package private(set) var queue: FairQueue
    package private(set) var guestQueue: FairQueue
    var places: Places
    /// The requests that have a slot and wait for a server, such as retries. They have had their turn, so they go first.
    private var returning: [Waiting] = [] { didSet { requeued = returning.count } }
    /// By ticket.
    private var entries: [Entry?] = []
    private var freeTickets: [Ticket] = []
    private var moves = Moves()
    private var bulkCount = 0
    /// The heavy requests of each user who has any.
    private var heavyCounts: [UInt64: Int] = [:]
    private var sortedAt = 0.0

    package init(slots: Int, settings: Settings = Settings()) {
        self.slots = slots
        self.settings = settings
        queue = FairQueue(batchShare: settings.batchShare)
        guestQueue = FairQueue(batchShare: settings.batchShare)
        places = Places(countsPrompts: settings.countsPrompts)
    }

    @inlinable package var isAwaited: Bool { queued + requeued > 0 }

    package func hasSlot(isGuest: Bool, now: Double) -> Bool {
        guard running < slots else { return false }
        guard isGuest, let reserve else { return true }
        return reserve.admitsGuest(slots: slots, running: running, guests: runningGuests, now: now)
    }

    /// Nil while the request waits, and if it has moved or has lost its place in a full queue.
    package func grant(of ticket: Ticket) -> Grant? { entries[ticket].flatMap { $0.isWaiting ? nil : $0.grant } }

    package func hasMoved(_ ticket: Ticket) -> Bool { entries[ticket]?.hasMoved == true }

    // MARK: Requests

    /// Starts a request at once, unless it would pass another or has to wait. Each ticket must be returned with `onEnd`.
    package mutating func start(_ request: borrowing DispatchRequest, now: Double) -> (ticket: Ticket, grant: Grant)? {
        let passesGuests = !request.isGuest && request.lane != .row
        let ahead = requeued + queued - (passesGuests ? queuedGuests : 0)
        guard ahead == 0, hasSlot(isGuest: request.isGuest, now: now) else { return nil }
        confirmOverduePrompts(now: now)
        let placement = places.place(request, now: now)
        if case .wait = placement { return nil }
        let ticket = register(request)
        send(ticket, request, placement, now: now)
        return grant(of: ticket).map { (ticket, $0) }
    }

    /// Queues a request. In a full queue it takes the place of another, if that one's user has more. Both tickets stay valid.
    ///
    /// - Parameter move: nil if it must stay at this site.
    /// - Returns: nil if there is no place for it.
    package mutating func enqueue(_ request: DispatchRequest, move: Move? = nil) -> (ticket: Ticket, displaced: Ticket?)? {
        var displaced: Ticket?
        // The limit counts the requests for which there is no slot.
        let limit = settings.queueLimit + (settings.countsPrompts ? max(slots - running, 0) : 0)
        if self[isGuest: request.isGuest].count >= limit {
            guard let position = self[isGuest: request.isGuest].displaced(by: request) else { return nil }
            let loser = self[isGuest: request.isGuest].remove(at: position).ticket
            entries[loser]?.isWaiting = false
            moves.remove(loser)
            displaced = loser
        }
        let ticket = register(request)
        entries[ticket]?.isWaiting = true
        var waiting = Waiting(ticket: ticket, request: request, dueAt: places.dueAt(of: request))
        let newTokens = places.leastNewTokens(of: request)
        if request.lane == .light { waiting.lightTokens = newTokens }
        self[isGuest: request.isGuest].add(waiting)
        if let move { moves.add(ticket, move, cachedTokens: Double(request.promptTokens) - newTokens) }
        return (ticket, displaced)
    }

    /// Gives a slot back to a request that released it when its server's response ended, and whose answer has turned out to be a failure.
    package mutating func readmit(_ request: borrowing DispatchRequest) -> Ticket {
        let ticket = register(request)
        send(ticket, request, .slot, now: request.arrivedAt)
        return ticket
    }

    /// Lets a request that has a slot wait for a server: for another after a failure, or for a better one once its body is read.
    package mutating func requeue(_ ticket: Ticket, as request: DispatchRequest) {
        leaveServer(ticket)
        entries[ticket]?.isWaiting = true
        returning.append(Waiting(ticket: ticket, request: request, dueAt: request.arrivedAt))
    }

    /// Records the first token of a stream, or a whole answer.
    package mutating func onAnswer(to ticket: Ticket, now: Double) {
        guard let index = entries[ticket]?.grant?.server.flatMap(places.index) else { return }
        places.all[index].onAnswer(to: ticket, now: now)
    }

    /// Records that a request is no longer at its server. It keeps its slot.
    package mutating func leaveServer(_ ticket: Ticket) {
        guard let entry = entries[ticket], let server = entry.grant?.server else { return }
        entries[ticket]?.grant = Grant()
        entries[ticket]?.isLight = false
        guard let index = places.index(of: server) else { return }
        places.all[index].window.drop(ticket)
        places.all[index].open -= 1
        if entry.isLight { places.all[index].light -= 1 }
    }

    /// Ends a request, whether it runs or waits.
    package mutating func onEnd(of ticket: Ticket) {
        leaveServer(ticket)
        guard let entry = entries[ticket].take() else { preconditionFailure("a ticket was returned twice") }
        freeTickets.append(ticket)
        if entry.lane != .light { countBulk(entry, -1) }
        if entry.grant != nil {
            running -= 1
            if entry.isGuest { runningGuests -= 1 }
        }
        if entry.isWaiting { withdraw(ticket, entry) }
    }

    private mutating func withdraw(_ ticket: Ticket, _ entry: Entry) {
        moves.remove(ticket)
        returning.removeAll { $0.ticket == ticket }
        guard let position = self[isGuest: entry.isGuest].position(of: ticket, lane: entry.lane, turn: entry.turn) else {
            return
        }
        self[isGuest: entry.isGuest].remove(at: position)
    }

    private subscript(isGuest isGuest: Bool) -> FairQueue {
        get { isGuest ? guestQueue : queue }
        _modify {
            if isGuest { yield &guestQueue } else { yield &queue }
            queuedGuests = guestQueue.count
            queued = queue.count + queuedGuests
        }
    }

    private mutating func register(_ request: borrowing DispatchRequest) -> Ticket {
        let entry = Entry(lane: request.lane, turn: request.turn, isGuest: request.isGuest)
        if entry.lane != .light { countBulk(entry, 1) }
        guard let ticket = freeTickets.popLast() else {
            entries.append(entry)
            return entries.count - 1
        }
        entries[ticket] = entry
        return ticket
    }

    private mutating func countBulk(_ entry: Entry, _ change: Int) {
        bulkCount += change
        places.hasBulk = bulkCount > 0
        guard entry.lane == .heavy else { return }
        let before = heavyCounts[entry.turn.user] ?? 0
        heavyCounts[entry.turn.user] = before + change > 0 ? before + change : nil
        if before == 0 { stopCountingAsLight(user: entry.turn.user) }
    }

    /// A heavy user's first requests were light. They must not hold back that user's later ones.
    private mutating func stopCountingAsLight(user: UInt64) {
        for ticket in entries.indices {
            guard let entry = entries[ticket], entry.isLight, entry.turn.user == user else { continue }
            entries[ticket]?.isLight = false
            if let index = entry.grant?.server.flatMap(places.index) { places.all[index].light -= 1 }
        }
    }

    // MARK: Dispatching

    /// Sends every waiting request that can be sent now, in fair order.
    ///
    /// - Returns: those that have got their `grant`.
    package mutating func dispatch(now: Double) -> [Ticket] {
        guard isAwaited else { return [] }
        confirmOverduePrompts(now: now)
        if now - sortedAt >= Rules.Order.sortSeconds {
            sortedAt = now
            queue.sort { [places] in places.dueAt(of: $0) }
            guestQueue.sort { [places] in places.dueAt(of: $0) }
        }
        var sent = sendReturning(now: now)
        while let ticket = sendNext(isGuest: false, now: now) ?? sendNext(isGuest: true, now: now) { sent.append(ticket) }
        return sent
    }

    /// Whether to call `move` now.
    package func awaitsOtherSites(now: Double) -> Bool { moves.isDue(now: now) }

    /// Takes requests out of the queue for other sites that have room. Their entry nodes choose again. The tickets stay valid.
    package mutating func move(to sites: [FreeSite], now: Double) -> [Ticket] {
        let leaving = moves.take(for: sites, queued: queued, now: now)
        for ticket in leaving {
            if let entry = entries[ticket] { withdraw(ticket, entry) }
            entries[ticket]?.isWaiting = false
            entries[ticket]?.hasMoved = true
        }
        return leaving
    }

    private mutating func confirmOverduePrompts(now: Double) {
        for index in places.all.indices where places.all[index].open > 0 && places.all[index].report == nil {
            places.all[index].window.confirmOverdue(now: now)
        }
    }

    private mutating func sendReturning(now: Double) -> [Ticket] {
        var sent: [Ticket] = []
        var waiting: [Waiting] = []
        swap(&waiting, &returning)
        for next in waiting {
            let placement = places.place(next.request, now: now)
            if case .wait = placement {
                returning.append(next)
            } else {
                send(next.ticket, next.request, placement, now: now)
                sent.append(next.ticket)
            }
        }
        return sent
    }

    private mutating func sendNext(isGuest: Bool, now: Double) -> Ticket? {
        guard let (position, found) = next(isGuest: isGuest, now: now) else { return nil }
        let waiting = self[isGuest: isGuest].remove(at: position, charging: found.cost)
        moves.remove(waiting.ticket)
        send(waiting.ticket, waiting.request, found.placement, now: now)
        return waiting.ticket
    }

    private func next(isGuest: Bool, now: Double)
        -> (position: FairQueue.Position, result: (placement: Placement, cost: Double))?
    {
        let waiting = self[isGuest: isGuest]
        guard waiting.count > 0, hasSlot(isGuest: isGuest, now: now), places.mayHaveRoom(for: .light, now: now) else {
            return nil
        }
        let admitsBulk = waiting.count > waiting.lightCount && places.mayHaveRoom(for: .heavy, now: now)
        guard admitsBulk || waiting.lightCount > 0 else { return nil }
        return waiting.first { next in
            guard admitsBulk || next.request.lane == .light else { return nil }
            let placement = places.place(next.request, now: now)
            switch placement {
            case .wait: return nil
            case .slot: return (placement, FairQueue.cost(tokens: next.request.totalTokens))
            case .server(_, let cached, _):
                return (placement, FairQueue.cost(tokens: next.request.totalTokens - Int(cached)))
            }
        }
    }

    private mutating func send(_ ticket: Ticket, _ request: borrowing DispatchRequest, _ placement: Placement, now: Double) {
        guard var entry = entries[ticket] else { return }
        if entry.grant == nil {
            running += 1
            if entry.isGuest { runningGuests += 1 }
        }
        entry.isWaiting = false
        entry.grant = Grant()
        if case .server(let index, let cachedTokens, let hasOther) = placement {
            entry.grant = Grant(server: places.all[index].id, hasOther: hasOther)
            entry.isLight = entry.lane == .light && (heavyCounts.isEmpty || heavyCounts[entry.turn.user] == nil)
            places.all[index].open += 1
            if entry.isLight { places.all[index].light += 1 }
            countPrompt(of: ticket, request, at: index, cachedTokens: cachedTokens, now: now)
        }
        entries[ticket] = entry
    }

    private mutating func countPrompt(
        of ticket: Ticket, _ request: borrowing DispatchRequest, at index: Int, cachedTokens: Double, now: Double
    ) {
        let tokens = max(Double(request.promptTokens) - cachedTokens.rounded(), 1)
        places.all[index].sentTokens += tokens
        guard settings.countsPrompts, request.promptTokens > 0 else { return }
        let prompt = PromptWindow.Prompt(
            ticket: ticket, tokens: tokens, isBulk: request.lane != .light, isStream: request.isStream,
            isCompared: request.prompt != nil, sentAt: now)
        let bulkShare: Double? =
            switch request.lane {
            case .light: nil
            case .heavy: Rules.Share.minHeavy
            case .row: settings.batchShare
            }
        places.all[index].onSend(prompt, bulkShare: bulkShare, now: now)
    }

    // MARK: Servers

    /// Adds a server, or changes what it offers.
    package mutating func offer(_ offer: ServerOffer, at server: ServerID, cache: CacheTracker) {
        let leastSent = offer.isOpen ? places.leastSentTokens : .infinity
        let index = places.index(of: server) ?? places.all.count
        if index == places.all.count { places.all.append(Place(id: server, cache: cache, offer: offer)) }
        places.all[index].offer = offer
        places.all[index].replicas = replicas
        // A server that joins must not get all new text until it has caught up.
        if leastSent.isFinite { places.all[index].sentTokens = max(places.all[index].sentTokens, leastSent) }
    }

    /// Its requests keep their slots.
    package mutating func remove(server: ServerID) {
        for ticket in entries.indices where entries[ticket]?.grant?.server == server { leaveServer(ticket) }
        places.all.removeAll { $0.id == server }
    }

    /// - Parameter report: nil if the server does not report its queue.
    package mutating func onPoll(_ report: ServerMetrics?, of server: ServerID, now: Double) {
        guard let index = places.index(of: server) else { return }
        places.all[index].onPoll(report, isAwaited: isAwaited, now: now)
    }

    /// Applies what a health check has found.
    ///
    /// - Parameters:
    ///   - size: more than one if the server is a cluster behind one address.
    ///   - ownRequests: those of `report` that are this node's, for any model. If nil, all are.
    package mutating func onCheck(of server: ServerID, isUp: Bool, size: Int, _ report: ServerMetrics?, ownRequests: Int?) {
        guard let index = places.index(of: server) else { return }
        if !isUp { places.all[index].forgetMeasurements() }
        places.all[index].size = max(size, 1)
        places.all[index].outside.observe(report, ownRequests: ownRequests)
    }
}
