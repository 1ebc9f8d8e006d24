import Base
import Gossip
import Synchronization
import Transport

/// Time-to-first-byte statistics for one model on one node, shared by all workers. The lock is held for nanoseconds, once per streamed response.
public final class FirstByteTime: Sendable {
    private struct State {
        var estimate = FirstByteEstimate()
        /// The estimate for non-streamed responses, by their possible token count.
        var nonStreamedEstimate = FirstByteEstimate()
        /// Recent samples of streamed and of non-streamed responses.
        var streams = RecentTimes()
        var nonStreamed = RecentTimes()
    }

    /// Storage for `lateness`: the bits of a double, and monotonic nanoseconds. Declared first, because every routing choice reads them.
    private let lateBits = Atomic<UInt64>(0)
    private let measuredAt = Atomic<UInt64>(0)
    private let state = Locked(State())

    /// Seconds beyond the expected prompt processing time, and when that was measured (monotonic nanoseconds; 0: never). It exposes a site that
    /// accepts requests and then makes them wait, whatever load it reports. A peak value, as in `FirstByteEstimate`.
    var lateness: (seconds: Double, at: UInt64) {
        (Double(bitPattern: lateBits.load(ordering: .relaxed)), measuredAt.load(ordering: .relaxed))
    }

    /// Assumed minimum prompt processing rate, in tokens per second.
    private static let readTokensPerSecond = 2000.0

    var measured: FirstByteEstimate { state.withLock { $0.estimate } }

    func add(seconds: Double, promptTokens: Int, now: UInt64) {
        let measured = state.withLock { state in
            state.estimate.add(seconds: seconds, promptTokens: promptTokens, now: now)
            state.streams.add(seconds: seconds, promptTokens: promptTokens)
            return state.estimate
        }
        let late = max(measured.seconds - measured.promptTokens / Self.readTokensPerSecond, 0)
        lateBits.store(late.bitPattern, ordering: .relaxed)
        measuredAt.store(now, ordering: .relaxed)
    }

    /// The estimate for non-streamed responses.
    var measuredNonStreamed: FirstByteEstimate { state.withLock { $0.nonStreamedEstimate } }

    /// Records a non-streamed response, whose first byte comes with its last token.
    func addNonStreamed(seconds: Double, promptTokens: Int, answerTokens: Int, now: UInt64) {
        state.withLock { state in
            state.nonStreamed.add(seconds: seconds, promptTokens: promptTokens)
            state.nonStreamedEstimate.add(seconds: seconds, promptTokens: answerTokens, now: now)
        }
    }

    /// The quantile of the time to first byte for prompts of at most `promptTokens`, in seconds; nil if there are too few samples.
    func quantile(_ part: Double, isStream: Bool, promptTokens: Int) -> Double? {
        let times = state.withLock { isStream ? $0.streams : $0.nonStreamed }
        return times.quantile(part, promptTokens: promptTokens)
    }
}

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
    func ended(now: UInt64) { time?.add(seconds: seconds(now), promptTokens: promptTokens, now: now) }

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

/// The time to first byte of a model's streamed responses at one node. It is an average like Finagle's Peak-EWMA: a slow response counts
/// immediately and in full, and fast ones lower it gradually.
struct FirstByteEstimate: Sendable, Equatable {
    /// Half-life of a measurement, in nanoseconds. Longer than the one used to choose a site, because giving up on a site too early duplicates
    /// work.
    static let halfLife = 60e9

    private(set) var seconds = 0.0
    /// The average prompt length of these measurements.
    private(set) var promptTokens = 0.0
    private(set) var count = 0
    private var at: UInt64 = 0

    /// - Parameters:
    ///   - taken: Seconds from the request's last byte to the response's first.
    ///   - tokens: The prompt length.
    ///   - now: Monotonic nanoseconds.
    mutating func add(seconds taken: Double, promptTokens tokens: Int, now: UInt64) {
        let taken = min(max(taken, 0), 86_400)
        let tokens = Double(max(tokens, 1))
        let isSlowest = count == 0 || taken >= seconds
        let retainedWeight = isSlowest ? 0 : Self.halfLife / (Self.halfLife + Double(now - min(at, now)))
        seconds = taken + (seconds - taken) * retainedWeight
        promptTokens = tokens + (promptTokens - tokens) * retainedWeight
        count = min(count + 1, 1_000_000)
        at = now
    }
}

extension Router {
    /// Sets up the wait for the first byte of a response.
    ///
    /// - Parameters:
    ///   - time: The candidate's statistics.
    ///   - queues: Whether the request may be queued there first.
    @inline(never)
    func firstByteWait(
        _ request: InferenceRequest, _ time: FirstByteTime, queues: Bool, now: UInt64
    ) -> FirstByteWait {
        let finalDeadline = min(now &+ timeouts.firstByte, request.deadline)
        let tokens = request.needs.promptTokens
        var deadline = finalDeadline
        var patientDeadline = request.deadline
        if request.attempt.hasAlternative || request.attempt.hasOtherServer || request.attempt.failedServers != nil {
            deadline = min(
                now &+ firstByteTimeout(with: time, request, queueTime: queues ? timeouts.queue : 0), finalDeadline)
            patientDeadline = deadline &+ min(generationTime(of: request), request.deadline - deadline)
        }
        // A queued request says little about the server, and one from another node has no prompt estimate.
        let isStreamSample = request.isStream && !queues && tokens > 0
        let isNonStreamedSample = !request.isStream && !queues && tokens > 0
        return FirstByteWait(
            time: isStreamSample ? time : nil, nonStreamed: isNonStreamedSample ? time : nil, promptTokens: tokens,
            answerTokens: request.needs.answerTokens, hasAlternative: request.attempt.hasAlternative, startedAt: now,
            deadline: deadline, patientDeadline: patientDeadline, finalDeadline: finalDeadline)
    }

    /// How long a live server may work before its first byte, beyond the usual timeout, in nanoseconds.
    private func generationTime(of request: InferenceRequest) -> UInt64 {
        let reading = FirstByteRule.readingTime(of: request.needs.promptTokens)
        guard !request.isStream else { return reading }
        guard request.route.generatesText, let tokens = request.outputLimit else { return .max }
        return reading + UInt64(min(tokens, 1 << 30)) * FirstByteRule.slowestToken
    }

    /// The first-byte timeout of a request at a candidate, in nanoseconds.
    private func firstByteTimeout(with time: FirstByteTime, _ request: InferenceRequest, queueTime: UInt64) -> UInt64 {
        request.isStream
            ? FirstByteRule().firstByteTimeout(
                time.measured, promptTokens: request.needs.promptTokens, queueTime: queueTime,
                configured: timeouts.firstByte)
            : FirstByteRule.nonStreamed.firstByteTimeout(
                time.measuredNonStreamed,
                promptTokens: max(min(request.outputLimit ?? .max, 4096), request.needs.answerTokens),
                queueTime: queueTime, configured: timeouts.firstByte)
    }

    /// After a client's deadline passed without a byte: whether the candidate was silent for longer than its own timeout. A short client deadline
    /// does not count against it.
    func wasSilent(_ candidate: Candidate, _ request: InferenceRequest, startedAt: UInt64, queues: Bool, now: UInt64)
        -> Bool
    {
        let silence = now &- min(startedAt, now)
        let timeout = firstByteTimeout(with: candidate.load.firstByte, request, queueTime: queues ? timeouts.queue : 0)
        return silence > timeout && (silence - timeout > generationTime(of: request) || !isAlive(request))
    }

    /// Whether a request has another candidate to fail over to, and is not waiting for this one to start.
    func hasAlternative(
        _ request: InferenceRequest, than index: Int, _ candidates: [Candidate], _ attempts: AttemptPlan, now: UInt64
    ) -> Bool {
        let variant = candidates[index].variant
        guard variant.state == .running,
            // A peer's first task may have to wait for a cluster node.
            variant.backend != "globusCompute" || candidates[index].isLocal
                || candidates[index].load.firstByte.measured.count > 0,
            attempts.failures < attempts.limits.failovers, request.history.attemptsLeft > 1
        else { return false }
        return candidates.indices.contains { other in
            other != index && attempts.failed & (1 << UInt64(other)) == 0
                && choice.exclusion(of: candidates[other], for: request.needs, now: now) == nil
        }
    }

    /// The next deadline of a wait that has timed out.
    ///
    /// - Throws: `error` if the wait ends.
    @inline(never)
    func extend(_ wait: FirstByteWait, of request: InferenceRequest, after error: TransportError) throws(TransportError)
        -> UInt64
    {
        let now = request.loop.now
        guard error.code == .timedOut, request.cancellation.attempts.0?.hasFailed != true else { throw error }
        let mayRetry = retries.hasRetry(now: now)
        if let failed = request.attempt.failedServers, let server = request.inFlight.server,
            request.attempt.model?.pool?.hasTrustedServer(besides: failed + [server]) == true
        {
            request.attempt.hasOtherServer = true
        }
        if request.attempt.hasOtherServer, request.inFlight.waitsAtHungServer(wait, now: now), mayRetry { throw error }
        guard
            let deadline = wait.extended(
                isAlive: isAlive(request), mayRetry: mayRetry, clientDeadline: request.deadline, now: now)
        else { throw error }
        return deadline
    }

    /// Whether the server of the current attempt answers its health checks, as far as this node knows.
    private func isAlive(_ request: InferenceRequest) -> Bool {
        if let model = request.attempt.model {
            return model.lastState == .running && request.inFlight.server?.isDown(for: model) != true
        }
        let target = request.inFlight.target
        return view.routes[request.inFlight.model]?.candidates.first { $0.node == target }?.state == .running
    }

    /// Records a first-byte timeout and returns its failure.
    @inline(never)
    func firstByteTimeoutFailure(_ wait: FirstByteWait, site: String, now: UInt64) -> RoutingFailure {
        wait.recordTimeout(now: now)
        counters.firstBytesLate.increment()
        let seconds = Double((now - min(wait.startedAt, now)) / 100_000_000) / 10
        return RoutingFailure(.unreachable, status: 504, "site \(site) sent no first byte within \(seconds) s")
    }
}
