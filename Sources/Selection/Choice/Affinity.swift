import Base
import Gossip

/// Maps each affinity key to the node that last served it. The table has a fixed size, is shared by all workers, and newer entries overwrite
/// older ones.
public final class AffinityTable: Sendable {
    /// Each cell holds 40 bits of the key above the 24-bit node tag.
    private let cells: Locked<[UInt64]>
    private let mask: UInt64

    /// - Parameter count: the number of entries, a power of two.
    public init(count: Int = 16_384) {
        precondition(count > 0 && count & (count - 1) == 0, "the number of entries is a power of two")
        cells = Locked(Array(repeating: 0, count: count))
        mask = UInt64(count - 1)
    }

    /// The tag of the node that last served the key, or 0 if unknown.
    public func place(of key: UInt64) -> UInt32 {
        guard key != 0 else { return 0 }
        let value = cells.withLock { $0[Int(key & mask)] }
        return value >> 24 == key >> 24 ? UInt32(value & 0xff_ffff) : 0
    }

    public func served(_ key: UInt64, by tag: UInt32) {
        guard key != 0 else { return }
        cells.withLock { $0[Int(key & mask)] = key & ~0xff_ffff | UInt64(tag & 0xff_ffff) }
    }
}

/// Cache affinity: finds the candidate that may already have the request's prompt cached.
extension Choice {
    struct AffinityMatch {
        let index: Int
        /// True if the prefix is known to have run there, false if the candidate is a guess.
        let isKnown: Bool
        /// Seconds of prompt processing that the cache saves.
        let savedSeconds: Double
    }

    /// The candidate that served this prefix before or, if that is unknown, the one that all nodes would choose for it.
    ///
    /// Uses rendezvous hashing (Thaler and Ravishankar 1998) with bounded load (Mirrokni, Thorup and Zadimoghaddam 2018): the first candidate in
    /// the key's order that is more likely free than not. No candidate is therefore overloaded for the sake of its cache.
    func affinityMatch(_ shortlist: inout Shortlist, _ needs: RequestNeeds) -> AffinityMatch? {
        guard needs.affinity != 0, needs.policy == .best || needs.policy == .latency else { return nil }
        let saved = Double(needs.promptTokens) / settings.promptTokensPerSecond
        var best: Int?
        var bestWeight: UInt64 = 0
        Shortlist.forEach(in: shortlist.all) { index in
            let tag = shortlist.tag(index)
            let weight =
                tag == needs.servedBy
                ? UInt64.max : AffinityKey.mix(needs.affinity ^ UInt64(tag) &* 0x9e37_79b9_7f4a_7c15) >> 1
            guard best == nil || weight > bestWeight, shortlist.estimate(index).chance > 0.5 else { return }
            best = index
            bestWeight = weight
        }
        return best.map { index in
            let isKnown = shortlist.tag(index) == needs.servedBy
            // A guess is right only if the same prefix arrived through other nodes, so count half the saving.
            return AffinityMatch(index: index, isKnown: isKnown, savedSeconds: isKnown ? saved : saved / 2)
        }
    }

    /// The first pinned site with a free slot, or else the first pinned site.
    func pinned(_ shortlist: inout Shortlist, _ candidates: [Candidate], _ needs: RequestNeeds) -> Picked? {
        var first: Int?
        for site in needs.order ?? [] {
            for index in candidates.indices
            where shortlist.all & (1 << UInt64(index)) != 0 && candidates[index].node.siteName == site {
                if shortlist.estimate(index).chance > 0.5 { return Picked(index: index, reason: .pinned, hasRoom: true) }
                if first == nil { first = index }
            }
        }
        return first.map { Picked(index: $0, reason: .pinned, hasRoom: false) }
    }
}
