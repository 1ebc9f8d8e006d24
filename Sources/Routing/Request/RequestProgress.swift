import Gossip
import Selection

/// The state of one request across its attempts.
struct RequestProgress {
    let slot: TrailSlot
    var attemptPlan = AttemptPlan()
    /// Bit i is set if candidate i was unreachable.
    var unreached: UInt64 = 0
    var lastFailure: RoutingFailure?
    /// Number of failed attempts, of any kind.
    var failures = 0
    /// Healthy nodes that rejected this request.
    var rejectedBy: [NodeID] = []
    /// How often it has left a queue because another site became free.
    var moves = 0
    /// Whether an attempt of the present plan has taken so long that other candidates may have come up.
    var hasWaited = false
    var triedDirectly = false
    /// Whether a server has rejected the prompt as too long for its variant.
    var retriedWithLongerContext = false
    /// The shortest retry delay among the rejections.
    var retryAfterSeconds: Int?
    /// Whether the client disconnected from a task that cannot be cancelled.
    var taskKeepsRunning = false
    /// Whether the server rejected the request in the middle of its stream.
    var isInterruptedByRequest = false

    init(_ slot: TrailSlot) { self.slot = slot }

    var receipt: ReceiptTrail {
        @inline(__always) _read { yield slot.trail }
        @inline(__always) _modify { yield &slot.trail }
    }

    /// Begins a new attempt plan, whose candidates may differ from the earlier ones.
    mutating func startPlan(at routes: ModelRoutes, after earlier: ModelRoutes) {
        var stillUnreached: UInt64 = 0
        for (index, candidate) in routes.candidates.enumerated() {
            let before = earlier.candidates.firstIndex { $0.node == candidate.node }
            if let before, unreached & (1 << UInt64(before)) != 0 { stillUnreached |= 1 << UInt64(index) }
        }
        unreached = stillUnreached
        hasWaited = false
        attemptPlan = AttemptPlan()
        receipt.startPlan(among: routes.candidates)
    }

    /// Records a failure to report. An overload or quota error, which has a retry time, takes precedence over a mere connection failure.
    mutating func failed(_ failure: RoutingFailure) {
        failures += 1
        if let last = lastFailure, last.kind == .overloaded || last.kind.isQuota, failure.kind == .unreachable,
            failure.upstreamResponse == nil
        {
            return
        }
        lastFailure = failure
    }
}
