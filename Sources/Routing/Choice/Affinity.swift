import Base
import Gossip
import Transport

/// A 64-bit hash that requests with the same prompt prefix share, for cache affinity. 0 means there is no key.
///
/// It uses the caller's key (`prompt_cache_key`, then `user`) if there is one, and otherwise the start of the prompt. For a conversation that is
/// everything through the first user message, which later turns repeat. For other prompts it is the first 1024 bytes.
public enum AffinityKey {
    /// Maximum number of prompt bytes that are hashed.
    static let maxBytes = 16_384
    static let plainBytes = 1_024

    /// - Parameter sharers: the user or project whose requests alone share a cache; nil if all of this site's do.
    public static func of(
        _ scan: InferenceBody, _ body: UnsafeRawBufferPointer, model: String, sharedBy sharers: String? = nil
    ) -> UInt64 {
        var seed = hash(model, 0x6d6f_6465_6c)
        if let sharers { seed = hash(sharers, seed) }
        if let range = scan.cacheSalt { seed = hash(UnsafeRawBufferPointer(rebasing: body[range.prefix(plainBytes)]), seed) }
        if let range = scan.promptCacheKey, !range.isEmpty {
            return nonzero(hash(UnsafeRawBufferPointer(rebasing: body[range]), seed ^ 1))
        }
        if let range = scan.user, !range.isEmpty {
            return nonzero(hash(UnsafeRawBufferPointer(rebasing: body[range]), seed ^ 2))
        }
        guard let range = scan.prompt, !range.isEmpty else { return 0 }
        let end = prefixEnd(of: range, isList: body[range.lowerBound] == 0x5B, firstTurnEnd: scan.firstTurnEnd)
        return nonzero(hash(UnsafeRawBufferPointer(rebasing: body[range.lowerBound..<end]), seed ^ 3))
    }

    /// Hashes a node name to a nonzero 24-bit `Candidate.tag`.
    static func tag(_ name: String) -> UInt32 {
        UInt32(truncatingIfNeeded: hash(name, 0x706c_6163_65) >> 40) | 1
    }

    /// A fast hash, for tables in which a collision does no harm.
    static func hash(_ text: String, _ seed: UInt64) -> UInt64 {
        var text = text
        return text.withUTF8 { hash(UnsafeRawBufferPointer($0), seed) }
    }

    /// The end of what later turns of the same conversation repeat.
    private static func prefixEnd(of prompt: Range<Int>, isList: Bool, firstTurnEnd: Int) -> Int {
        guard isList else { return min(prompt.upperBound, prompt.lowerBound + plainBytes) }
        let end = firstTurnEnd > prompt.lowerBound ? min(firstTurnEnd, prompt.upperBound) : prompt.upperBound
        return min(end, prompt.lowerBound + maxBytes)
    }

    /// Eight bytes at a time, each mixed in by a multiplication.
    static func hash(_ bytes: UnsafeRawBufferPointer, _ seed: UInt64) -> UInt64 {
        var state = seed &* 0x9e37_79b9_7f4a_7c15 ^ UInt64(bytes.count)
        var at = bytes.count & ~7
        for word in 0..<bytes.count / 8 {
            state = (state ^ bytes.loadUnaligned(fromByteOffset: word &* 8, as: UInt64.self)) &* 0x9fb2_1c65_1e98_df25
            state ^= state >> 32
        }
        while at < bytes.count {
            state = (state ^ UInt64(bytes[at])) &* 0x9fb2_1c65_1e98_df25
            state ^= state >> 29
            at += 1
        }
        return Choice.mix(state)
    }

    private static func nonzero(_ value: UInt64) -> UInt64 { value >> 24 == 0 ? value | 1 << 40 : value }
}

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
                ? UInt64.max : Self.mix(needs.affinity ^ UInt64(tag) &* 0x9e37_79b9_7f4a_7c15) >> 1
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

    /// A 64-bit mixing function (Stafford 2011, variant 13).
    static func mix(_ value: UInt64) -> UInt64 {
        var mixed = (value ^ (value >> 30)) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
        return mixed ^ (mixed >> 31)
    }
}
