import Selection

/// One wait for a first byte.
struct FirstByteWait {
    /// Records the duration for a streamed response; nil if the sample would not be meaningful.
    let time: FirstByteTime?
    /// Records the duration for a non-streamed response; nil if it is not needed.
    var nonStreamed: FirstByteTime?
    let promptTokens: Int
    let answerTokens: Int
    /// Whether another candidate is available.
    let hasAlternative: Bool
    /// When the request was sent. This and the deadlines are in monotonic nanoseconds.
    let startedAt: UInt64
    /// When to decide whether to wait on.
    var deadline: UInt64
    /// How long to wait for a server that is alive if another candidate could be tried.
    let patientDeadline: UInt64
    /// How long to wait for a server that is not known to be alive.
    let finalDeadline: UInt64
    /// The estimate that the candidate was chosen by, if there was one.
    var expectedSeconds: Double?

    /// When even a slow server has read the prompt.
    var readingDeadline: UInt64 { deadline &+ min(FirstByteRule.readingTime(of: promptTokens), .max - deadline) }

    /// Interval between two looks at whether a slow server is still alive, in nanoseconds.
    static let checkInterval: UInt64 = 5_000_000_000

    /// When to decide again; nil to give up now.
    ///
    /// - Parameter mayRetry: whether the retry budget allows another attempt.
    func extended(isAlive: Bool, mayRetry: Bool, clientDeadline: UInt64, now: UInt64) -> UInt64? {
        let mayFailOver = hasAlternative && mayRetry
        let limit =
            isAlive
            ? mayFailOver ? min(patientDeadline, clientDeadline) : clientDeadline : mayFailOver ? now : finalDeadline
        return now < limit ? min(now &+ Self.checkInterval, limit) : nil
    }

    /// Records the arrival of a non-streamed response.
    func recordNonStreamedResponse(now: UInt64) {
        nonStreamed?.addNonStreamed(seconds: seconds(now), promptTokens: promptTokens, answerTokens: answerTokens, now: now)
    }

    /// Records the arrival of the first byte.
    func ended(now: UInt64) {
        time?.add(seconds: seconds(now), promptTokens: promptTokens, expectedSeconds: expectedSeconds, now: now)
    }

    /// Records an abandoned wait, whose duration is a lower bound.
    func recordTimeout(now: UInt64) {
        if let nonStreamed, seconds(now) > nonStreamed.measuredNonStreamed.seconds {
            return recordNonStreamedResponse(now: now)
        }
        guard let time, seconds(now) > time.measured.seconds else { return }
        ended(now: now)
    }

    private func seconds(_ now: UInt64) -> Double { Double(now - min(startedAt, now)) * 1e-9 }
}

/// How long a site may take to send the first byte of a response before another site is tried.
///
/// The timeout is four times the recent time to first byte there, scaled up for a prompt longer than those measured, plus the time the request
/// may be queued there. It is at least 2 s and at most the configured `firstByteSeconds`. With fewer than five samples it is two minutes, and
/// more for a long prompt.
///
/// A non-streamed response's first byte comes with its last token. So its timeout depends on the possible response length, and giving up too
/// early duplicates the whole response's work. A server that is alive gets as long as the allowed tokens could take.
///
/// The rule applies only to requests that have another candidate. Others wait for as long as the server is alive, and otherwise for the
/// configured timeout.
struct FirstByteRule: Sendable, Equatable {
    /// Minimum timeout, in nanoseconds.
    var floor: UInt64 = 2_000_000_000
    var factor = 4.0
    var minSamples = 5
    /// The timeout when there are too few samples, and its increment per token, in seconds.
    var unmeasured = 120.0
    var unmeasuredSecondsPerToken = 0.001
    /// Minimum seconds per token, regardless of measurements.
    var minSecondsPerToken = 0.0

    /// The rule for non-streamed responses, based on their possible token count.
    static let nonStreamed = FirstByteRule(floor: 30_000_000_000, unmeasuredSecondsPerToken: 0.1, minSecondsPerToken: 0.03)

    /// The slowest generation that a live server is given time for, in nanoseconds a token.
    static let slowestToken: UInt64 = 250_000_000
    /// The same for reading the prompt. Measurements say little about that, since most prompts are largely cached.
    static let slowestPromptToken: UInt64 = 2_000_000

    static func readingTime(of promptTokens: Int) -> UInt64 {
        UInt64(clamping: min(promptTokens, 1 << 30)) * slowestPromptToken
    }

    /// - Parameters:
    ///   - promptTokens: The prompt length; for a non-streamed response, the response length.
    ///   - queueTime: How long the request may be queued, in nanoseconds.
    ///   - configured: The configured timeout, in nanoseconds.
    /// - Returns: Nanoseconds from the request's last byte.
    func firstByteTimeout(_ measured: FirstByteEstimate, promptTokens: Int, queueTime: UInt64, configured: UInt64) -> UInt64
    {
        let tokens = Double(max(promptTokens, 1))
        let seconds =
            measured.count >= minSamples
            ? max(measured.seconds * factor * max(tokens / max(measured.promptTokens, 1), 1), tokens * minSecondsPerToken)
            : unmeasured + tokens * unmeasuredSecondsPerToken
        let nanoseconds = seconds * 1e9
        guard nanoseconds < Double(configured) else { return configured }
        let (sum, overflows) = max(UInt64(nanoseconds), floor).addingReportingOverflow(queueTime)
        return overflows ? configured : min(sum, configured)
    }
}
