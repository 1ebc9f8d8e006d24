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
