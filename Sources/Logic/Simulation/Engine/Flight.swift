import Gossip

/// An exchange in flight, from the sender's directive until the sender receives the reply or failure.
struct Flight {
    var from: Int32
    var to: Int32
    /// The sender's epoch when the exchange began. A restarted sender gets no result.
    var epoch: UInt32
    /// Incremented each time the slot is reused, so that stale events are ignored.
    var tag: UInt32 = 0
    /// The request, then the reply.
    var message: Message
    /// The sender's id for the exchange; nil if a hostile node sent it without its machine.
    var exchange: ExchangeID?
    /// When the sender gives up.
    var deadline: UInt64
    /// Whether the sender still awaits the result.
    var isAwaited = true
    /// Whether the receiver has yet to handle the request.
    var isInTransit = true
    var hasTimeout = false
    /// The receiver's epoch, if the exchange uses an existing connection.
    var connectionEpoch: UInt32?
}

/// A pool of reusable slots for flights.
struct Flights {
    private(set) var slots: [Flight] = []
    private var free: [Int32] = []

    mutating func add(_ flight: Flight) -> Int {
        var flight = flight
        if let slot = free.popLast() {
            flight.tag = slots[Int(slot)].tag &+ 1
            slots[Int(slot)] = flight
            return Int(slot)
        }
        slots.append(flight)
        return slots.count - 1
    }

    subscript(slot: Int) -> Flight {
        _read { yield slots[slot] }
        _modify { yield &slots[slot] }
    }

    /// Whether the event still refers to the flight in its slot.
    func holds(_ event: Event) -> Bool { event.flight >= 0 && slots[Int(event.flight)].tag == event.tag }

    /// The number of unexpired exchanges that a sender awaits.
    func awaited(by node: Int, epoch: UInt32, at now: UInt64) -> Int {
        slots.reduce(0) { count, flight in
            let counts = flight.isAwaited && flight.exchange != nil && flight.from == node && flight.epoch == epoch
            return count + (counts && flight.deadline > now ? 1 : 0)
        }
    }

    /// Frees the slot once neither side has anything pending.
    mutating func settle(_ slot: Int) {
        guard !slots[slot].isAwaited, !slots[slot].isInTransit else { return }
        slots[slot].message = Message(.ack)
        slots[slot].tag &+= 1
        free.append(Int32(slot))
    }
}
