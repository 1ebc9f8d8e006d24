import Synchronization

/// Routing counters, summed over all workers since the node started.
public final class RoutingCounters: Sendable {
    public let answered = Atomic<Int>(0)
    public let failed = Atomic<Int>(0)
    public let interrupted = Atomic<Int>(0)
    public let clientsGone = Atomic<Int>(0)
    public let ranLocally = Atomic<Int>(0)
    public let ranElsewhere = Atomic<Int>(0)
    public let ranForOthers = Atomic<Int>(0)
    /// In-flight requests from other nodes.
    public let runningForOthers = Atomic<Int>(0)
    public let bounces = Atomic<Int>(0)
    /// Load probes that other nodes answered.
    public let probes = Atomic<Int>(0)
    public let refusals = Atomic<Int>(0)
    public let failovers = Atomic<Int>(0)
    public let batchRetries = Atomic<Int>(0)
    public let ranDirectly = Atomic<Int>(0)
    public let staleRetries = Atomic<Int>(0)
    /// Requests that were found to crash servers.
    public let crashingRequests = Atomic<Int>(0)
    /// First-byte timeouts.
    public let firstBytesLate = Atomic<Int>(0)
    /// Broken streams that another site continued.
    public let continued = Atomic<Int>(0)
    /// Requests that an access rule refused, here or at the serving site.
    public let forbidden = Atomic<Int>(0)
    /// Identity assertions from other nodes that were rejected.
    public let identitiesRefused = Atomic<Int>(0)
    /// Requests, or attempts at another node, that a block ended.
    public let ended = Atomic<Int>(0)
    /// Signatures of other nodes' identity assertions that were checked.
    public let identitiesVerified = Atomic<Int>(0)

    public init() {}
}

extension Atomic where Value == Int {
    /// Adds one with relaxed ordering, which suffices for a counter.
    @inline(__always)
    borrowing func increment() { add(1, ordering: .relaxed) }
}
