/// What one request would meet at one place: a server of this node, or another site.
public struct Outlook: Sendable, Equatable, Codable {
    /// The tokens of its prompt that the place has to read, and those that it has cached.
    package var newTokens: Double
    package var cachedTokens = 0.0
    /// For each server: the requests that it would run beside, and the prompt tokens that are read first.
    package var crowd = 0.0
    package var unreadTokens = 0.0
    /// Prompt tokens a second; nil until it is measured.
    package var readingSpeed: Double?
    /// If the place has had the request's conversation or its `prompt_cache_key`: how many prompts this node has sent anywhere since.
    package var promptsSinceLastTurn: UInt32?

    package init(newTokens: Double) { self.newTokens = newTokens }

    /// In tokens. A prompt and its answer hold up each request at the server, and wait for its unread prompts.
    package var cost: Double { promptCost(interference: 1) + Rules.Cost.answerTokens * (1 + crowd) }

    private func promptCost(interference: Double) -> Double {
        newTokens * (1 + interference * crowd) + Rules.Cost.unreadWeight * unreadTokens
    }

    var isQuiet: Bool { crowd <= Rules.Sites.quietRequests && unreadTokens == 0 }

    var boundedSpeed: Double {
        let factor = Rules.Sites.maxSpeedFactor
        return min(max(readingSpeed ?? Rules.nominalSpeed, Rules.nominalSpeed / factor), Rules.nominalSpeed * factor)
    }

    /// The cost by which sites are compared, whose hardware differs.
    func seconds(isHeavy: Bool) -> Double {
        let promptTokens = promptCost(interference: isHeavy ? 1 : Rules.Sites.lightInterference)
        return promptTokens / boundedSpeed + Rules.Cost.answerTokens * crowd / Rules.nominalSpeed
    }

    /// The same at the request's own site, which another must clearly beat.
    func secondsAsHome(isHeavy: Bool) -> Double {
        var outlook = self
        outlook.crowd = max(crowd - Rules.Sites.quietRequests, 0) * Rules.Sites.homeCrowdShare
        return outlook.seconds(isHeavy: isHeavy) - Rules.Sites.homeMarginSeconds
    }

    /// Whether a node could have counted this.
    var isInRange: Bool {
        [newTokens, cachedTokens, crowd, unreadTokens, readingSpeed ?? 0].allSatisfy { $0 >= 0 && $0 < 1e15 }
    }
}
