import Base

/// Why a task brought no answer.
public struct TaskFailure: Sendable, Equatable {
    /// Only what no user can cause counts against a site: users who make requests fail must not take the model from others.
    enum Fault: Sendable {
        case request
        /// The site's. It may be an accident, so it takes several in a row to fail the model.
        case site
        /// The site's job or configuration. Every task would fail alike, and each could submit another job.
        case setup
    }

    var status: Int
    var code: String
    public var message: String
    var fault = Fault.request
    var retryAfterSeconds: Int?

    static let refusedKey = TaskFailure(
        status: 502, code: "upstream_unauthorized", message: "the server refuses the site's own key", fault: .setup)
}

extension TaskFailure {
    /// A failure that our function reports, in its `E` frame or its result.
    public init(functionCode code: String, message: String) {
        let fault: Fault =
            switch code {
            case "missing_key", "server_not_allowed": .setup
            case "upstream_unreachable": .site
            default: .request
            }
        self.init(
            status: code == "upstream_timeout" ? 504 : 502, code: String(code.prefix(64)),
            message: String(message.prefix(1024)), fault: fault)
    }
}

/// What a task shows of its endpoint.
public enum TaskEvent: Sendable, Equatable {
    /// The function has called back.
    case started
    /// The inference server has answered, in the callback or in the task's result.
    case answered(byCallback: Bool)
    case failed(TaskFailure)
}

/// What this node's own tasks showed of one model's endpoint. Times are monotonic nanoseconds.
struct TaskHistory: Sendable {
    /// Failures in a row after which the model is `failed`.
    static let failureLimit = 3
    static let retrySeconds: UInt64 = 30
    /// The pause after a failed job. It doubles with each further one, up to 16 minutes.
    static let setupRetrySeconds: UInt64 = 60

    /// When a worker was last seen to run a task; nil: never, or it has gone since.
    private(set) var workerSeenAt: UInt64?
    /// Whether the function reaches this node, so that a task without a callback has not started; nil: no task has shown it yet.
    private(set) var callsBack: Bool?
    /// Whether a task waits for a worker in vain.
    private(set) var isStalled = false
    private var failures = 0
    private var setupFailures = 0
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
        }
    }

    mutating func onWorkerSeen(now: UInt64) {
        workerSeenAt = now
        isStalled = false
    }

    /// - Returns: true for the first task that stalls.
    mutating func onStall() -> Bool {
        defer { isStalled = true }
        workerSeenAt = nil
        return !isStalled
    }

    mutating func onStalledTaskEnded() { isStalled = false }

    mutating func forgetFailures() { (failures, setupFailures, failed) = (0, 0, nil) }

    private mutating func onFailure(_ failure: TaskFailure, now: UInt64) {
        // One failed job fails all its tasks: that is one failure.
        guard failure.fault != .request, self.failure(now: now) == nil else { return }
        failures += 1
        guard failure.fault == .setup || failures >= Self.failureLimit else { return }
        var seconds = Self.retrySeconds
        if failure.fault == .setup {
            seconds = Self.setupRetrySeconds << min(setupFailures, 4)
            setupFailures += 1
        }
        workerSeenAt = nil
        failed = (now + seconds * 1_000_000_000, failure.message.withoutControlCharacters)
    }

    /// Why the model takes no requests now; nil: it has not failed, or may be tried again.
    func failure(now: UInt64) -> String? { failed.flatMap { now < $0.until ? $0.reason : nil } }

    func sawWorker(withinSeconds seconds: Double, now: UInt64) -> Bool {
        workerSeenAt.map { Double(now - min($0, now)) < seconds * 1e9 } ?? false
    }
}
