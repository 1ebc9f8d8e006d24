/// Bounds all waiting requests of a node together, whatever they wait for. At the bound, the site with the most loses one: the newest request
/// of its user with the most.
package struct WaitingLimit<Request: Sendable>: Sendable {
    package struct Size: Sendable, Equatable {
        package var requests: Int
        /// A request has its client's connection, and one more while it waits at another node.
        package var descriptors: Int

        package init(requests: Int, descriptors: Int) {
            self.requests = requests
            self.descriptors = descriptors
        }
    }

    /// Names a request until it is removed or displaced. None is used twice.
    package typealias Ticket = Int

    private struct Entry {
        let request: Request
        let turn: Turn
        let descriptors: Int
    }

    private struct User {
        var count = 0
        /// The newest is last. Some may have left.
        var tickets: [Ticket] = []
    }

    private struct Site {
        var count = 0
        var users: [UInt64: User] = [:]
    }

    package var capacity = Size(requests: .max, descriptors: .max)
    package private(set) var size = Size(requests: 0, descriptors: 0)
    private var entries: [Ticket: Entry] = [:]
    private var sites: [UInt64: Site] = [:]
    private var lastTicket = 0

    package init() {}

    /// - Returns: its ticket, and the request that has lost its place, which may be itself.
    package mutating func add(_ request: Request, turn: Turn, descriptors: Int)
        -> (ticket: Ticket, displaced: (ticket: Ticket, request: Request)?)
    {
        lastTicket += 1
        let ticket = lastTicket
        entries[ticket] = Entry(request: request, turn: turn, descriptors: descriptors)
        sites[turn.site, default: Site()].users[turn.user, default: User()].tickets.append(ticket)
        tally(turn, requests: 1, descriptors: descriptors)
        guard size.requests > capacity.requests || size.descriptors > capacity.descriptors else { return (ticket, nil) }
        let loser = newestOfLargest(beside: turn) ?? ticket
        return (ticket, remove(loser).map { (loser, $0) })
    }

    /// - Returns: nil if it was displaced.
    @discardableResult
    package mutating func remove(_ ticket: Ticket) -> Request? {
        guard let entry = entries.removeValue(forKey: ticket) else { return nil }
        let turn = entry.turn
        tally(turn, requests: -1, descriptors: -entry.descriptors)
        // The user is out of the table meanwhile, so that the tickets are not copied.
        guard var user = sites[turn.site]?.users.removeValue(forKey: turn.user) else { return entry.request }
        while let last = user.tickets.last, entries[last] == nil { user.tickets.removeLast() }
        if user.tickets.count > 2 * user.count { user.tickets.removeAll { entries[$0] == nil } }
        if user.count > 0 { sites[turn.site]?.users[turn.user] = user }
        if sites[turn.site]?.count == 0 { sites[turn.site] = nil }
        return entry.request
    }

    private mutating func tally(_ turn: Turn, requests: Int, descriptors: Int) {
        size.requests += requests
        size.descriptors += descriptors
        sites[turn.site]?.count += requests
        sites[turn.site]?.users[turn.user]?.count += requests
    }

    /// Among equals, the new request's own site and user lose.
    private func newestOfLargest(beside turn: Turn) -> Ticket? {
        let site = Self.largest(of: sites, own: turn.site, \.count)
        let user = site.flatMap { Self.largest(of: $0.users, own: turn.user, \.count) }
        return user?.tickets.last
    }

    private static func largest<Member>(of members: [UInt64: Member], own: UInt64, _ count: (Member) -> Int) -> Member? {
        members.max { (count($0.value), $0.key == own ? 1 : 0) < (count($1.value), $1.key == own ? 1 : 0) }?.value
    }
}
