import Base

/// What one place's prefix cache is believed to hold: what was sent there, as far as the place has kept prefixes of that age before.
///
/// A cache forgets as it reads other text, so a prefix's age is the number of tokens that the place has read since its last use.
struct CacheModel {
    /// A stretch of a prompt that was sent to the place before.
    struct Stretch {
        var start = 0.0
        var end = 0.0
        var ageClass = 0
        var tokens: Double { end - start }
    }

    /// How much of a prompt a place has seen.
    struct Match {
        var prefixCount = 0
        /// A beginning that other requests have used since, such as an agent's instructions, and the rest.
        var recent = Stretch()
        var older = Stretch()
        var expectedTokens = 0.0
        /// If the place has had the request's conversation or its `prompt_cache_key`: how many prompts this node has sent anywhere since.
        var promptsSinceLastTurn: UInt32?
    }

    /// One block of vLLM's cache. A shorter beginning saves nothing there, and too little elsewhere to prefer a place for it.
    private static let minCachedTokens = 16.0
    /// Weight of the newest report in a hit rate.
    private static let learningRate: Float = 0.15
    /// Servers cache whole blocks, and tokens are estimated. So a stretch teaches nothing unless it has this length and share of its prompt.
    private static let minLessonTokens = 256.0
    private static let minLessonShare = 0.25

    /// Where conversations compete for a cache, a prefix counts only while the place reads this share of the cache's size. Counting on
    /// longer lives lets more conversations in than fit, and they evict each other.
    private static let lifeShare = 0.3
    /// A request that has held its prompt for less than this fraction of that life is not worth a new entry for each prefix.
    private static let minHeldDivisor: UInt32 = 8

    /// Sets this place's entries in the index apart. Nil while it has none.
    private var salt: UInt64?
    private(set) var tokensRead: UInt32 = 0
    /// The life that a prefix gets now.
    private var life = UInt32.max
    private var hasReportedHits = false
    /// The share of prefixes that were still cached, by the number of bits of their age.
    private var hitRates = InlineArray<33, Float>(repeating: 1)

    /// - Parameter tokens: nil if the size of the cache is unknown.
    mutating func setSize(tokens: Double?) {
        life = tokens.map { UInt32(min($0 * Self.lifeShare, Double(UInt32.max))) } ?? .max
    }

    func match(_ prompt: PromptPrefixes, isContested: Bool = false) -> Match {
        guard let salt else { return Match() }
        return prompt.index.table.withLock { table in
            var match = textMatch(prompt, in: table, salt: salt, isContested: isContested)
            if let key = prompt.key, let entry = table.find(key ^ salt) {
                match.promptsSinceLastTurn = table.clock &- entry.usedAt
            }
            return match
        }
    }

    private func textMatch(_ prompt: PromptPrefixes, in table: PrefixIndex.Table, salt: UInt64, isContested: Bool) -> Match {
        func entry(_ count: Int) -> PrefixIndex.Entry? {
            guard count > 0, let entry = table.find(prompt.prefixes[count - 1].hash ^ salt) else { return nil }
            return isContested && tokensRead &- entry.tokensRead > entry.life ? nil : entry
        }
        let count = Self.largest(upTo: prompt.prefixes.count) { entry($0) != nil }
        guard let longest = entry(count) else { return Match() }
        let oldest = ageClass(of: longest)
        let recentCount = Self.largest(upTo: count - 1) { entry($0).map(ageClass) ?? oldest < oldest }
        var match = Match(prefixCount: count)
        match.recent = Stretch(end: prompt.tokens(inFirst: recentCount), ageClass: entry(recentCount).map(ageClass) ?? 0)
        match.older = Stretch(start: match.recent.end, end: prompt.tokens(inFirst: count), ageClass: oldest)
        if match.older.end >= Self.minCachedTokens {
            match.expectedTokens = expectedTokens(of: match.recent) + expectedTokens(of: match.older)
        }
        if count >= prompt.openingCount ?? .max, hitRates[oldest] > 0.5 {
            match.promptsSinceLastTurn = table.clock &- longest.usedAt
        }
        return match
    }

    /// Records that a prompt is sent to the place.
    mutating func insert(_ prompt: PromptPrefixes, uncachedTokens: Double) {
        tokensRead &+= UInt32(truncatingIfNeeded: Int(uncachedTokens))
        salt = prompt.index.table.withLock { table in
            table.beginPrompt()
            let salt = salt ?? AffinityKey.mix(UInt64(table.clock))
            for prefix in prompt.prefixes {
                table.use(prefix.hash ^ salt) { entry in
                    entry.tokensRead = tokensRead
                    entry.life = life
                }
            }
            if let key = prompt.key { table.use(key ^ salt) { _ in } }
            return salt
        }
    }

    /// Records that a request has ended. A server keeps the prompts of running requests, so their age counts from now.
    ///
    /// - Parameter heldSince: `tokensRead` when it was sent.
    func release(_ prompt: PromptPrefixes, heldSince: UInt32) {
        guard let salt, tokensRead &- heldSince > life / Self.minHeldDivisor else { return }
        prompt.index.table.withLock { table in
            for prefix in prompt.prefixes {
                table.use(prefix.hash ^ salt) { entry in
                    entry.tokensRead = tokensRead
                    entry.life = life
                }
            }
        }
    }

    /// Takes back what `insert` added for a prompt that the place did not read.
    func remove(_ prompt: PromptPrefixes, beyond match: Match) {
        guard let salt else { return }
        prompt.index.table.withLock { table in
            for prefix in prompt.prefixes[match.prefixCount...] { table.remove(prefix.hash ^ salt) }
            if let key = prompt.key, match.promptsSinceLastTurn == nil { table.remove(key ^ salt) }
        }
    }

    /// Compares a prediction with what the server has reported.
    mutating func learn(cachedTokens reported: Int?, ofReported all: Int?, _ prompt: PromptPrefixes, predicted match: Match)
    {
        if let reported, reported > 0 { hasReportedHits = true }
        // Some servers leave out a count of zero.
        guard reported != nil || hasReportedHits, let all, all > 0 else { return }
        let cachedTokens = prompt.tokens * min(Double(reported ?? 0) / Double(all), 1)
        let minTokens = max(Self.minLessonTokens, prompt.tokens * Self.minLessonShare)
        if match.recent.tokens >= minTokens { learn(cachedTokens: cachedTokens, about: match.recent) }
        if match.older.tokens >= minTokens { learn(cachedTokens: cachedTokens, about: match.older) }
    }

    /// A hit also speaks for younger prefixes, and a miss against older ones.
    private mutating func learn(cachedTokens: Double, about stretch: Stretch) {
        let isHit = cachedTokens > (stretch.start + stretch.end) / 2
        let rate = hitRates[stretch.ageClass] + ((isHit ? 1 : 0) - hitRates[stretch.ageClass]) * Self.learningRate
        for younger in 0...stretch.ageClass { hitRates[younger] = max(hitRates[younger], rate) }
        for older in stretch.ageClass..<hitRates.count { hitRates[older] = min(hitRates[older], rate) }
    }

    private func expectedTokens(of stretch: Stretch) -> Double { stretch.tokens * Double(hitRates[stretch.ageClass]) }

    private func ageClass(of entry: PrefixIndex.Entry) -> Int {
        UInt32.bitWidth - (tokensRead &- entry.tokensRead).leadingZeroBitCount
    }

    /// A binary search for the largest number in `0...limit` that passes a test. It assumes that 0 and all numbers up to the result pass.
    @inline(__always)
    private static func largest(upTo limit: Int, where passes: (Int) -> Bool) -> Int {
        var low = 0
        var high = limit
        while low < high {
            let middle = (low + high + 1) / 2
            if passes(middle) { low = middle } else { high = middle - 1 }
        }
        return low
    }
}
