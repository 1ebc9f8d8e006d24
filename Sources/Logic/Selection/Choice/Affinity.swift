import Gossip

/// Keeps requests with the same `prompt_cache_key` together, also where their text does not show that they belong together.
extension Choice {
    struct AffinityMatch {
        let index: Int
        /// True if the key is known to have run there, false if the candidate is a guess.
        let isKnown: Bool
        /// Seconds of prompt processing that the cache may save, beyond what the text shows.
        let savedSeconds: Double
    }

    /// The candidate that served this key before or, if that is unknown, the one that all nodes would choose for it.
    ///
    /// Uses rendezvous hashing (Thaler and Ravishankar 1998) with bounded load (Mirrokni, Thorup and Zadimoghaddam 2018): the first candidate in
    /// the key's order that is more likely free than not. No candidate is therefore overloaded for the sake of its cache.
    func affinityMatch(_ shortlist: inout Shortlist, _ needs: RequestNeeds) -> AffinityMatch? {
        guard needs.affinity != 0, needs.policy == .best || needs.policy == .latency else { return nil }
        var best: Int?
        var bestWeight: UInt64 = 0
        Shortlist.forEach(in: shortlist.all) { index in
            let tag = shortlist.tag(index)
            let weight =
                tag == needs.servedBy
                ? UInt64.max : AffinityKey.mix(needs.affinity ^ UInt64(tag) &* 0x9e37_79b9_7f4a_7c15) >> 1
            guard best == nil || weight > bestWeight, shortlist.estimate(index).chance > Self.likelyChance else { return }
            best = index
            bestWeight = weight
        }
        return best.map { index in
            let isKnown = shortlist.tag(index) == needs.servedBy
            let saved =
                shortlist.load(index).work?.newTextSeconds ?? Double(needs.promptTokens)
                / settings.promptTokensPerSecond
            // A guess is right only if the same key arrived through other nodes, so count half the saving.
            return AffinityMatch(index: index, isKnown: isKnown, savedSeconds: isKnown ? saved : saved / 2)
        }
    }

    /// The first pinned site with a free slot, or else the first pinned site.
    func pinned(_ shortlist: inout Shortlist, _ candidates: [Candidate], _ needs: RequestNeeds) -> Picked? {
        var first: Int?
        for site in needs.order ?? [] {
            for index in candidates.indices
            where shortlist.all & (1 << UInt64(index)) != 0 && candidates[index].node.siteName == site {
                if shortlist.estimate(index).chance > Self.likelyChance {
                    return Picked(index: index, reason: .pinned, hasRoom: true)
                }
                if first == nil { first = index }
            }
        }
        return first.map { Picked(index: $0, reason: .pinned, hasRoom: false) }
    }
}
