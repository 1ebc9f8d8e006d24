import Gossip

/// The working set of one selection: the eligible candidates and their current estimates. It lives on the stack.
public struct Shortlist {
    /// The limit that lets a candidate mask fit in one word.
    public static let maxCandidates = 64

    /// Bit mask of the eligible candidates.
    let all: UInt64
    /// The eligible candidates in our own federation.
    let own: UInt64
    /// Candidates in our own federation that are not in `all` because their jobs outlast a typical response but not the longest. Used when `all`
    /// are full.
    let endingSoon: UInt64
    let home: Int?
    private let choice: Choice
    private let loads: UnsafeBufferPointer<LiveLoad.Sample>
    private let now: UInt64
    /// One estimate per candidate in `all`. The entries of other candidates must not be read.
    private let estimates: UnsafeMutableBufferPointer<CandidateEstimate>
    /// Bit mask of the candidates whose estimate is computed. Most are ruled out by their round trip alone.
    private var computed: UInt64 = 0

    fileprivate init(
        all: UInt64, own: UInt64, endingSoon: UInt64, home: Int?, _ choice: Choice,
        _ loads: UnsafeBufferPointer<LiveLoad.Sample>, now: UInt64,
        _ estimates: UnsafeMutableBufferPointer<CandidateEstimate>
    ) {
        self.all = all
        self.own = own
        self.endingSoon = endingSoon
        self.home = home
        self.choice = choice
        self.loads = loads
        self.now = now
        self.estimates = estimates
    }

    var count: Int { all.nonzeroBitCount }

    func load(_ index: Int) -> LiveLoad.Sample { loads[index] }
    /// The candidate's node tag, for affinity.
    func tag(_ index: Int) -> UInt32 { estimates[index].tag }
    /// The candidate's round-trip time, in seconds.
    func roundTrip(_ index: Int) -> Double { estimates[index].roundTrip }

    mutating func estimate(_ index: Int) -> CandidateEstimate {
        let bit: UInt64 = 1 << UInt64(index)
        if computed & bit == 0 {
            computed |= bit
            choice.fillEstimate(of: loads[index], now: now, &estimates[index])
        }
        return estimates[index]
    }

    /// Calls `body` with the index of each candidate in a bit mask.
    @inline(__always)
    public static func forEach(in mask: UInt64, _ body: (Int) -> Void) {
        var rest = mask
        while rest != 0 {
            body(rest.trailingZeroBitCount)
            rest &= rest - 1
        }
    }
}

/// The estimates for one candidate, computed once per selection.
struct CandidateEstimate {
    var tag: UInt32
    /// The time for the request's way there and the first byte's way back, in seconds.
    var roundTrip: Double
    /// Probability of a free slot.
    var chance = 0.0
    var expectedFree = 0.0
    var slots = 0
    var hasLoadReport = false
    /// Seconds by which its time to first byte exceeds the normal value.
    var late = 0.0
    /// The part of its usual traffic that slow start allows.
    var share = 1.0
    /// Generation speed of one response, or 0 if unknown.
    var tokensPerSecond = 0.0
    /// `WorkEstimate.costSeconds`, and how long a request holds a slot. Both are 0 without that estimate.
    var workSeconds = 0.0
    var serviceSeconds = 0.0
    /// The prompt work that other nodes may have sent there since its report.
    var unseenSeconds = 0.0

    /// The share of its slots that are believed to be taken.
    var occupancy: Double { min(max(1 - expectedFree / Double(max(slots, 1)), 0), 1) }
}

extension Choice {
    /// The eligible candidates for a request, or nil if there are none.
    func shortlist(
        _ candidates: [Candidate], _ loads: UnsafeBufferPointer<LiveLoad.Sample>, _ needs: RequestNeeds, tried: UInt64,
        _ estimates: UnsafeMutableBufferPointer<CandidateEstimate>, now: UInt64
    ) -> Shortlist? {
        var eligible: UInt64 = 0
        var notInBackoff: UInt64 = 0
        var longEnough: UInt64 = 0
        var endingSoon: UInt64 = 0
        var own: UInt64 = 0
        var home: Int?
        var filter = EligibilityFilter(needs)
        for index in candidates.indices where tried & (1 << UInt64(index)) == 0 {
            candidates.withUnretained(index) { candidate in
                guard filter.admits(candidate, needs, self) else { return }
                let bit: UInt64 = 1 << UInt64(index)
                eligible |= bit
                if !isInBackoff(loads[index], now: now) { notInBackoff |= bit }
                if !isEndingTooSoon(loads[index], needs, now: now) {
                    longEnough |= bit
                } else if outlastsTypicalResponse(loads[index], needs, now: now) {
                    endingSoon |= bit
                }
                if candidate.isOwn { own |= bit }
                if candidate.isLocal, home == nil { home = index }
                let trips = needs.roundTrips(to: candidate)
                estimates.initializeElement(
                    at: index, to: CandidateEstimate(tag: candidate.tag, roundTrip: trips * roundTrip(loads[index])))
            }
        }
        guard eligible != 0 else { return nil }
        // Prefer a job that may end too soon to a candidate that just failed, and that to nothing.
        let all = notInBackoff & longEnough != 0 ? notInBackoff & longEnough : notInBackoff != 0 ? notInBackoff : eligible
        if let index = home, all & (1 << UInt64(index)) == 0 { home = nil }
        return Shortlist(
            all: all, own: own & all, endingSoon: endingSoon & notInBackoff & own & ~all, home: home, self, loads, now: now,
            estimates)
    }

    func fillEstimate(of load: LiveLoad.Sample, now: UInt64, _ estimate: inout CandidateEstimate) {
        let reportWeight = reportWeight(load, now: now)
        estimate.chance = chance(load, reportWeight, now: now)
        estimate.expectedFree = expectedFree(load, reportWeight)
        estimate.slots = load.slots
        estimate.tokensPerSecond = load.tokensPerSecond
        estimate.hasLoadReport = load.heard > 0
        estimate.late = excessLatency(load, now: now)
        applySlowStart(of: load, now: now, to: &estimate)
        guard let work = load.work else { return }
        estimate.workSeconds = work.costSeconds
        estimate.serviceSeconds = work.serviceSeconds
        estimate.unseenSeconds = work.readingSeconds * (1 - reportWeight)
    }
}

/// A fast path for the hard constraints. It admits a candidate directly if nothing can exclude it, which is the common case. All others go to
/// `exclusion`, which alone defines the rules.
struct EligibilityFilter {
    /// Whether the request constrains only context length and capabilities.
    private let isPlain: Bool
    /// Whether the request's user must be vouched for.
    private let needsVouching: Bool
    private var lastVouching: Int?
    private var lastIsTrusted = false

    init(_ needs: borrowing RequestNeeds) {
        isPlain =
            needs.sites == nil && needs.blocks == nil && needs.data.isEmpty && !needs.namesVariant
            && needs.variant == nil && needs.endpoint == nil && needs.policy != .pinned && !needs.asksToThink
        needsVouching = !needs.ignoresAccess && needs.user != nil
    }

    mutating func admits(_ candidate: Candidate, _ needs: RequestNeeds, _ choice: Choice) -> Bool {
        if isPlain, candidate.isOpen, needs.contextTokens <= candidate.maxContextTokens,
            candidate.usableCapabilities.isSuperset(of: needs.capabilities), isTrusted(candidate, needs)
        {
            return true
        }
        return choice.exclusion(of: candidate, for: needs) == nil
    }

    /// Whether the candidate's site lets this node vouch for the user. Most sites have the same rule, so the last result is cached.
    private mutating func isTrusted(_ candidate: Candidate, _ needs: borrowing RequestNeeds) -> Bool {
        guard needsVouching else { return true }
        if lastVouching != candidate.vouchingHash {
            lastVouching = candidate.vouchingHash
            lastIsTrusted = needs.user.flatMap { candidate.vouching?.refusal(of: $0.identity) } == nil
        }
        return lastIsTrusted
    }
}
