/// The kind of user behind a request, which decides who pays for a job.
package enum Requester: Sendable {
    /// A user of this site.
    case own
    /// A batch of such a user.
    case batch
    /// A user of another site who may start the model.
    case guest
    /// A user of another site who may only use what runs anyway.
    case bystander

    var isOfThisSite: Bool { self == .own || self == .batch }
}

/// The requests of a model at one moment.
package struct RequestLoad: Codable, Sendable, Equatable {
    package var running = 0
    /// Requests that wait for a slot, at the node or at a server.
    package var waiting = 0
    /// Those of them that are batch requests.
    package var waitingBatch = 0
    /// Requests that have arrived since the last moment.
    package var arrivals = Arrivals()
    /// How many requests one server runs at once.
    package var slotsPerServer = 1
    /// Whether that is only a limit that the node has found, which includes a queue at the server.
    package var areSlotsEstimated = false

    package init() {}

    var isInUse: Bool { running + waiting > 0 || arrivals.total > 0 }

    /// Counts another replica's requests at the same servers too.
    package mutating func add(_ other: RequestLoad) {
        func bounded(_ count: Int) -> Int { Int(UInt32(clamping: count)) }
        running += bounded(other.running)
        waiting += bounded(other.waiting)
        waitingBatch += bounded(other.waitingBatch)
        arrivals.add(other.arrivals)
    }
}

package struct Arrivals: Codable, Sendable, Equatable {
    package var own = 0.0
    /// Those of them that are a batch's.
    package var batches = 0.0
    package var guests = 0.0
    package var bystanders = 0.0

    package init() {}

    var total: Double { own + guests + bystanders }

    package mutating func add(_ other: Arrivals) {
        own += other.own
        batches += other.batches
        guests += other.guests
        bystanders += other.bystanders
    }

    package mutating func add(_ requester: Requester) {
        switch requester {
        case .own: own += 1
        case .batch:
            own += 1
            batches += 1
        case .guest: guests += 1
        case .bystander: bystanders += 1
        }
    }
}
