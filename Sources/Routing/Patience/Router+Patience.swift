import Gossip
import Transport

extension Router {
    /// How long the first byte of an answer is waited for.
    ///
    /// - Parameters:
    ///   - time: what it takes there.
    ///   - queues: the request may stand in line there first.
    @inline(never)
    func firstByteWait(
        _ request: InferenceRequest, _ time: FirstByteTime, queues: Bool, now: UInt64
    ) -> FirstByteWait {
        let last = min(now &+ timeouts.firstByte, request.deadline)
        let tokens = request.needs.promptTokens
        var deadline = last
        if request.hasElsewhere {
            deadline = min(now &+ patience(with: time, request, line: queues ? timeouts.queue : 0), last)
        }
        // What stood in line says little of the server, and what came from another node tells nothing of its prompt.
        let tells = request.isStream && !queues && tokens > 0
        let isWhole = !request.isStream && !queues && tokens > 0
        return FirstByteWait(
            time: tells ? time : nil, whole: isWhole ? time : nil, promptTokens: tokens,
            answerTokens: request.needs.answerTokens, began: now, deadline: deadline, last: last)
    }

    /// Nanoseconds that a place may take for the first byte of a request.
    private func patience(with time: FirstByteTime, _ request: InferenceRequest, line: UInt64) -> UInt64 {
        request.isStream
            ? FirstByteRule().patience(
                time.measured, promptTokens: request.needs.promptTokens, line: line, configured: timeouts.firstByte)
            : FirstByteRule.whole.patience(
                time.measuredWhole, promptTokens: max(request.mostAnswerTokens, request.needs.answerTokens), line: line,
                configured: timeouts.firstByte)
    }

    /// A client's time is over, and it had no byte: whether the place was silent for longer than it ever takes. What is late through the client's
    /// own haste says nothing against it.
    func wasSilent(_ candidate: Candidate, _ request: InferenceRequest, began: UInt64, queues: Bool, now: UInt64)
        -> Bool
    {
        now &- min(began, now) > patience(with: candidate.load.firstByte, request, line: queues ? timeouts.queue : 0)
    }

    /// Whether a request that leaves a candidate without an answer has another one to go to, and is not waiting for one that starts.
    func hasElsewhere(
        _ request: InferenceRequest, than index: Int, _ candidates: [Candidate], _ journey: Journey, now: UInt64
    ) -> Bool {
        let variant = candidates[index].variant
        guard variant.state == .running,
            // A peer's first task may have to wait for a node of the cluster.
            variant.backend != "globusCompute" || candidates[index].isLocal
                || candidates[index].load.firstByte.measured.count > 0,
            journey.failures < journey.limits.failovers
        else { return false }
        return candidates.indices.contains { other in
            other != index && journey.failed & (1 << UInt64(other)) == 0
                && choice.exclusion(of: candidates[other], for: request.needs, now: now) == nil
        }
    }

    /// Whether a wait that was too long ends now: where no try is left, it goes on for as long as is configured.
    func givesUp(_ error: TransportError, _ wait: FirstByteWait, now: UInt64) -> Bool {
        guard error.code == .timedOut, wait.deadline < wait.last, now < wait.last else { return true }
        return retries.hasAny(now: now)
    }

    /// What becomes of a wait that was too long.
    @inline(never)
    func givenUp(_ wait: FirstByteWait, site: String, now: UInt64) -> RoutingFailure {
        wait.givenUp(now: now)
        counters.firstBytesLate.increment()
        let seconds = Double((now - min(wait.began, now)) / 100_000_000) / 10
        return RoutingFailure(.unreachable, status: 504, "site \(site) gave no first byte within \(seconds) s")
    }
}
