@testable import Dispatching

/// What must hold at a node after each event. The stated waits are written out here, as the manual has them.
struct WaitRules {
    struct Waiter {
        let request: DispatchRequest
        /// The requests of others that have been sent since its stated wait ended, and since its user was last served.
        var passedBy = 0

        /// It waits a second for a calmer server, eight times its nominal time for a cache, or sixty times if it is heavy.
        var statedEnd: Double {
            let nominalSeconds = Double(request.promptTokens) / 8000
            return request.arrivedAt + min(max(1, nominalSeconds * (request.lane == .heavy ? 60 : 8)), 120)
        }
    }

    /// How long a request may wait for a server that has so many of its tokens cached.
    static func cacheWaitSeconds(tokens: Int) -> Double { Double(tokens) / 8000 * 8 }

    /// So many of a user's requests are tried at a time.
    private static let depth = 24
    /// Caches are looked at again after this time.
    private static let sortSeconds = 1.0

    /// The most requests that may pass a user who is due.
    let maxPassing: Int
    private(set) var waiters: [Dispatcher.Ticket: Waiter] = [:]
    private(set) var breaches: [String] = []

    init(maxPassing: Int) { self.maxPassing = maxPassing }

    mutating func didQueue(_ request: DispatchRequest, as ticket: Dispatcher.Ticket) {
        waiters[ticket] = Waiter(request: request)
    }

    mutating func didLeave(_ ticket: Dispatcher.Ticket) { waiters[ticket] = nil }

    /// No request starves: a user who is due is served after a bounded number of others, and that user's later requests do not pass it.
    mutating func didSend(_ ticket: Dispatcher.Ticket, now: Double) {
        guard let sent = waiters.removeValue(forKey: ticket)?.request else { return }
        for (other, waiter) in waiters where now > waiter.statedEnd {
            let isSameTurn = waiter.request.turn.user == sent.turn.user && waiter.request.lane == sent.lane
            waiters[other]?.passedBy = isSameTurn ? 0 : waiter.passedBy + 1
            if waiter.passedBy > maxPassing { breaches.append("a \(waiter.request.lane) user starves at \(now)") }
            if isSameTurn, sent.arrivedAt > waiter.statedEnd + Self.sortSeconds { breaches.append("passed at \(now)") }
        }
    }

    /// No request waits while a server that may serve it has room, except for a stated wait.
    mutating func checkRoom(at dispatcher: Dispatcher, now: Double) {
        guard !waiters.isEmpty else { return }
        for lane in [Lane.light, .heavy, .row] {
            let hasRoom = dispatcher.places.all.contains { $0.offer.isOpen && $0.obstacle(for: lane, now: now) == nil }
            guard hasRoom else { continue }
            for waiter in waiters.values where waiter.request.lane == lane && now > waiter.statedEnd {
                let others = waiters.values.count { $0.request.turn.user == waiter.request.turn.user && now <= $0.statedEnd }
                if others < Self.depth { breaches.append("a \(lane) request waits beside room at \(now)") }
            }
        }
    }
}
