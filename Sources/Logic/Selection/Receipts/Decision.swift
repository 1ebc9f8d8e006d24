import Gossip

/// All route selections for one request, with every input needed to reproduce them.
///
/// When selection gains an input, add it to `Request`, `Place` or `LiveLoad.Sample`. If older receipts would then replay differently, as
/// after a change to `Rules`, raise `version`.
public struct Decision: Sendable, Equatable, Codable {
    /// The format version. Data of another version may mean something else.
    public static let currentVersion = 4

    /// The identity of a candidate. The results of the hard constraints are in each step.
    public struct Place: Sendable, Equatable, Codable {
        public var site: String
        public var node: String
        /// The linked federation, or nil for our own.
        public var federation: String?
        public var isLocal: Bool
    }

    /// One selection, and the outcome of the resulting attempt.
    public struct Step: Sendable, Equatable, Codable {
        /// How the outcome of an attempt affects the next selection.
        public enum Consequence: String, Sendable, Codable {
            case none, refused, failed
        }

        /// Seconds since the request arrived.
        public var afterSeconds: Double
        /// The time used by the selection, in the node's monotonic nanoseconds.
        public var now: UInt64
        /// The state of the random generator before the selection.
        public var random: UInt64
        /// Set if it differs from the decision's request.
        public var request: Request?
        /// The new candidates, if a new attempt plan starts with this step.
        public var places: [Place]?
        /// The load sample of each candidate, or nil if a hard constraint excluded it.
        public var loads: [LiveLoad.Sample?]
        /// For each candidate, the hard constraint that excluded it or, if it has a load sample, why it was skipped.
        public var excluded: [String?]
        /// Nil if nothing was left to try.
        public var picked: AttemptPlan.Step?
        /// The node whose site's endpoint was used directly as a last resort.
        public var direct: String?
        /// `answered`, `refused`, `failed: why`, `interrupted: why`, `clientGone` or `outrun`. Empty if nothing was tried.
        public var ended: String
        public var tookSeconds: Double
        public var consequence: Consequence
        /// Whether this attempt hedged the slow attempt of the previous step. The selection treated that one as failed.
        public var hedge: Bool?
        /// How many of the previously failed candidates were unreachable. Nil means none.
        public var unreached: UInt8?
    }

    /// The request's inputs to the selection, apart from those of the hard constraints.
    public struct Request: Sendable, Equatable, Codable {
        /// The allowed sites, or nil for any.
        public var sites: [String]?
        public var policy: RoutingPolicy
        /// The sites in order of preference, if the policy is `pinned`.
        public var order: [String]?
        public var promptTokens: Int
        public var answerTokens: Int
        /// `RequestNeeds.affinity`. It shows which requests share a `prompt_cache_key`.
        public var affinity: UInt64
        public var servedBy: UInt32
        /// Nil if the body needs only one round trip, as is assumed for receipts without this field.
        public var bodyBytes: Int?
        /// Nil means false.
        public var followsCaches: Bool?
        public var isHeavy: Bool?
    }

    public var version: Int
    public var request: Request
    public var limits: AttemptPlan.Limits
    public var places: [Place]
    public var steps: [Step]
}

extension Decision.Request {
    init(_ needs: RequestNeeds) {
        self.init(
            sites: needs.sites, policy: needs.policy, order: needs.order, promptTokens: needs.promptTokens,
            answerTokens: needs.answerTokens, affinity: needs.affinity, servedBy: needs.servedBy,
            bodyBytes: needs.roundTrips > 1 ? needs.bodyBytes : nil, followsCaches: needs.followsCaches ? true : nil,
            isHeavy: needs.isHeavy ? true : nil)
    }

    /// The needs for replaying the selection.
    var needs: RequestNeeds {
        var needs = RequestNeeds(model: "", sites: sites)
        needs.policy = policy
        needs.order = order
        needs.promptTokens = promptTokens
        needs.answerTokens = answerTokens
        needs.affinity = affinity
        needs.servedBy = servedBy
        needs.bodyBytes = bodyBytes ?? 0
        needs.followsCaches = followsCaches ?? false
        needs.isHeavy = isHeavy ?? false
        return needs
    }
}

extension Decision {
    /// Whether a node could have written this decision. Input from elsewhere is untrusted.
    public var isInRange: Bool {
        guard version == Self.currentVersion, steps.count <= ReceiptTrail.maxMarks else { return false }
        return steps.indices.allSatisfy { steps[$0].isInRange(places: among($0).count) }
    }

    /// The candidates of a step.
    public func among(_ number: Int) -> [Place] { steps[...number].last { $0.places != nil }?.places ?? places }

    /// Repeats each selection using only the recorded data.
    ///
    /// - Returns: the pick of each step, or nil if nothing was left to try. Empty if the decision is invalid.
    public func replay() -> [AttemptPlan.Step?] {
        guard isInRange else { return [] }
        let choice = Choice()
        var attemptPlan = AttemptPlan(limits: limits)
        var picks: [AttemptPlan.Step?] = []
        for (number, step) in steps.enumerated() {
            // A new attempt plan starts without the state of the previous one.
            if step.places != nil { attemptPlan = AttemptPlan(limits: limits) }
            attemptPlan.unreached = Int(step.unreached ?? 0)
            var random = SplitMix64(seed: step.random)
            let none = LiveLoad.Sample(slots: 0, running: 0, waiting: 0)
            let loads = step.loads.map { $0 ?? none }
            let picked = attemptPlan.next(
                choice, candidates(step, among(number)), loads.span, for: (step.request ?? request).needs, now: step.now,
                random: &random)
            picks.append(picked)
            // Continue from the recorded pick, so that one difference does not cause more.
            guard let index = step.picked?.index else { continue }
            switch step.consequence {
            case .none: break
            case .refused: attemptPlan.refused(index)
            case .failed: attemptPlan.failed(index)
            }
        }
        return picks
    }

    /// Whether the replay reproduces the recorded picks.
    public var replaysTheSame: Bool { isInRange && replay() == steps.map(\.picked) }

    /// Each candidate's probability of a free slot at a step, or nil if it was excluded.
    public func scores(_ step: Step) -> [Double?] {
        step.loads.map { $0?.score(now: step.now) }
    }

    /// Each candidate's expected wait at a step, or nil if it was excluded.
    public func waits(_ number: Int) -> [ExpectedWait?] {
        let step = steps[number]
        return zip(candidates(step, among(number)), step.loads).map { candidate, load in
            load.map { ExpectedWait(at: candidate, $0, for: (step.request ?? request).needs, now: step.now) }
        }
    }

    /// Reconstructs the candidates of a step. One that any hard constraint excluded stays excluded.
    private func candidates(_ step: Step, _ places: [Place]) -> [Candidate] {
        zip(places, step.loads).map { place, load in
            Candidate(
                node: NodeID(federation: place.federation, site: place.site, node: place.node), isLocal: place.isLocal,
                nodeState: load == nil ? .left : .alive, isDraining: false,
                variant: Variant(id: "", state: .running, backend: ""), load: LiveLoad())
        }
    }
}

extension Decision.Step {
    fileprivate func isInRange(places: Int) -> Bool {
        guard places <= Shortlist.maxCandidates, loads.count == places, excluded.count == places else { return false }
        if let picked, !loads.indices.contains(picked.index) { return false }
        return loads.allSatisfy { $0?.isInRange ?? true }
    }
}

extension LiveLoad.Sample {
    /// Whether the values are in range, so that no sum overflows and no derived value is NaN.
    fileprivate var isInRange: Bool {
        [slots, running, waiting, sentSince, failures].allSatisfy { $0.magnitude < 1 << 40 }
            && [roundTripSeconds, tokensPerSecond, lateSeconds].allSatisfy { $0.magnitude < 1e15 }
            && outlook?.isInRange ?? true
    }
}
