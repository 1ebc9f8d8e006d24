import Base
import LocalModels
import ServerProfiles

/// An event that a task reveals about its endpoint.
enum TaskEvent: Sendable, Equatable {
    /// The function has called back.
    case started
    /// The inference server has responded, in the callback or in the task's result.
    case answered(byCallback: Bool)
    case failed(TaskFailure)
    /// The job will soon take no more tasks.
    case jobIsEnding(String)
    /// The job's host has this many workers.
    case workersCounted(Int)
}

/// What this node's own tasks have shown about one model's endpoint. Times are monotonic nanoseconds.
struct TaskHistory: Sendable {
    /// Failures in a row after which the model is `failed`.
    static let failureLimit = 3
    static let retrySeconds = UInt64(Observation.failedRetrySeconds)
    /// The pause after a failed job, in seconds. It doubles with each further failure, up to 16 minutes.
    static let setupRetrySeconds: UInt64 = 60

    /// When a worker was last seen running a task; nil if never, or if it has since disappeared.
    private(set) var workerSeenAt: UInt64?
    /// The same, even if it has disappeared.
    private(set) var lastWorkerAt: UInt64?
    /// Whether the function can reach this node, in which case a task without a callback has not started; nil if not yet known.
    private(set) var callsBack: Bool?
    /// Whether a task is stalled waiting for a worker.
    private(set) var isStalled = false
    /// The workers beside the one that ran the latest task, and that one. Nil if the function does not count them.
    private(set) var workers: Int?
    /// The last job for which a successor was asked.
    private var succession: (job: String, askedAt: UInt64)?
    private var failures = 0
    private var setupPauseSeconds = Backoff(first: setupRetrySeconds, limit: 16 * 60)
    private var failed: (until: UInt64, reason: String)?

    mutating func on(_ event: TaskEvent, now: UInt64) {
        switch event {
        case .started:
            callsBack = true
            onWorkerSeen(now: now)
        case .answered(let byCallback):
            callsBack = byCallback
            onWorkerSeen(now: now)
            forgetFailures()
        case .failed(let failure): onFailure(failure, now: now)
        case .jobIsEnding: break
        case .workersCounted(let count): workers = count
        }
    }

    /// - Returns: true if the job's successor has yet to be asked for. That is done at most once a minute, whatever functions report.
    mutating func onJobEnding(_ job: String, now: UInt64) -> Bool {
        guard job != succession?.job, !hasAskedForSuccessor(withinSeconds: 60, now: now) else { return false }
        succession = (job, now)
        return true
    }

    func hasAskedForSuccessor(withinSeconds seconds: Double, now: UInt64) -> Bool {
        succession.map { Double(now - min($0.askedAt, now)) < seconds * 1e9 } ?? false
    }

    mutating func onWorkerSeen(now: UInt64) {
        (workerSeenAt, lastWorkerAt) = (now, now)
        isStalled = false
    }

    /// - Returns: true for the first task that stalls.
    mutating func onStall() -> Bool {
        defer { isStalled = true }
        workerSeenAt = nil
        return !isStalled
    }

    mutating func onStalledTaskEnded() { isStalled = false }

    mutating func forgetFailures() {
        failures = 0
        setupPauseSeconds.reset()
        failed = nil
    }

    private mutating func onFailure(_ failure: TaskFailure, now: UInt64) {
        // One failed job fails all its tasks; count that as one failure.
        guard failure.fault != .request, self.failure(now: now) == nil else { return }
        failures += 1
        guard failure.fault == .setup || failures >= Self.failureLimit else { return }
        let seconds = failure.fault == .setup ? setupPauseSeconds.next() : Self.retrySeconds
        workerSeenAt = nil
        failed = (now + seconds * 1_000_000_000, failure.message.withoutControlCharacters)
    }

    /// Why the model currently takes no requests; nil if it has not failed, or may be retried.
    func failure(now: UInt64) -> String? { failed.flatMap { now < $0.until ? $0.reason : nil } }

    func sawWorker(withinSeconds seconds: Double, now: UInt64) -> Bool {
        workerSeenAt.map { Double(now - min($0, now)) < seconds * 1e9 } ?? false
    }
}
