import Base
import Gossip
import Synchronization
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
    func finish(_ progress: inout Router.Progress, _ attempt: inout Attempt, now: UInt64) -> Int {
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

/// When a request is also sent to a second candidate because the first has not begun to respond (Dean and Barroso, "The tail at scale", 2013).
public struct HedgeRule: Sendable, Equatable {
    /// Maximum estimated prompt length, in tokens, so that duplicated work stays small.
    public var promptTokens: Int
    /// Maximum fraction of requests that are sent twice.
    public var share: Double

    /// Upper limit on `share`. Above it, the extra load of second attempts slows the first ones.
    public static let maxShare = 0.02

    /// The second attempt is sent after this quantile of the time to first byte.
    static let quantile = 0.95
    /// Minimum delay before a second attempt, in nanoseconds.
    static let minDelay: UInt64 = 10_000_000

    public init(promptTokens: Int = 1024, share: Double = HedgeRule.maxShare) {
        self.promptTokens = promptTokens
        self.share = share
    }
}

/// The budget and counters for the second attempts of all workers.
public final class HedgeBudget: Sendable {
    /// There is no initial reserve: two of the first hundred requests may be hedged, and none of the first 49.
    private let budget = Locked(RetryBudget(share: HedgeRule.maxShare, reserve: 0, perMinute: 0, maximum: 100))
    /// Second attempts made.
    public let started = Atomic<Int>(0)
    /// Second attempts that delivered the response.
    public let won = Atomic<Int>(0)
    /// Second attempts denied by the budget.
    public let denied = Atomic<Int>(0)

    /// - Parameter requests: The number of requests since this node started.
    func take(_ rule: HedgeRule, requests: Int, now: UInt64) -> Bool {
        let isGranted = budget.withLock { budget in
            budget.share = min(rule.share, HedgeRule.maxShare)
            return budget.take(requests: requests, now: now)
        }
        if isGranted { started.increment() } else { denied.increment() }
        return isGranted
    }
}

/// A second attempt appears in the trail as its own choice, made as if the previous candidate had failed.
extension ReceiptTrail {
    var markCount: Int { marks.count }

    /// Marks the latest choice as a hedge of the previous one.
    mutating func hedged() { marks[marks.count - 1].isHedge = true }

    /// Drops choices that were not acted on.
    mutating func dropMarks(to count: Int) {
        guard count >= 0, marks.count > count else { return }
        samples.removeLast(samples.count - marks[count].firstSample)
        marks.removeLast(marks.count - count)
    }

    func picked(_ mark: Int) -> AttemptPlan.Step? { marks.indices.contains(mark) ? marks[mark].picked : nil }

    mutating func ended(_ end: End, mark: Int, now: UInt64) {
        guard marks.indices.contains(mark), marks[mark].ended == nil else { return }
        marks[mark].ended = end
        marks[mark].endedAt = now
    }

    /// Whether the next choice was a hedge, made as if this one had failed.
    func isHedged(_ mark: Int) -> Bool { mark + 1 < marks.count && marks[mark + 1].isHedge }
}

/// The latest latency samples, for computing quantiles. They are exact over the window, which is short so that it follows changes quickly.
struct RecentTimes: Sendable, Equatable {
    static let capacity = 128
    /// Minimum number of samples for a 95th percentile.
    static let minSamples = 20

    private struct Entry: Sendable, Equatable {
        var seconds: Float
        var promptTokens: Int32
    }

    private var entries: [Entry] = []
    private var next = 0

    /// - Parameters:
    ///   - seconds: From the request's last byte to the response's first.
    ///   - promptTokens: The request's prompt length.
    mutating func add(seconds: Double, promptTokens: Int) {
        guard seconds.isFinite else { return }
        let entry = Entry(
            seconds: Float(min(max(seconds, 0), 86_400)), promptTokens: Int32(min(max(promptTokens, 0), 1_000_000_000)))
        if entries.count < Self.capacity {
            if entries.isEmpty { entries.reserveCapacity(Self.capacity) }
            entries.append(entry)
        } else {
            entries[next] = entry
            next = (next + 1) % Self.capacity
        }
    }

    /// The nearest-rank quantile (`part` above 0, up to 1) of the samples with at most `promptTokens`; nil if there are too few.
    func quantile(_ part: Double, promptTokens: Int) -> Double? {
        let times = entries.lazy.filter { Int($0.promptTokens) <= promptTokens }.map(\.seconds).sorted()
        guard times.count >= Self.minSamples else { return nil }
        let rank = Int((part * Double(times.count)).rounded(.up))
        return Double(times[min(max(rank, 1), times.count) - 1])
    }
}
