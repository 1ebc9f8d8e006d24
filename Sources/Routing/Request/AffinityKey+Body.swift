import Selection
import Transport

/// A key uses the caller's key (`prompt_cache_key`, then `user`) if there is one, and otherwise the start of the prompt. For a conversation that is
/// everything through the first user message, which later turns repeat. For other prompts it is the first 1024 bytes.
extension AffinityKey {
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

    /// The end of what later turns of the same conversation repeat.
    private static func prefixEnd(of prompt: Range<Int>, isList: Bool, firstTurnEnd: Int) -> Int {
        guard isList else { return min(prompt.upperBound, prompt.lowerBound + plainBytes) }
        let end = firstTurnEnd > prompt.lowerBound ? min(firstTurnEnd, prompt.upperBound) : prompt.upperBound
        return min(end, prompt.lowerBound + maxBytes)
    }

    private static func nonzero(_ value: UInt64) -> UInt64 { value >> 24 == 0 ? value | 1 << 40 : value }
}
