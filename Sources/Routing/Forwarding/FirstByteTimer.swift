import APITypes
import Gossip
import LocalModels
import Selection
import Transport

/// Decides how long an attempt waits for the first byte of its response.
struct FirstByteTimer: Sendable {
    let state: MeshState

    /// Sets up the wait for the first byte of a response.
    ///
    /// - Parameters:
    ///   - time: The candidate's statistics.
    ///   - queues: Whether the request may be queued there first.
    @inline(never)
    func beginWait(
        _ request: InferenceRequest, _ time: FirstByteTime, queues: Bool, now: UInt64
    ) -> FirstByteWait {
        let finalDeadline = min(now &+ state.timeouts.firstByte, request.deadline)
        let tokens = request.needs.promptTokens
        var deadline = finalDeadline
        var patientDeadline = request.deadline
        if request.attempt.hasAlternative || request.attempt.hasOtherServer || request.attempt.failedServers != nil {
            deadline = min(
                now &+ firstByteTimeout(with: time, request, queueTime: queues ? state.timeouts.queue : 0), finalDeadline)
            patientDeadline = deadline &+ min(generationTime(of: request), request.deadline - deadline)
        }
        // A queued request says little about the server, and one from another node has no prompt estimate.
        let mayWait = queues || request.needs.isHeavy && request.attempt.model == nil
        let isStreamSample = request.isStream && !mayWait && tokens > 0
        let isNonStreamedSample = !request.isStream && !mayWait && tokens > 0
        return FirstByteWait(
            time: isStreamSample ? time : nil, nonStreamed: isNonStreamedSample ? time : nil, promptTokens: tokens,
            answerTokens: request.needs.answerTokens, hasAlternative: request.attempt.hasAlternative, startedAt: now,
            deadline: deadline, patientDeadline: patientDeadline, finalDeadline: finalDeadline,
            expectedSeconds: request.attempt.expected?.seconds)
    }

    /// How long a live server may work before its first byte, beyond the usual timeout, in nanoseconds.
    private func generationTime(of request: InferenceRequest) -> UInt64 {
        // A wait that the choice has accepted is no reason to leave.
        let accepted = LiveLoad.nanoseconds(request.attempt.expected?.seconds ?? 0)
        let reading = accepted + FirstByteRule.readingTime(of: request.needs.promptTokens)
        guard !request.isStream else { return reading }
        guard request.route.generatesText, let tokens = request.outputLimit else { return .max }
        return reading + UInt64(min(tokens, 1 << 30)) * FirstByteRule.slowestToken
    }

    /// The first-byte timeout of a request at a candidate, in nanoseconds.
    private func firstByteTimeout(with time: FirstByteTime, _ request: InferenceRequest, queueTime: UInt64) -> UInt64 {
        request.isStream
            ? FirstByteRule().firstByteTimeout(
                time.measured, promptTokens: request.needs.promptTokens, queueTime: queueTime,
                configured: state.timeouts.firstByte)
            : FirstByteRule.nonStreamed.firstByteTimeout(
                time.measuredNonStreamed,
                promptTokens: max(min(request.outputLimit ?? .max, 4096), request.needs.answerTokens),
                queueTime: queueTime, configured: state.timeouts.firstByte)
    }

    /// After a client's deadline passed without a byte: whether the candidate was silent for longer than its own timeout. A short client deadline
    /// does not count against it.
    func wasSilent(_ candidate: Candidate, _ request: InferenceRequest, startedAt: UInt64, queues: Bool, now: UInt64)
        -> Bool
    {
        let silence = now &- min(startedAt, now)
        let timeout = firstByteTimeout(with: candidate.load.firstByte, request, queueTime: queues ? state.timeouts.queue : 0)
        return silence > timeout && (silence - timeout > generationTime(of: request) || !isAlive(request))
    }

    /// The deadline after a node has reported that its server died under the request. The node's next server gets the whole timeout again.
    @inline(never)
    func deadlineAfterCrash(_ wait: FirstByteWait, of request: InferenceRequest) -> UInt64 {
        let isAtPeer = request.attempt.model == nil
        guard isAtPeer, request.attempt.reportedCrashes < request.history.attemptsLeft else { return wait.deadline }
        request.attempt.reportedCrashes += 1
        let delay = request.loop.now - wait.startedAt + CrashTracker.maxReviewNanoseconds
        let deadline = min(wait.readingDeadline, request.deadline)
        return deadline + min(delay, request.deadline - deadline)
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
        let mayRetry = request.isWaiting || state.retries.hasRetry(now: now)
        if let failed = request.attempt.failedServers, let server = request.inFlight.server,
            request.attempt.model?.pool?.hasTrustedServer(besides: failed + [server]) == true
        {
            request.attempt.hasOtherServer = true
        }
        if request.attempt.hasOtherServer, request.inFlight.waitsAtHungServer(wait, now: now), mayRetry { throw error }
        if let deadline = deadlineAfterQueue(wait, of: request, now: now) { return deadline }
        guard
            let deadline = wait.extended(
                isAlive: isAlive(request), mayRetry: mayRetry, clientDeadline: request.deadline, now: now)
        else { throw error }
        return deadline
    }

    /// The next deadline while the time in another node's queue explains the silence, which that node limits itself. Otherwise nil.
    private func deadlineAfterQueue(_ wait: FirstByteWait, of request: InferenceRequest, now: UInt64) -> UInt64? {
        guard request.attempt.model == nil, now < request.deadline, let peer = target(of: request), peer.state == .running
        else { return nil }
        // A request with a slot waits there too while the servers have enough to read. Other answers show that they work.
        let isAnswering = now < peer.load.answeredAt &+ QueueTime.brief
        let mayBeQueued = !request.attempt.isAdmitted && (request.inFlight.isQueued || isAnswering)
        let isPlausible = request.patience == .deadline || now < wait.startedAt &+ QueueTime.ordinary
        if mayBeQueued, isPlausible, peer.load.sample().waiting > 0 { request.attempt.queuedUntil = now }
        guard let queuedUntil = request.attempt.queuedUntil else { return nil }
        let allowance = min(wait.patientDeadline - min(wait.startedAt, wait.patientDeadline), request.deadline - queuedUntil)
        let limit = queuedUntil + allowance
        return now < limit ? min(now &+ FirstByteWait.checkInterval, limit) : nil
    }

    private func target(of request: InferenceRequest) -> Candidate? {
        let target = request.inFlight.target
        return state.view.routes[request.inFlight.model]?.candidates.first { $0.node == target }
    }

    /// Whether the server of the current attempt answers its health checks, as far as this node knows.
    private func isAlive(_ request: InferenceRequest) -> Bool {
        if let model = request.attempt.model {
            return model.lastState == .running && request.inFlight.server?.isDown(for: model) != true
        }
        return target(of: request)?.state == .running
    }

    /// Records a first-byte timeout and returns its failure.
    @inline(never)
    func timeoutFailure(_ wait: FirstByteWait, site: String, now: UInt64) -> RoutingFailure {
        wait.recordTimeout(now: now)
        state.counters.firstBytesLate.increment()
        let seconds = Double((now - min(wait.startedAt, now)) / 100_000_000) / 10
        return RoutingFailure(.unreachable, status: 504, "site \(site) sent no first byte within \(seconds) s")
    }
}
