import Base

/// What this node knows of one place's prefix cache. A place is a model at one of its servers, or at another node. All workers share it.
public final class CacheTracker: Sendable {
    fileprivate let model = Locked(CacheModel())

    public init() {}

    /// What a prompt would meet there if the place were idle.
    package func outlook(for prompt: PromptPrefixes) -> Outlook {
        let match = model.withLock { $0.match(prompt) }
        var outlook = Outlook(newTokens: max(prompt.tokens - match.expectedTokens, 0))
        outlook.cachedTokens = match.expectedTokens
        outlook.promptsSinceLastTurn = match.promptsSinceLastTurn
        return outlook
    }

    /// The tokens of a prompt that are expected in the cache.
    ///
    /// - Parameter isContested: whether the prompt's user may have more conversations than the cache holds.
    package func cachedTokens(of prompt: PromptPrefixes, isContested: Bool) -> Double {
        model.withLock { $0.match(prompt, isContested: isContested).expectedTokens }
    }

    /// Records that a prompt is sent there. The caller must `end` the result.
    package func begin(_ prompt: PromptPrefixes) -> TrackedPrompt {
        model.withLock { model in
            let match = model.match(prompt)
            let newTokens = max(prompt.tokens - match.expectedTokens, 0)
            model.insert(prompt, uncachedTokens: newTokens)
            return TrackedPrompt(
                newTokens: newTokens, prompt: prompt, tracker: self, match: match, heldSince: model.tokensRead)
        }
    }

    /// - Parameter tokens: the KV memory that running requests leave to the cache; nil if it is unknown.
    package func setSize(tokens: Double?) { model.withLock { $0.setSize(tokens: tokens) } }

    /// Call this when the place has stopped. Its successor starts with an empty cache.
    package func forget() { model.withLock { $0 = CacheModel() } }
}

/// One prompt at one place, from which its `CacheTracker` learns.
package struct TrackedPrompt: Sendable {
    package let newTokens: Double
    /// Set it once the answer has begun.
    package var wasRead = false
    fileprivate let prompt: PromptPrefixes
    fileprivate let tracker: CacheTracker
    fileprivate let match: CacheModel.Match
    /// `CacheModel.tokensRead` with this prompt.
    fileprivate let heldSince: UInt32

    /// Call this once, with the counts that the response has.
    package func end(promptTokens: Int? = nil, cachedTokens: Int? = nil) {
        tracker.model.withLock { model in
            guard wasRead else { return model.remove(prompt, beyond: match) }
            model.release(prompt, heldSince: heldSince)
            model.learn(cachedTokens: cachedTokens, ofReported: promptTokens, prompt, predicted: match)
        }
    }
}
