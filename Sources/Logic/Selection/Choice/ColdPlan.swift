import Gossip

/// What to do for a request whose model is not running anywhere. It is a pure function, so all nodes decide alike.
///
/// If a node is already starting the model, wait for it, unless another would be ready in less than half the time. Otherwise, elect one of the
/// sites whose policy allows starting the model for this node's users: the one whose start causes the least waiting, to the minute, with ties
/// broken by rendezvous hashing. So nodes that ask at the same moment start one instance, not two.
public enum ColdPlan: Equatable {
    /// No site would start the model.
    case none
    /// A candidate is starting the model and expects it in `seconds`; nil if there is no estimate.
    case wait(index: Int, seconds: Double?)
    /// Ask this candidate to start the model.
    case start(index: Int, seconds: Double?)

    /// Assumed start duration when there is no estimate, in seconds. Used only for choosing; never reported as an estimate.
    public static let defaultSeconds = StartOffer.defaultSeconds

    /// Minimum seconds that a second start must save.
    static let minGain = 60.0

    /// - Parameters:
    ///   - site: This node's site, whose users are asking.
    ///   - declined: If bit i is set, candidate i is neither waited for nor started.
    public static func plan(
        _ candidates: [Candidate], for needs: RequestNeeds, _ choice: Choice, site: String, declined: UInt64 = 0
    ) -> ColdPlan {
        var awaited: (index: Int, seconds: Double?)?
        var elected: (index: Int, seconds: Double?, minutes: Int, weight: UInt64)?
        for (index, candidate) in candidates.enumerated() where declined & (1 << UInt64(index)) == 0 {
            guard choice.exclusion(of: candidate, for: needs, asIfRunning: true) == nil else { continue }
            let variant = candidate.variant
            switch variant.state {
            case .starting, .queued:
                let seconds = variant.awaitsWorker ? nil : (variant.etaSeconds ?? variant.start?.knownSeconds).map(clamped)
                if awaited.map({ seconds ?? defaultSeconds < $0.seconds ?? defaultSeconds }) ?? true {
                    awaited = (index, seconds)
                }
            case .stopped:
                guard let offer = variant.start, isFor(site, candidate, offer) else { continue }
                let minutes = offer.costMinutes
                let weight = weight(of: candidate)
                if let best = elected, (best.minutes, best.weight) <= (minutes, weight) { continue }
                elected = (index, offer.knownSeconds, minutes, weight)
            default: continue
            }
        }
        if let awaited {
            // A mere guess does not justify a second start.
            guard let seconds = awaited.seconds, let offer = elected, let sooner = offer.seconds,
                isWorthSecondStart(sooner, beside: seconds)
            else { return .wait(index: awaited.index, seconds: awaited.seconds) }
        }
        return elected.map { .start(index: $0.index, seconds: $0.seconds) } ?? .none
    }

    package static func isWorthSecondStart(_ seconds: Double, beside awaited: Double) -> Bool {
        seconds * 2 + minGain < awaited
    }

    /// Clamps an estimate, because a peer may send any number.
    private static func clamped(_ seconds: Double) -> Double {
        seconds > 0 ? min(seconds, StartOffer.secondsRange.upperBound) : 0
    }

    public static func isFor(_ site: String, _ candidate: Candidate, _ offer: StartOffer) -> Bool {
        candidate.isLocal || (candidate.node.federation == nil && candidate.node.site == site) || offer.isFor(site)
    }

    /// The rendezvous hash that breaks ties.
    public static func weight(of candidate: Candidate) -> UInt64 {
        let key = UInt64(AffinityKey.tag(candidate.variant.id)) &* 0xff51_afd7_ed55_8ccd
        return AffinityKey.mix(key ^ UInt64(candidate.tag) &* 0x9e37_79b9_7f4a_7c15)
    }
}

extension Variant {
    /// Whether the model's node submits the jobs of its servers itself.
    package var runsAsJobs: Bool { backend == "job" }

    /// Whether the model's tasks are waiting at a Globus Compute endpoint, with no estimate of how long.
    public var awaitsWorker: Bool {
        backend == "globusCompute" && state == .queued && stateReason != nil && (etaSeconds ?? 0) == 0
    }

    /// Whether the job behind a Globus Compute endpoint runs, and is loading the model.
    public var isLoadingAtEndpoint: Bool { backend == "globusCompute" && state == .starting && stateReason != nil }
}

extension ModelState {
    /// Whether the model is starting or queued, and so will run without a further request.
    public var isStartPending: Bool { self == .starting || self == .queued }
}
