/// Activity of one client id at Globus Compute, for metrics and for the site's gossiped load.
public struct ComputeStatistics: Sendable, Equatable {
    /// Statistics per endpoint, keyed by UUID.
    public var endpoints: [String: EndpointStatistics] = [:]
    /// Totals over all endpoints.
    public var counters = ComputeCounters()
    /// Requests of any kind in the current rate limit window, and the number allowed.
    public var windowUsed = 0
    public var windowLimit = 0

}

/// Queued and running tasks of one endpoint.
public struct EndpointStatistics: Sendable, Equatable {
    /// Tasks not yet submitted.
    public var queued = 0
    /// Submitted Globus tasks whose outcome is not yet known.
    public var outstanding = 0
    /// Submit requests since startup, each with one or more Globus tasks.
    public var submits: UInt64 = 0
    /// Median seconds from enqueueing to submission, over the tasks accepted in the last minute.
    public var medianWaitSeconds: Double?
    /// How long a task enqueued now would wait to be submitted.
    public var queueDelaySeconds = 0.0

}

/// Totals since startup.
public struct ComputeCounters: Sendable, Equatable {
    /// Tasks admitted to a queue.
    public var orders: UInt64 = 0
    /// Submit requests, each with one or more Globus tasks.
    public var submits: UInt64 = 0
    /// Requests for the states of many tasks at once.
    public var polls: UInt64 = 0
    /// Other requests: endpoint status and registrations.
    public var questions: UInt64 = 0
    /// Tasks that ended with a result.
    public var results: UInt64 = 0
    /// Tasks whose function raised, or that the agent could not run.
    public var failed: UInt64 = 0
    /// Tasks that the service no longer knows, or whose id it never returned.
    public var lost: UInt64 = 0
    /// Tasks that had not ended by their deadline.
    public var pastDeadline: UInt64 = 0
    /// Tasks that were not run because the queue was full or the service rejected them.
    public var refused: UInt64 = 0
    /// Tasks that no caller was waiting for any more.
    public var released: UInt64 = 0
    /// Tasks submitted again because they cannot have started.
    public var resubmissions: UInt64 = 0
    /// Responses with status 429.
    public var throttled: UInt64 = 0

}
