/// How fast a place reads prompts and writes answers, as its responses show.
struct ServerSpeed {
    /// Tokens per second over the latest samples. Longer samples count for more.
    struct Rate {
        /// The weight that earlier samples keep when one is added.
        private static let retention = 0.92
        /// One sample counts as at most this many times slower than the others. It may be a stall, or a client that reads slowly.
        private static let maxSlowdown = 4.0
        /// A doubted rate is disproved by a sample that is this many times faster.
        private static let disprovingFactor = 2.0
        private static let plausible = 0.1...1e8

        private var tokens: Double
        private var seconds: Double
        /// How often it was doubted and has held, since its last stall.
        private(set) var confirmations = 0

        init(tokens: Double = 0, seconds: Double = 0) {
            self.tokens = tokens
            self.seconds = seconds
        }

        var tokensPerSecond: Double? {
            tokens > 0 ? min(max(tokens / seconds, Self.plausible.lowerBound), Self.plausible.upperBound) : nil
        }

        /// The first sample is doubted until the second: vLLM compiles kernels during its first long prompt.
        ///
        /// - Parameter isTrial: whether the request was sent to test the rate.
        mutating func add(tokens added: Double, seconds taken: Double, isTrial: Bool = false) {
            let expected = tokensPerSecond.map { added / $0 }
            let isDoubted = isTrial || confirmations == 0
            guard let expected, !isDoubted || taken * Self.disprovingFactor > expected else {
                self = Rate(tokens: added, seconds: taken)
                return
            }
            let longest = Self.maxSlowdown * expected
            tokens = tokens * Self.retention + added
            seconds = seconds * Self.retention + min(taken, longest)
            if isDoubted { confirmations += 1 }
            if taken > longest { confirmations = min(confirmations, 1) }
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
    var readingConfirmations: Int { readingRate.confirmations }

    mutating func addReading(tokens: Double, seconds: Double, isTrial: Bool = false) {
        if tokens >= Self.minPromptTokens { readingRate.add(tokens: tokens, seconds: seconds, isTrial: isTrial) }
    }

    mutating func addWriting(tokens: Double, seconds: Double) {
        guard tokens > 0 else { return }
        meanAnswerTokens +=
            (min(tokens, Self.maxAnswerTokens) - meanAnswerTokens) * (meanAnswerTokens > 0 ? Self.answerWeight : 1)
        if tokens >= Self.minAnswerTokens { writingRate.add(tokens: tokens, seconds: seconds) }
    }

    /// Learns from an answer that came all at once. Its time is divided as the speeds so far predict. Over requests of different shapes, that
    /// converges to the true speeds (expectation maximization).
    mutating func addWhole(promptTokens: Double, answerTokens: Double, seconds: Double, isTrial: Bool = false) {
        let readingSeconds = promptTokens / (reading ?? Self.typicalReading)
        let writingSeconds = max(answerTokens, 1) / (writing ?? Self.typicalWriting)
        let readingShare = readingSeconds / (readingSeconds + writingSeconds)
        addReading(tokens: promptTokens, seconds: seconds * readingShare, isTrial: isTrial)
        addWriting(tokens: answerTokens, seconds: seconds * (1 - readingShare))
    }
}
