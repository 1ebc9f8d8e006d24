import Gossip
import LocalModels
import Selection
import Transport

/// Where and how an attempt was made.
struct AttemptPlacement {
    let candidate: Candidate
    /// The candidate's index in the attempt plan, or nil for a direct submission.
    let index: Int?
    /// Whether no candidate was expected to have a free slot.
    var wasLastChoice = false
    /// In monotonic nanoseconds.
    let startedAt: UInt64
}

/// Applies `Verdict` to an attempt, wherever it has ended: in the router, or in a race with its hedge.
struct AttemptJudge: Sendable {
    let timer: FirstByteTimer
    let recent: RecentRequests

    /// A site that does not queue a request rejects it within this time, in nanoseconds.
    private static let maxRejectionDelay: UInt64 = 2_000_000_000

    /// Judges an attempt, and counts it against its candidate if the verdict says so.
    @discardableResult
    func assess(_ attempt: Attempt, at placement: borrowing AttemptPlacement, _ request: InferenceRequest) -> Verdict {
        let now = request.loop.now
        var circumstances = Verdict.Circumstances(
            wasLastChoice: placement.wasLastChoice, hasWaited: now > placement.startedAt &+ Self.maxRejectionDelay,
            mayWait: request.mayWait,
            takesAnySlot: request.priority == .interactive && !request.history.crashes.isSuspect,
            isBlocked: request.inFlight.isBlocked, isPastDeadline: now >= request.deadline,
            isLastAttempt: request.attemptsLeftAfterFailure == 0)
        let hasStalled = request.loop.stalledUntil > placement.startedAt
        circumstances.isOwnDelay = request.attempt.wasCongested || hasStalled && attempt.mayBeTimeout
        if circumstances.isPastDeadline {
            circumstances.wasSilent = timer.wasSilent(
                placement.candidate, request, startedAt: placement.startedAt,
                queues: placement.wasLastChoice && request.mayWait, now: now)
        }
        let verdict = Verdict.of(attempt, circumstances)
        switch verdict.blame {
        case .nobody: break
        case .loadReport: placement.candidate.load.refused(now: now, startedAt: placement.startedAt)
        case .candidate: recordFailure(of: attempt, at: placement, now: now)
        }
        return verdict
    }

    @inline(never)
    private func recordFailure(of attempt: Attempt, at placement: borrowing AttemptPlacement, now: UInt64) {
        let candidate = placement.candidate
        candidate.load.failed(now: now, startedAt: placement.startedAt)
        let reason: String
        switch attempt {
        // An unreachable candidate's state shows that already, and the fault may be this node's.
        case .failed(let failure) where !failure.isUnreached: reason = failure.message
        case .interrupted(let broken), .broken(let broken): reason = broken.message
        default: return
        }
        recent.attemptFailed(candidate.variant.id, at: candidate.node.siteName, reason, now: now)
    }
}

extension Attempt {
    /// Whether it has ended without a word from the other side.
    fileprivate var mayBeTimeout: Bool {
        guard case .failed(let failure) = self else { return false }
        return failure.kind == .unreachable && failure.upstreamResponse == nil
    }
}

extension InferenceRequest {
    /// An attempt that fails costs one, or as many as the servers that it has tried.
    var attemptsLeftAfterFailure: Int { max(min(history.attemptsLeft, attempt.attemptsLeftBefore - 1), 0) }
}
