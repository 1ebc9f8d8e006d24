import Base
import Selection
import Synchronization

/// Limits this node's retries, so that a failure in one place does not double the load elsewhere: a fifth of the requests, plus a few per minute
/// at low traffic (after Finagle's `RetryBudget`).
struct RetryBudget: Sendable, Equatable {
    /// Retries earned per request.
    var share = 0.2
    /// The initial balance, refilled after a burst, for failures that come all at once, as when a site dies.
    var reserve = 100.0
    var perMinute = 10.0
    /// The maximum balance.
    var maximum = 1000.0

    private(set) var balance: Double
    private var requests = 0
    private var at: UInt64

    /// - Parameter now: monotonic nanoseconds.
    init(now: UInt64 = 0) {
        balance = reserve
        at = now
    }

    init(share: Double, reserve: Double, perMinute: Double, maximum: Double) {
        self.init()
        self.share = share
        self.reserve = reserve
        self.perMinute = perMinute
        self.maximum = maximum
        balance = reserve
    }

    /// Takes one retry; false if the budget is exhausted.
    ///
    /// - Parameters:
    ///   - requests: The number of requests since this node started.
    ///   - now: Monotonic nanoseconds.
    mutating func take(requests: Int, now: UInt64) -> Bool {
        refill(requests: requests, now: now)
        guard balance >= 1 else { return false }
        balance -= 1
        return true
    }

    /// Brings the balance up to date.
    mutating func refill(requests: Int, now: UInt64) {
        let earned = Double(max(requests - self.requests, 0)) * share
        // The time-based allowance is for low traffic, so it refills only up to the reserve.
        let timeAllowance = Double(now - min(at, now)) / 60e9 * perMinute
        balance = min(max(min(balance + timeAllowance, reserve), balance) + earned, maximum)
        self.requests = max(requests, self.requests)
        at = max(now, at)
    }
}

/// The retry budget shared by all workers. A request costs one atomic addition; only failures take the lock.
public final class SharedRetryBudget: Sendable {
    private let requests = Atomic<Int>(0)
    private let budget = Locked(RetryBudget())
    /// Retries denied by the budget.
    public let denied = Atomic<Int>(0)
    /// Retries granted.
    public let taken = Atomic<Int>(0)

    /// Counts a new request.
    func recordStart() { requests.increment() }

    /// Requests since the start.
    var requestCount: Int { requests.load(ordering: .relaxed) }

    /// Takes one retry; if false, the first failure is final.
    func take(now: UInt64) -> Bool {
        let requests = requests.load(ordering: .relaxed)
        let isGranted = budget.withLock { $0.take(requests: requests, now: now) }
        if isGranted { taken.increment() } else { denied.increment() }
        return isGranted
    }

    /// Whether a retry is available.
    func hasRetry(now: UInt64) -> Bool {
        let requests = requests.load(ordering: .relaxed)
        return budget.withLock {
            $0.refill(requests: requests, now: now)
            return $0.balance >= 1
        }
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
