/// The state of one task, from its request to its end.
struct TaskEntry: Sendable {
    enum State: Sendable, Equatable {
        /// Queued for the first or the second submission.
        case queued
        case submitting(request: UInt64)
        case outstanding(id: String)
        /// It has no id because the submit response never arrived, but a callback reported that it started.
        case startedWithoutID
    }

    let number: UInt64
    let queue: QueueKey
    let function: String
    /// nil once the task can no longer be resubmitted.
    var arguments: String?
    /// Bytes of the arguments as they are sent.
    let bytes: Int
    let arrivedAt: UInt64
    let deadlineAt: UInt64

    /// Copied from `ComputeTaskRequest`.
    var isBatch = false
    /// Whether the service has reported this batch as running.
    var isRunning = false
    var state = State.queued
    /// Whether the outcome was reported. The result is still fetched, so that results do not pile up at the service.
    var isReleased = false
    /// The time at which a released task is dropped.
    var keepUntil = UInt64.max
    var isStarted = false
    /// A callback reported that all output was sent, so the result is or will soon be available.
    var isEnding = false
    /// A callback reported that the task is finished, so it no longer counts as load.
    var isSettled = false
    var resubmissions = 0
    var failedAttempts = 0
    var hadUnauthorized = false
    /// Set when a failed submit is split: from then on, only tasks of the same partition are submitted together.
    var partition: UInt64?
    /// Why the task is queued for resubmission; reported as its outcome if it cannot be resubmitted.
    var reason: ComputeOutcome?

    // While outstanding.
    var acceptedAt: UInt64 = 0
    var nextPollAt: UInt64 = 0
    /// Consecutive polls whose response omitted the task, and the time of the first.
    var omissions = 0
    var omittedSince: UInt64 = 0
    /// The service rejected a poll for this task alone, so it is not polled together with others.
    var isPolledAlone = false

    /// When the task expires.
    var endsAt: UInt64 {
        if case .submitting = state, isReleased { return .max }
        return min(deadlineAt, keepUntil)
    }

    /// The service's id, while it is known.
    var id: String? {
        if case .outstanding(let id) = state { return id }
        return nil
    }
}

/// Tasks of one key that wait to be submitted.
struct SubmitQueue: Sendable {
    /// Task numbers, next first.
    var waiting: [UInt64] = []
    var inFlight = 0
    /// End of the backoff after a failure.
    var notBefore: UInt64 = 0
    var failures = 0
    var taskGroup: String?
    /// Tasks submitted to the current group, which is replaced when it grows large.
    var groupTasks = 0
    var startRefusedSince: UInt64?
    var usedAt: UInt64 = 0
    /// The last arrival that was counted as a demand for a submit.
    var countedAt: UInt64?
}

/// Task counts and wait times of one endpoint.
struct EndpointActivity: Sendable {
    var queued = 0
    var outstanding = 0
    var submits: UInt64 = 0
    var usedAt: UInt64 = 0
    var waits = RecentWaits()

    var isIdle: Bool { queued == 0 && outstanding == 0 }
}

/// How long tasks waited for submission in the last minute; at most the latest 256 samples.
struct RecentWaits: Sendable {
    private static let capacity = 256
    private var waits: [(seconds: Double, at: UInt64)] = []
    private var next = 0

    mutating func add(_ seconds: Double, at now: UInt64) {
        if waits.count < Self.capacity {
            waits.append((seconds, now))
        } else {
            waits[next] = (seconds, now)
        }
        next = (next + 1) % Self.capacity
    }

    func median(at now: UInt64) -> Double? {
        let recent = waits.filter { now.seconds(since: $0.at) <= 60 }.map(\.seconds).sorted()
        return recent.isEmpty ? nil : recent[recent.count / 2]
    }
}

extension ComputeMachine {
    func statistics(at now: UInt64) -> ComputeStatistics {
        var current = self
        current.begin(now)
        return current.currentStatistics
    }

    private var currentStatistics: ComputeStatistics {
        var statistics = ComputeStatistics()
        statistics.counters = counters
        statistics.windowUsed = window.used
        statistics.windowLimit = window.limit
        for (id, activity) in endpoints {
            var endpoint = EndpointStatistics()
            endpoint.queued = activity.queued
            endpoint.outstanding = activity.outstanding
            endpoint.submits = activity.submits
            endpoint.medianWaitSeconds = activity.waits.median(at: now)
            endpoint.queueDelaySeconds = queueDelaySeconds(of: id)
            statistics.endpoints[id] = endpoint
        }
        return statistics
    }
}
