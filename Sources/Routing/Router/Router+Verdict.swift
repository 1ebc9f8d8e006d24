import Gossip
import LocalModels
import Selection
import Transport

/// Carries out the verdict on an attempt.
extension Router {
    /// What a request does after an attempt.
    enum Next {
        /// The failure, or nil if the client got a response.
        case end(RoutingFailure?)
        case tryAnother
        /// The stream has broken, and the client does not know yet. `continues`: another candidate may continue it.
        indirect case broken(StreamBreak, continues: Bool)
    }

    /// Judges an attempt, records it in the request's progress, and says what follows.
    @inline(never)
    func conclude(
        _ attempt: Attempt, at placement: borrowing AttemptPlacement, _ request: InferenceRequest,
        _ progress: inout RequestProgress
    ) -> Next {
        if request.recall != nil, case .refused(let failure)? = request.takeRecall(), !attempt.hasResponded {
            progress.receipt.ended(.failed(failure.message), now: request.loop.now)
            return .end(failure)
        }
        progress.receipt.ended(ReceiptTrail.End(attempt), now: request.loop.now)
        let verdict = judge.assess(attempt, at: placement, request)
        guard verdict.reply == .response else { return carryOut(verdict, on: attempt, at: placement, request, &progress) }
        if request.history.crashes.isSuspect { crashes.clearSuspicion(of: request) }
        progress.receipt.outcome = .answered
        state.counters.answered.increment()
        guard placement.index != nil else {
            state.counters.ranDirectly.increment()
            return .end(nil)
        }
        recorder.compareWithEstimate(request, at: placement.candidate, startedAt: placement.startedAt)
        if placement.candidate.isLocal {
            state.counters.ranLocally.increment()
        } else {
            state.counters.ranElsewhere.increment()
        }
        return .end(nil)
    }

    @inline(never)
    private func carryOut(
        _ verdict: Verdict, on attempt: Attempt, at placement: borrowing AttemptPlacement, _ request: InferenceRequest,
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
            let message = "every site that serves \(placement.candidate.variant.id) is at capacity"
            reply = .noPlace(message, retryAfterSeconds: progress.retryAfterSeconds ?? seconds)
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
        if request.loop.now - placement.startedAt >= Self.routesLifetime { progress.hasWaited = true }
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
        progress.receipt.outcome = .interrupted(broken.message)
        progress.isInterruptedByRequest = broken.isRefusal
        state.counters.interrupted.increment()
    }
}
