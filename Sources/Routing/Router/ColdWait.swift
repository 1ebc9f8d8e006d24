import Base
import Dialects
import Gossip
import Scaling
import Selection

/// The state of one request's wait for a model that is not running: which nodes refused to start it, and which are late.
struct ColdWait {
    /// Maximum number of refusal reasons kept for the error message.
    static let maxRefusals = 8

    private var declined: [NodeID] = []
    /// Nodes that are starting the model but are late; waited for only if no other would start it.
    private var late: [NodeID] = []
    private var refusals: [(site: String, refusal: StartRefusal)] = []
    /// The first estimate of each start, shared by all requests.
    private let estimates: StartEstimates
    private let model: String
    private var isLogged = false

    init(_ estimates: StartEstimates, model: String) {
        self.estimates = estimates
        self.model = model
    }

    /// The current plan. A late start is relied on only if there is nothing better.
    func plan(_ candidates: [Candidate], for needs: RequestNeeds, _ choice: Choice, site: String) -> ColdPlan {
        let best = ColdPlan.plan(candidates, for: needs, choice, site: site, declined: mask(candidates, declined + late))
        guard best == .none, !late.isEmpty else { return best }
        return ColdPlan.plan(candidates, for: needs, choice, site: site, declined: mask(candidates, declined))
    }

    /// A mask in which bit i is set if candidate i is one of these nodes.
    private func mask(_ candidates: [Candidate], _ nodes: [NodeID]) -> UInt64 {
        guard !nodes.isEmpty else { return 0 }
        var mask: UInt64 = 0
        for (index, candidate) in candidates.enumerated() where nodes.contains(candidate.node) { mask |= 1 << UInt64(index) }
        return mask
    }

    /// Records that a node refused to start the model.
    mutating func refused(_ node: NodeID, _ refusal: StartRefusal) {
        declined.append(node)
        if refusals.count < Self.maxRefusals { refusals.append((node.siteName, refusal)) }
    }

    /// Records a wait for a node. A late start may never finish, so another candidate is then started too, if there is one.
    ///
    /// - Parameters:
    ///   - seconds: The node's current estimate, if any.
    ///   - now: Monotonic nanoseconds.
    /// - Returns: The remaining seconds, guessed if there is no estimate.
    mutating func recordWait(for node: NodeID, seconds: Double?, now: UInt64) -> Double {
        let estimate = estimates.estimate(of: model, at: node, seconds: seconds, now: now)
        if estimate.isOverdue(now: now), !late.contains(node) { late.append(node) }
        return seconds ?? max(estimate.seconds - estimate.waitedSeconds(now: now), 0)
    }

    /// Logs what the request waits for, and what it is told.
    mutating func log(to waits: WaitLog, _ candidate: Candidate, of routes: ModelRoutes, estimate: Double?, now: UInt64) {
        let reason = candidate.variant.stateReason ?? "it is \(candidate.variant.state.rawValue)"
        let delay = WaitLog.Delay(
            site: candidate.node.siteName, reason: reason, estimate: estimate, running: routes.runningNodes)
        waits.noteStart(of: model, delay, isNewRequest: !isLogged, now: now)
        isLogged = true
    }

    /// Adds to a failure the reasons of the nodes that refused to start the model.
    func addingRefusals(to failure: RoutingFailure) -> RoutingFailure {
        guard !refusals.isEmpty else { return failure }
        var extended = failure
        extended.message +=
            "; asked to start it: " + refusals.map { "\($0.site): \($0.refusal.reason)" }.joined(separator: "; ")
        if refusals.allSatisfy(\.refusal.isOverBudget) {
            let untilTomorrow = Int(86_400 - wallSeconds() % 86_400)
            extended.retryAfterSeconds = min(untilTomorrow, RoutingFailure.noneRunningRetrySeconds.upperBound)
        }
        return extended
    }
}

/// Why a node will not start a model.
struct StartRefusal {
    let reason: String
    /// Whether its site's hours for other sites are spent, which holds until midnight (UTC).
    var isOverBudget = false
}

extension StartRefusal {
    private static let maxReasonCharacters = 300

    /// Reads another node's refusal. No release sends a code for a spent budget, so this is the one place that recognizes its text.
    init(status: Int, body: [UInt8]) {
        let code = (try? WireJSON.parse(body))?["error"]?["code"]?.text
        let message =
            MeshWire.explanation(ofRefusal: code)
            ?? ErrorBody.messageForOwnRequest(status: status, body: body, otherwise: "it answered \(status)")
        reason = String(message.prefix(Self.maxReasonCharacters))
        isOverBudget = reason.hasSuffix(Planner.budgetRefusalEnding)
    }
}
