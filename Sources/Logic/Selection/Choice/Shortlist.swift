import Gossip

/// The candidates of one selection, as bit masks. It must not outlive the load samples.
public struct Shortlist {
    /// The limit that lets a candidate mask fit in one word.
    public static let maxCandidates = 64

    let candidates: [Candidate]
    let loads: UnsafeBufferPointer<LiveLoad.Sample>
    let needs: RequestNeeds
    let now: UInt64
    /// The eligible candidates, without those to avoid unless there are no others.
    private(set) var all: UInt64 = 0
    /// Those of them that belong to our own federation.
    private(set) var own: UInt64 = 0
    /// Candidates in our own federation that are not in `all` because their jobs outlast a typical response but not the longest.
    private(set) var endingSoon: UInt64 = 0
    /// The candidates of any of these masks that are believed to have a free slot.
    private(set) var withRoom: UInt64 = 0
    private(set) var home: Int?
    /// The outlook at the eligible candidate that has the most of the prompt cached.
    private(set) var bestCache = Outlook(newTokens: 0)
    /// The candidate for the request's `prompt_cache_key`, and whether the key is known to have run there.
    private(set) var keyed: (index: Int, isKnown: Bool)?

    /// Nil if no candidate is eligible.
    init?(
        _ candidates: [Candidate], _ loads: UnsafeBufferPointer<LiveLoad.Sample>, for needs: RequestNeeds, tried: UInt64,
        _ choice: Choice, now: UInt64
    ) {
        self.candidates = candidates
        self.loads = loads
        self.needs = needs
        self.now = now
        var eligible: UInt64 = 0
        var notInBackoff: UInt64 = 0
        var longEnough: UInt64 = 0
        var filter = EligibilityFilter(needs)
        for index in candidates.indices where tried & (1 << UInt64(index)) == 0 {
            guard candidates.withUnretained(index, { filter.admits($0, needs, choice) }) else { continue }
            let bit: UInt64 = 1 << UInt64(index)
            eligible |= bit
            if !choice.isInBackoff(loads[index], now: now) { notInBackoff |= bit }
            if !choice.isEndingTooSoon(loads[index], needs, now: now) {
                longEnough |= bit
            } else if choice.outlastsTypicalResponse(loads[index], needs, now: now) {
                endingSoon |= bit
            }
            if let outlook = loads[index].outlook, outlook.cachedTokens > bestCache.cachedTokens { bestCache = outlook }
            if loads[index].hasRoom(now: now) { withRoom |= bit }
            if candidates.withUnretained(index, { $0.isOwn }) { own |= bit }
        }
        guard eligible != 0 else { return nil }
        // Prefer a job that may end too soon to a candidate that just failed, and that to nothing.
        all = notInBackoff != 0 ? notInBackoff : eligible
        if notInBackoff & longEnough != 0 { all &= longEnough }
        endingSoon &= notInBackoff & own & ~all
        own &= all
        home = candidates.indices.first { all & (1 << UInt64($0)) != 0 && candidates.isLocal($0) }
        if needs.affinity != 0, needs.policy == .best || needs.policy == .latency { keyed = candidateForKey() }
    }

    func hasRoom(_ index: Int) -> Bool { withRoom & (1 << UInt64(index)) != 0 }

    /// The candidate that served the key before. If that is unknown and home is full, all nodes guess the same one (rendezvous hashing: Thaler
    /// and Ravishankar, 1998).
    private func candidateForKey() -> (index: Int, isKnown: Bool)? {
        var best: (index: Int, weight: UInt64)?
        Self.forEach(in: all & withRoom) { index in
            let tag = candidates[index].tag
            let hash = AffinityKey.mix(needs.affinity ^ UInt64(tag) &* 0x9e37_79b9_7f4a_7c15)
            let weight = tag == needs.servedBy ? UInt64.max : hash >> 1
            if weight >= best?.weight ?? 0 { best = (index, weight) }
        }
        guard let best else { return nil }
        if best.weight == .max { return (best.index, true) }
        let staysHome = needs.policy == .best && home.map(hasRoom) == true
        return staysHome ? nil : (best.index, false)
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
            && !needs.avoidsHome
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
