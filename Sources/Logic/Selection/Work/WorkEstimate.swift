/// What one prompt would meet at one place.
public struct Outlook: Sendable {
    var match = CacheModel.Match()
    /// The prompt tokens that the server reads first.
    var waitingTokens = 0.0
    /// In tokens per second; nil until measured.
    var readingSpeed: Double?
    var writingSpeed: Double?
    /// Whether the place is due for a request that tests its speed.
    var isSpeedDoubted = false
    var meanAnswerTokens = 0.0
    /// The requests that the server runs: now, and on average over the last seconds.
    var running = 0.0
    var meanRunning = 0.0
    /// The least time for which this node's requests have run there.
    var youngestSeconds = 0.0
    /// Nil unless the place is another node that reports its work.
    var reportedServers: Int?

    /// Counts the requests that wait at the node for one server as if they ran there.
    package mutating func addQueued(requests: Double) { running += requests }

    /// Leaves out the bulk work, which gives way to a light request.
    ///
    /// - Parameter leavingTokens: the unread tokens of light requests.
    package mutating func passBulk(requests: Double, leavingTokens: Double) {
        running = max(running - requests, 0)
        meanRunning = min(meanRunning, running)
        waitingTokens = min(waitingTokens, leavingTokens)
    }
}

/// What a request costs at a place once it has a slot there. Sites and the servers of a pool are compared by it.
public struct WorkEstimate: Sendable, Equatable, Codable {
    /// The time to read the prompts that wait.
    public var promptsSeconds = 0.0
    /// The time to read this request's uncached tokens.
    public var readingSeconds = 0.0
    /// By how much the requests that run slow down the answer.
    public var runningSeconds = 0.0
    /// The part of `readingSeconds` for text that another place has cached, and what that part counts in the choice.
    public var rereadingSeconds = 0.0
    public var rereadingCostSeconds = 0.0
    /// The time to write a typical answer.
    public var answerSeconds = 0.0
    /// How long the requests there hold their slots.
    public var serviceSeconds = 0.0
    public var cachedTokens = 0

    /// The least gain for which a request leaves its place.
    static let minMarginSeconds = 0.02
    private static let marginShareOfAnswer = 0.05

    /// What another place must gain to take a request from its home, or from the place of its conversation.
    public var marginSeconds: Double { Self.minMarginSeconds + answerSeconds * Self.marginShareOfAnswer }

    /// The time to read what no place has cached.
    var newTextSeconds: Double { max(readingSeconds - rereadingSeconds, 0) }

    /// The cost that an idle place with the best cache would not have.
    var avoidableSeconds: Double { promptsSeconds + runningSeconds + rereadingCostSeconds }

    public var costSeconds: Double { avoidableSeconds + newTextSeconds }

    /// How long a wait for a slot elsewhere may be to be better than a free slot here.
    public var patienceSeconds: Double { promptsSeconds + rereadingCostSeconds - marginSeconds }

    var isInRange: Bool {
        [
            promptsSeconds, readingSeconds, runningSeconds, rereadingSeconds, rereadingCostSeconds, answerSeconds,
            serviceSeconds,
        ]
        .allSatisfy { $0 >= 0 && $0 < 1e15 }
    }
}

/// Estimates one request's work at each of its places. It is a pure function of their outlooks.
public struct WorkEstimator {
    /// This many running requests make a token take twice as long.
    private static let runningForHalfSpeed = 128.0
    /// A prompt and the answers that run hold each other up. Each answer beyond a few adds this share of the time for the prompt.
    private static let interferencePerRequest = 0.15
    private static let quietRunning = 3.0
    /// Reading a text again also delays all later requests, and displaces other text from the cache. So its time counts several times.
    private static let rereadingWeight = 4.0
    /// Most answers are far shorter than their limit. So none counts as longer than this, unless earlier ones were.
    private static let typicalAnswerTokens = 200.0
    /// A place is underused if it runs less than this share of the requests at a conversation's place, less `quietRunning`.
    private static let underusedShare = 0.75
    /// There, reading a text again delays fewer requests.
    private static let underusedRereadingWeight = 2.0
    /// A conversation is expected to go on for as many turns as it has had, up to this number.
    private static let maxTurnsAhead = 16.0

    /// An answer holds up other requests about as much as a prompt of this many tokens.
    package static let answerAsPromptTokens = 300.0

    private let promptTokens: Double
    private let answerTokens: Double
    /// By how much the answer is expected to be longer than a typical one.
    private var extraAnswerTokens = 0.0
    /// The best of all places. One that is not measured counts as just as fast, so that it is tried.
    private var readingSpeed: Double?
    private var writingSpeed: Double?
    private var bestMatch = CacheModel.Match()
    /// The recent requests that began with that match, and with its common beginning, at all places together.
    private var streak = 0
    private var commonStreak = 0
    /// The requests that the place with that match runs, now and lately.
    private var runningAtBestMatch = 0.0
    private var isBestMatchCrowded = false
    /// The further turns that would gain from a move.
    private var turnsAhead = 0.0
    /// The length of other answers, which a queued request waits for.
    private var otherAnswerTokens = 0.0
    /// The index of the place that had the conversation's last turn, or the last request with its `prompt_cache_key`.
    public private(set) var familiar: Int?

    /// - Parameter outlooks: nil for each place that cannot take the request.
    public init(_ prompt: PromptPrefixes, answerTokens: Int, among outlooks: [Outlook?]) {
        promptTokens = prompt.tokens
        self.answerTokens = prompt.answer == .absent ? 1 : min(Double(max(answerTokens, 1)), Self.typicalAnswerTokens)
        var closest = (prefixCount: -1, recency: 0)
        for case (let index, let outlook?) in outlooks.enumerated() {
            if let speed = outlook.readingSpeed { readingSpeed = max(readingSpeed ?? 0, speed) }
            if let speed = outlook.writingSpeed { writingSpeed = max(writingSpeed ?? 0, speed) }
            if outlook.match.expectedTokens > bestMatch.expectedTokens {
                bestMatch = outlook.match
                runningAtBestMatch = min(outlook.running, outlook.meanRunning)
                isBestMatchCrowded = outlook.running > Self.quietRunning
            }
            otherAnswerTokens = max(otherAnswerTokens, outlook.meanAnswerTokens)
            guard let since = outlook.match.promptsSinceLastTurn else { continue }
            let closeness = (prefixCount: outlook.match.prefixCount, recency: -Int(since))
            if closeness > closest {
                closest = closeness
                familiar = index
            }
        }
        for case let outlook? in outlooks {
            if outlook.match.prefixCount == bestMatch.prefixCount { streak += outlook.match.streak }
            commonStreak += outlook.match.common.streak
        }
        if case .text(let usualTokens, let maxTokens) = prompt.answer {
            let likelyTokens = usualTokens.map(Double.init) ?? otherAnswerTokens
            extraAnswerTokens = max(min(likelyTokens, Double(maxTokens ?? .max)) - Self.typicalAnswerTokens, 0)
        }
        turnsAhead = min(prompt.earlierTurns(cachedTokens: bestMatch.older.end), Self.maxTurnsAhead)
    }

    public func estimate(_ outlook: Outlook) -> WorkEstimate {
        let reading = (outlook.isSpeedDoubted ? nil : outlook.readingSpeed) ?? readingSpeed ?? ServerSpeed.typicalReading
        let writing = outlook.writingSpeed ?? writingSpeed ?? ServerSpeed.typicalWriting
        let cached = outlook.match.expectedTokens
        var estimate = WorkEstimate(cachedTokens: Int(cached))
        estimate.promptsSeconds = outlook.waitingTokens / reading
        estimate.readingSeconds = max(promptTokens - cached, 0) / reading
        estimate.rereadingSeconds = (bestMatch.expectedTokens - cached) / reading
        estimate.rereadingCostSeconds = weightedRereadTokens(at: outlook) / reading
        estimate.answerSeconds = answerTokens / writing
        let othersSeconds = estimate.answerSeconds * max(otherAnswerTokens / answerTokens, 1)
        estimate.serviceSeconds = max(
            estimate.promptsSeconds + estimate.newTextSeconds + othersSeconds, outlook.youngestSeconds)
        let crowd = max(outlook.running - Self.quietRunning, 0)
        let slowdownSeconds = estimate.answerSeconds * outlook.running + extraAnswerTokens / writing * crowd
        estimate.runningSeconds =
            slowdownSeconds / Self.runningForHalfSpeed + estimate.newTextSeconds * crowd * Self.interferencePerRequest
        return estimate
    }

    /// For a heavy user, throughput counts: a prompt and its answer hold up each request that runs or waits at the place. Its queue adds no
    /// wait, since cached conversations pass it.
    func estimateForHeavyUser(_ outlook: Outlook) -> WorkEstimate {
        var estimate = estimate(outlook)
        let newTokens = max(promptTokens - outlook.match.expectedTokens, 0)
        estimate.promptsSeconds = 0
        estimate.rereadingCostSeconds = estimate.rereadingSeconds
        estimate.runningSeconds = (newTokens + Self.answerAsPromptTokens) * outlook.running / ServerSpeed.typicalReading
        return estimate
    }

    /// The tokens that another place has cached and this one lacks, each counted as often as reading it again costs.
    private func weightedRereadTokens(at outlook: Outlook) -> Double {
        let cached = outlook.match.expectedTokens
        let commonTokens = max(min(bestMatch.common.tokens, bestMatch.expectedTokens) - cached, 0)
        let ownTokens = bestMatch.expectedTokens - cached - commonTokens
        let tokens = commonTokens / Self.sharers(commonStreak) + ownTokens / Self.sharers(streak)
        // A long answer would stay in the crowd for long, and at an idle place the reading delays no other request.
        if extraAnswerTokens > 0, isBestMatchCrowded, outlook.running == 0 { return tokens }
        let running = max(outlook.running, outlook.meanRunning)
        let isUnderused = running < runningAtBestMatch * Self.underusedShare - Self.quietRunning
        guard isUnderused, turnsAhead > 0 else { return tokens * Self.rereadingWeight }
        // A move to a place that has lacked work for a while gains as much again with each later turn.
        return tokens * Self.underusedRereadingWeight / (1 + turnsAhead)
    }

    /// A beginning that most requests have, such as a table's instructions, is worth having at every place. Its cost is divided among them.
    private static func sharers(_ streak: Int) -> Double { Double(max(streak - CacheModel.commonStreak, 1)) }
}
