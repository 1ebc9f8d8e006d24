import Gossip
import Selection
import Transport

/// The hedging state of one attempt: if its first byte is late, a second attempt goes to the next-best candidate.
///
/// The attempt plan chooses that candidate as if the first had failed, so it appears in the receipt like any other choice. This is a class
/// confined to one worker, because the in-flight attempt mutates it.
final class Hedge {
    /// An in-flight second attempt.
    struct Flight {
        let connection: HTTPClientConnection
        let candidate: Candidate
        let index: Int
        let wait: FirstByteWait
    }

    let rule: HedgeRule
    let routes: ModelRoutes
    let step: AttemptPlan.Step
    /// Nanoseconds after which the first byte is late.
    let delay: UInt64
    private var attemptPlan: AttemptPlan
    /// The request's receipt, borrowed for the duration of the attempt.
    private(set) var receipt = ReceiptTrail()
    /// Whether a second attempt was made or ruled out.
    private(set) var isSecondDecided = false
    /// The candidate that took over after the first attempt lost.
    private(set) var winnerIndex: Int?
    /// The receipt mark of the first attempt, once there is a second.
    private var firstMark: Int?
    /// How the second attempt ended, if that reflects on its candidate.
    private var secondEnd: ReceiptTrail.End?

    init(rule: HedgeRule, routes: ModelRoutes, step: AttemptPlan.Step, delay: UInt64, attemptPlan: AttemptPlan) {
        self.rule = rule
        self.routes = routes
        self.step = step
        self.delay = delay
        self.attemptPlan = attemptPlan
    }

    /// Borrows or returns the receipt.
    func swapReceipt(_ receipt: inout ReceiptTrail) { swap(&receipt, &self.receipt) }

    /// Picks the next-best candidate, at most once; nil unless it is another node with a free slot.
    func pick(
        _ choice: Choice, _ needs: RequestNeeds, now: UInt64, random: inout SplitMix64
    ) -> (index: Int, candidate: Candidate, upstream: Upstream)? {
        guard !isSecondDecided else { return nil }
        isSecondDecided = true
        var branch = attemptPlan
        branch.failed(step.index)
        let marks = receipt.markCount
        guard let next = receipt.next(&branch, choice, for: needs, now: now, random: &random), receipt.markCount > marks
        else {
            receipt.dropMarks(to: marks)
            return nil
        }
        guard !next.queues, next.index != step.index, case .peer(let upstream) = routes.targets[next.index] else {
            receipt.dropMarks(to: marks)
            return nil
        }
        return (next.index, routes.candidates[next.index], upstream)
    }

    /// Withdraws the choice when the second attempt is not made after all.
    func cancelSecondAttempt() { receipt.dropMarks(to: receipt.markCount - 1) }

    /// Records that the second attempt is being sent.
    func recordSecondAttempt() {
        receipt.hedged()
        receipt.tries += 1
        firstMark = receipt.markCount - 2
    }

    /// Records that the second attempt has ended and the first continues.
    func secondEnded(_ end: ReceiptTrail.End, now: UInt64) {
        secondEnd = end
        receipt.ended(end, mark: receipt.markCount - 1, now: now)
    }

    /// Records that the first attempt has ended and the second continues.
    func secondTookOver(_ index: Int, _ end: ReceiptTrail.End, now: UInt64) {
        winnerIndex = index
        if let firstMark { receipt.ended(end, mark: firstMark, now: now) }
        receipt.site = routes.candidates[index].node.siteName
        receipt.reason = .hedged
    }

    /// Returns the receipt and updates the attempt plan with the outcomes.
    ///
    /// - Returns: The index of the candidate that `attempt` belongs to.
    func finish(_ progress: inout RequestProgress, _ attempt: inout Attempt, now: UInt64) -> Int {
        swapReceipt(&progress.receipt)
        guard let firstMark else { return step.index }
        if let winnerIndex {
            progress.attemptPlan.failed(step.index)
            return winnerIndex
        }
        // The second candidate was chosen as if the first had failed, so keep it marked as failed.
        if case .refused(let seconds) = attempt {
            attempt = .failed(
                RoutingFailure(.overloaded, status: 503, "it refused when it was late", retryAfterSeconds: seconds))
        }
        progress.receipt.ended(ReceiptTrail.End(attempt), mark: firstMark, now: now)
        guard let second = progress.receipt.picked(firstMark + 1) else { return step.index }
        switch secondEnd {
        case .refused: progress.attemptPlan.refused(second.index)
        case .failed: progress.attemptPlan.failed(second.index)
        default: break
        }
        return step.index
    }

    /// The origin for the response's header fields, adjusted if the second attempt won.
    func origin(_ first: ResponseOrigin, now: UInt64) -> ResponseOrigin {
        guard let winnerIndex else { return first }
        let candidate = routes.candidates[winnerIndex]
        return ResponseOrigin(
            candidate: candidate, reason: .hedged, tries: receipt.tries,
            candidates: first.candidates, ageSeconds: candidate.load.sample().ageSeconds(now: now))
    }
}
