/// How tasks are sent to Globus Compute and how their results are fetched, for one client id.
public struct ComputeSettings: Sendable, Equatable {
    /// Maximum requests of all kinds per `windowSeconds`. The service allows each client 20 in 10 s.
    public var requestsPerWindow = 20
    public var windowSeconds = 10.0
    /// Added to the window, because evenly spaced requests may arrive in bursts.
    public var windowMarginSeconds = 0.2
    /// Requests per window that are reserved for polls.
    public var pollReserve = 5
    /// Requests per window that are reserved for submits, even when idle.
    public var submitReserve = 6

    /// How long the first task of a submit waits for others.
    public var coalesceSeconds = 0.03
    /// Maximum tasks per submit; the same value as in the SDK.
    public var maxTasksPerSubmit = 128
    /// Maximum size of a submit's body, in bytes; the service accepts 10 MB.
    public var maxSubmitBytes = 10_000_000
    /// Maximum in-flight submits per queue.
    public var maxSubmitsInFlight = 3
    public var submitTimeoutSeconds = 60.0
    /// Maximum attempts to submit a task, counting only service and network failures.
    public var maxSubmitAttempts = 5
    /// How long to retry an endpoint that refuses to start because its previous process seems alive (`(SystemExit) 73`): three heartbeats.
    public var startRetrySeconds = 90.0

    /// Maximum tasks waiting to be submitted; further tasks are rejected.
    public var maxQueuedTasks = 2000
    /// Maximum tasks tracked, queued or submitted; further tasks are rejected.
    public var maxTrackedTasks = 20_000
    /// Maximum bytes of arguments retained for tasks that may still have to be submitted or resubmitted.
    public var maxRetainedBytes = 256 << 20
    /// Upper limit on a task's deadline.
    public var maxDeadlineSeconds = 86_400.0

    /// Maximum task ids per poll.
    public var maxTasksPerPoll = 1000
    public var pollTimeoutSeconds = 30.0
    /// Maximum size of a poll response, in bytes.
    public var maxPollResponseBytes = 64 << 20
    /// Maximum size of a result that an agent may send, in characters.
    public var maxResultCharacters = 10_485_760
    /// Time between polls for a task by its age: `initialPollSeconds` in its first ten seconds, `pollSeconds` in its first minute,
    /// then slower up to `oldPollSeconds`.
    public var initialPollSeconds = 0.5
    public var pollSeconds = 1.0
    public var oldPollSeconds = 5.0
    /// Time between polls for a batch that is older than a minute.
    public var batchPollSeconds = 30.0
    /// Poll interval when only tasks without a waiting caller remain.
    public var lazyPollSeconds = 15.0
    /// How long a task without a waiting caller is still polled.
    public var settledRetentionSeconds = 120.0
    /// A task is lost once it has been unknown to the service for both this many polls and this many seconds.
    public var lostAfterPolls = 10
    public var lostAfterSeconds = 60.0

    /// The first and the longest wait after a failure; doubled each time, with jitter.
    public var backoffSeconds = 0.5
    public var maxBackoffSeconds = 15.0
    /// The longest `Retry-After` that is obeyed.
    public var maxRetryAfterSeconds = 120.0

    /// Maximum queued queries other than submits and polls (status, registration).
    public var maxPendingQueries = 256
    /// How long an endpoint's status is cached, and how long a failure to fetch it is cached.
    public var statusSeconds = 60.0
    public var statusFailureSeconds = 10.0

    public init() {}

    /// These settings with values clamped so that every kind of request can still be made.
    var clamped: ComputeSettings {
        var clamped = self
        clamped.requestsPerWindow = max(requestsPerWindow, 2)
        clamped.windowSeconds = max(windowSeconds, 0.001)
        clamped.windowMarginSeconds = max(windowMarginSeconds, 0)
        clamped.pollReserve = min(max(pollReserve, 1), clamped.requestsPerWindow - 1)
        clamped.submitReserve = min(max(submitReserve, 1), clamped.requestsPerWindow - clamped.pollReserve)
        clamped.maxTasksPerSubmit = max(maxTasksPerSubmit, 1)
        clamped.maxSubmitsInFlight = max(maxSubmitsInFlight, 1)
        clamped.maxSubmitAttempts = max(maxSubmitAttempts, 1)
        clamped.maxTasksPerPoll = max(maxTasksPerPoll, 1)
        clamped.initialPollSeconds = max(initialPollSeconds, 0.01)
        clamped.pollSeconds = max(pollSeconds, clamped.initialPollSeconds)
        clamped.oldPollSeconds = max(oldPollSeconds, clamped.pollSeconds)
        clamped.batchPollSeconds = max(batchPollSeconds, clamped.pollSeconds)
        clamped.lazyPollSeconds = max(lazyPollSeconds, clamped.pollSeconds)
        return clamped
    }
}

extension Double {
    /// These seconds as nanoseconds, clamped to the representable range.
    var nanoseconds: UInt64 {
        let scaled = (self * 1e9).rounded()
        return scaled > 0 ? (scaled < 9e18 ? UInt64(scaled) : .max / 2) : 0
    }
}

extension UInt64 {
    /// The moment `seconds` later, clamped.
    func adding(seconds: Double) -> UInt64 {
        let (sum, overflow) = addingReportingOverflow(seconds.nanoseconds)
        return overflow ? .max : sum
    }

    /// Seconds from `earlier` to here; 0 if that is later.
    func seconds(since earlier: UInt64) -> Double { self > earlier ? Double(self - earlier) / 1e9 : 0 }
}
