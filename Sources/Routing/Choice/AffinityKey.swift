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

    /// Hashes a name to a nonzero tag of 24 bits, such as a `Candidate.tag`.
    public static func tag(_ name: String) -> UInt32 {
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
        return mix(state)
    }

    /// A 64-bit mixing function (Stafford 2011, variant 13).
    static func mix(_ value: UInt64) -> UInt64 {
        var mixed = (value ^ (value >> 30)) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
        return mixed ^ (mixed >> 31)
    }

    private static func nonzero(_ value: UInt64) -> UInt64 { value >> 24 == 0 ? value | 1 << 40 : value }
}
