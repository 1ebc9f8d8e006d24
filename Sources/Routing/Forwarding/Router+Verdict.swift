import Gossip
import LocalModels
import Selection
import Transport

/// Carries out the verdict on an attempt.
extension Router {
    /// Where and how an attempt was made.
    struct Placement {
        let candidate: Candidate
        /// The candidate's index in the attempt plan, or nil for a direct submission.
        let index: Int?
        /// Whether no candidate was expected to have a free slot.
        var wasLastChoice = false
        /// In monotonic nanoseconds.
        let startedAt: UInt64
    }

    /// What a request does after an attempt.
    enum Next {
        /// The failure, or nil if the client got a response.
        case end(RoutingFailure?)
        case tryAnother
        /// The stream has broken, and the client does not know yet. `continues`: another candidate may continue it.
        indirect case broken(StreamBreak, continues: Bool)
    }

    /// Judges an attempt, and counts it against its candidate if the verdict says so.
    @discardableResult
    func judge(_ attempt: Attempt, at placement: borrowing Placement, _ request: InferenceRequest) -> Verdict {
        let now = request.loop.now
        var circumstances = Verdict.Circumstances(
            wasLastChoice: placement.wasLastChoice, mayWait: request.mayWait,
            takesAnySlot: request.priority == .interactive && !request.history.crashes.isSuspect,
            isBlocked: request.inFlight.isBlocked, isPastDeadline: now >= request.deadline,
            isLastAttempt: request.attemptsLeftAfterFailure == 0)
        if circumstances.isPastDeadline {
            circumstances.wasSilent = wasSilent(
                placement.candidate, request, startedAt: placement.startedAt,
                queues: placement.wasLastChoice && request.mayWait, now: now)
        }
        let verdict = Verdict.of(attempt, circumstances)
        switch verdict.blame {
        case .nobody: break
        case .loadReport: placement.candidate.load.refused(now: now)
        case .candidate: recordFailure(of: attempt, at: placement, now: now)
        }
        return verdict
    }

    @inline(never)
    private func recordFailure(of attempt: Attempt, at placement: borrowing Placement, now: UInt64) {
        let candidate = placement.candidate
        candidate.load.failed(now: now, startedAt: placement.startedAt)
        let reason: String
        switch attempt {
        // An unreachable candidate's state shows that already, and the fault may be this node's.
        case .failed(let failure) where !failure.isUnreached: reason = failure.message
        case .interrupted(let broken), .broken(let broken): reason = broken.summary
        default: return
        }
        recorder.recent.attemptFailed(candidate.variant.id, at: candidate.node.siteName, reason, now: now)
    }

    /// Judges an attempt, records it in the request's progress, and says what follows.
    @inline(never)
    func conclude(
        _ attempt: Attempt, at placement: borrowing Placement, _ request: InferenceRequest, _ progress: inout RequestProgress
    ) -> Next {
        progress.receipt.ended(ReceiptTrail.End(attempt), now: request.loop.now)
        let verdict = judge(attempt, at: placement, request)
        guard verdict.reply == .response else { return carryOut(verdict, on: attempt, at: placement, request, &progress) }
        if request.history.crashes.isSuspect { clearSuspicion(of: request) }
        progress.receipt.outcome = .answered
        state.counters.answered.increment()
        guard placement.index != nil else {
            state.counters.ranDirectly.increment()
            return .end(nil)
        }
        state.affinities.served(request.needs.affinity, by: placement.candidate.tag)
        if placement.candidate.isLocal {
            state.counters.ranLocally.increment()
        } else {
            state.counters.ranElsewhere.increment()
        }
        return .end(nil)
    }

    @inline(never)
    private func carryOut(
        _ verdict: Verdict, on attempt: Attempt, at placement: borrowing Placement, _ request: InferenceRequest,
        _ progress: inout RequestProgress
    ) -> Next {
        if let exclusion = verdict.exclusion, let index = placement.index {
            exclude(placement.candidate, at: index, exclusion, request, &progress)
        }
        if verdict.repeatsWork || verdict.exclusion == .failed {
            request.history.attemptsLeft = request.attemptsLeftAfterFailure
        }
        var reply: RoutingFailure?
        switch attempt {
        case .answered: break
        case .clientGone: reply = .clientGone
        case .interrupted(let broken): recordInterruption(broken, &progress)
        case .broken(let broken): return .broken(broken, continues: verdict.next == .resume)
        case .refused(let seconds):
            progress.retryAfterSeconds = min(progress.retryAfterSeconds ?? seconds, seconds)
            guard verdict.reply == .atCapacity else { break }
            reply = RoutingFailure(
                .overloaded, status: 503, "every site that serves \(placement.candidate.variant.id) is at capacity",
                retryAfterSeconds: progress.retryAfterSeconds)
            progress.lastFailure = reply
        case .failed(let failure):
            reply = verdict.reply == .deadline ? .deadline : failure
            guard verdict.next != .end else { break }
            guard verdict.reply == .failure else {
                progress.lastFailure = progress.lastFailure ?? failure
                break
            }
            progress.failed(failure)
            if verdict.blame == .candidate || failure.kind == .overloaded { state.counters.failovers.increment() }
        }
        let continues = verdict.next == .tryAnother || verdict.next == .retry && state.retries.take(now: request.loop.now)
        return continues ? .tryAnother : .end(reply)
    }

    private func exclude(
        _ candidate: Candidate, at index: Int, _ exclusion: Verdict.Exclusion, _ request: InferenceRequest,
        _ progress: inout RequestProgress
    ) {
        switch exclusion {
        case .busy:
            progress.attemptPlan.refused(index)
            progress.receipt.bounces += 1
            state.counters.bounces.increment()
            return
        case .rejected: progress.rejectedBy.append(candidate.node)
        case .tooShort:
            progress.rejectedBy.append(candidate.node)
            progress.retriedWithLongerContext = true
            request.needs.requireLongerContext(than: candidate)
        case .unreached: progress.unreached |= 1 << UInt64(index)
        case .failed: break
        }
        progress.attemptPlan.failed(index, isUnreached: exclusion == .unreached)
    }

    /// Records that the client got only part of its response.
    func recordInterruption(_ broken: StreamBreak, _ progress: inout RequestProgress) {
        progress.receipt.outcome = .interrupted(broken.summary)
        progress.isInterruptedByRequest = broken.isRefusal
        state.counters.interrupted.increment()
    }
}

extension InferenceRequest {
    /// An attempt that fails costs one, or as many as the servers that it has tried.
    fileprivate var attemptsLeftAfterFailure: Int { max(min(history.attemptsLeft, attempt.attemptsLeftBefore - 1), 0) }
}
