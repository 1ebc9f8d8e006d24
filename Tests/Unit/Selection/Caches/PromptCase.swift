@testable import Selection

extension PrefixIndex {
    /// A prompt in which each letter stands for 1000 tokens of one text. A `|` ends the opening of a conversation.
    func prompt(_ letters: String, owner: String = "alice", key: String? = nil)
        -> PromptPrefixes
    {
        var builder = PromptPrefixes.Builder(for: self)
        builder.separate(by: owner)
        if let key { Array(key.utf8).withUnsafeBytes { builder.setKey($0) } }
        for letter in letters.utf8 {
            if letter == UInt8(ascii: "|") {
                builder.endOpening()
            } else {
                [UInt8](repeating: letter, count: 4000).withUnsafeBytes { builder.append($0) }
            }
        }
        return PromptPrefixes(builder, tokens: 1000 * letters.count { $0 != "|" })
    }
}

extension CacheTracker {
    func serve(_ prompt: PromptPrefixes, cached: Int? = nil) {
        var tracked = begin(prompt)
        tracked.wasRead = true
        tracked.end(promptTokens: Int(prompt.tokens), cachedTokens: cached)
    }

    func cachedTokens(of prompt: PromptPrefixes) -> Double { outlook(for: prompt).cachedTokens }
}
