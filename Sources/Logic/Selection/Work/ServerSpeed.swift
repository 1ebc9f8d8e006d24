/// How fast a place reads prompts and writes answers, as its responses show.
struct ServerSpeed {
    /// Tokens per second over the latest samples. Longer samples count for more.
    struct Rate {
        /// The weight that earlier samples keep when one is added.
        private static let retention = 0.92
        /// One sample counts as at most this many times slower than the others. It may be a stall, or a client that reads slowly.
        private static let maxSlowdown = 4.0
        private static let plausible = 0.1...1e8

        private var tokens = 0.0
        private var seconds = 0.0

        var tokensPerSecond: Double? {
            tokens > 0 ? min(max(tokens / seconds, Self.plausible.lowerBound), Self.plausible.upperBound) : nil
        }

        mutating func add(tokens added: Double, seconds taken: Double) {
            let longest = tokensPerSecond.map { Self.maxSlowdown * added / $0 } ?? .infinity
            tokens = tokens * Self.retention + added
            seconds = seconds * Self.retention + min(taken, longest)
        }
    }

    /// What a GPU typically does, in tokens per second.
    static let typicalReading = 8000.0
    static let typicalWriting = 50.0
    /// The time of shorter samples is mostly overhead.
    private static let minPromptTokens = 256.0
    private static let minAnswerTokens = 8.0
    /// In the mean length, the newest answer has this weight, and at most this many tokens.
    private static let answerWeight = 0.1
    private static let maxAnswerTokens = 16_384.0

    private var readingRate = Rate()
    private var writingRate = Rate()
    /// The mean length of its latest answers.
    private(set) var meanAnswerTokens = 0.0

    /// Prompt tokens per second; nil until it is measured.
    var reading: Double? { readingRate.tokensPerSecond }
    /// Tokens per second of one answer; nil until it is measured.
    var writing: Double? { writingRate.tokensPerSecond }

    mutating func addReading(tokens: Double, seconds: Double) {
        if tokens >= Self.minPromptTokens { readingRate.add(tokens: tokens, seconds: seconds) }
    }

    mutating func addWriting(tokens: Double, seconds: Double) {
        meanAnswerTokens +=
            (min(tokens, Self.maxAnswerTokens) - meanAnswerTokens) * (meanAnswerTokens > 0 ? Self.answerWeight : 1)
        if tokens >= Self.minAnswerTokens { writingRate.add(tokens: tokens, seconds: seconds) }
    }

    /// Learns from an answer that came all at once. Its time is divided as the speeds so far predict. Over requests of different shapes, that
    /// converges to the true speeds (expectation maximization).
    mutating func addWhole(promptTokens: Double, answerTokens: Double, seconds: Double) {
        let readingSeconds = promptTokens / (reading ?? Self.typicalReading)
        let writingSeconds = max(answerTokens, 1) / (writing ?? Self.typicalWriting)
        let readingShare = readingSeconds / (readingSeconds + writingSeconds)
        addReading(tokens: promptTokens, seconds: seconds * readingShare)
        addWriting(tokens: answerTokens, seconds: seconds * (1 - readingShare))
    }
}
