import Base
import Logins

/// Decides when each Globus Compute task of one client id is submitted, polled and abandoned. It is a value without its own clock, network or
/// randomness: each handler receives an event and its time (monotonic nanoseconds) and returns the directives to execute, in order.
///
/// Invariants: no window has more requests than allowed, counting all kinds; a task's outcome is reported once; a task that may have started is
/// not resubmitted, and none is submitted more than twice; no state remains after a task ends.
struct ComputeMachine: Sendable {
    private let configured: ComputeSettings
    /// With this node's part of the request budget.
    private(set) var settings: ComputeSettings
    var now: UInt64 = 0
    var jitter: JitterGenerator
    var window: RequestWindow
    var demand = ArrivalRate()

    var tasks: [UInt64: TaskEntry] = [:]
    var numbersByID: [String: UInt64] = [:]
    var queues: [QueueKey: SubmitQueue] = [:]
    var requests: [UInt64: Request] = [:]
    var queries: [(number: UInt64, since: UInt64)] = []
    var endpoints: [String: EndpointActivity] = [:]
    var lastNumber: UInt64 = 0
    var lastRequest: UInt64 = 0

    var queuedCount = 0
    var retainedBytes = 0
    /// A lower bound on the earliest deadline of any task.
    var earliestDeadline = UInt64.max
    var lastSubmit: UInt64 = 0
    /// All requests are paused until this time, after a 429.
    var blockedUntil: UInt64 = 0
    var consecutiveThrottles = 0

    var lastPoll: UInt64 = 0
    var isPolling = false
    var pollFailures = 0
    var pollNotBefore: UInt64 = 0
    /// Current maximum of ids per poll. Halved when a response is too large, or says that one of many ids is unknown.
    var pollLimit: Int
    /// A lower bound on the earliest next poll of any task.
    var nextPoll = UInt64.max

    var counters = ComputeCounters()
    var directives: [ComputeDirective] = []

    enum Request: Sendable {
        case submit(QueueKey, tasks: [UInt64], sentAt: UInt64)
        case poll(tasks: [UInt64])
    }

    init(settings: ComputeSettings, seed: UInt64) {
        let settings = settings.clamped
        configured = settings
        self.settings = settings
        jitter = JitterGenerator(seed: seed)
        window = RequestWindow(
            limit: settings.requestsPerWindow, seconds: settings.windowSeconds + settings.windowMarginSeconds)
        pollLimit = settings.maxTasksPerPoll
    }

    /// Advances time. Call it at `nextTick`, or at any other time.
    mutating func onTick(now: UInt64) -> [ComputeDirective] {
        begin(now)
        return finish()
    }

    /// Other nodes have begun or ceased to use the same client id.
    mutating func onShare(_ share: ReplicaShare, now: UInt64) -> [ComputeDirective] {
        begin(now)
        var part = configured
        part.requestsPerWindow = share.part(of: configured.requestsPerWindow)
        part.pollReserve = share.part(of: configured.pollReserve)
        part.submitReserve = share.part(of: configured.submitReserve)
        settings = part.clamped
        window.limit = settings.requestsPerWindow
        return finish()
    }

    /// The latest time to call `onTick`; nil if nothing is due until another event occurs.
    var nextTick: UInt64? {
        var next = earliestDeadline
        if let due = submitDue()?.at { next = min(next, due) }
        if let due = pollDue() { next = min(next, due) }
        if let due = queryDue() { next = min(next, due) }
        return next == .max ? nil : next
    }

    // MARK: - Common to all handlers

    mutating func begin(_ now: UInt64) {
        self.now = max(self.now, now)
        window.removeExpired(at: self.now)
    }

    /// Starts the requests that are due and returns the accumulated directives.
    mutating func finish() -> [ComputeDirective] {
        // 1. Expire tasks.
        expireTasks()
        // 2. Submits first, then the poll, then queries. None starves, because each leaves room for the others.
        while let due = submitDue(), due.at <= now { submit(due.queue) }
        if let due = pollDue(), due <= now { poll() }
        while let due = queryDue(), due <= now { grantQuery() }
        defer { directives = [] }
        return directives
    }

    mutating func newRequest(_ request: Request) -> UInt64 {
        lastRequest += 1
        requests[lastRequest] = request
        return lastRequest
    }

    /// Backoff in seconds after this many consecutive failures: doubled each time, with jitter.
    mutating func backoff(_ failures: Int) -> Double {
        let backoff = Backoff(first: settings.backoffSeconds, limit: settings.maxBackoffSeconds)
        return backoff.pause(afterFailures: failures) * (0.5 + jitter.unit() / 2)
    }

    // MARK: - Ending tasks

    /// Reports the outcome, unless one was already reported.
    mutating func report(_ number: UInt64, _ outcome: ComputeOutcome) {
        guard let task = tasks[number], !task.isReleased else { return }
        tasks[number]?.isReleased = true
        directives.append(.finish(task: number, outcome))
        switch outcome {
        case .result: counters.results += 1
        case .failed: counters.failed += 1
        case .lost: counters.lost += 1
        case .deadline: counters.pastDeadline += 1
        case .refused: counters.refused += 1
        case .released: counters.released += 1
        }
    }

    /// Reports the outcome and removes the task.
    mutating func end(_ number: UInt64, _ outcome: ComputeOutcome) {
        report(number, outcome)
        guard let task = tasks.removeValue(forKey: number) else { return }
        if task.arguments != nil { retainedBytes -= task.bytes }
        if let id = task.id { numbersByID[id] = nil }
        if task.state == .queued {
            withdraw(task)
        } else if !task.isSettled {
            endpoints[task.queue.endpoint]?.outstanding -= 1
        }
    }

    mutating func dropArguments(_ number: UInt64) {
        guard let task = tasks[number], task.arguments != nil else { return }
        tasks[number]?.arguments = nil
        retainedBytes -= task.bytes
    }

    mutating func withdraw(_ task: TaskEntry) {
        queues[task.queue]?.waiting.removeAll { $0 == task.number }
        queuedCount -= 1
        endpoints[task.queue.endpoint]?.queued -= 1
    }

    private mutating func expireTasks() {
        guard now >= earliestDeadline else { return }
        for task in tasks.values.filter({ now >= $0.endsAt }).sorted(by: { $0.number < $1.number }) {
            if case .submitting = task.state {
                // Keep the entry: ids in the submit response are matched by position.
                report(task.number, .deadline)
                dropArguments(task.number)
            } else {
                end(task.number, .deadline)
            }
        }
        earliestDeadline = tasks.values.reduce(.max) { min($0, $1.endsAt) }
        removeIdleQueues()
    }

    /// Removes queues, with their task groups, and endpoints that have been idle for ten minutes.
    mutating func removeIdleQueues() {
        for (key, queue) in queues
        where queue.waiting.isEmpty && queue.inFlight == 0 && now.seconds(since: queue.usedAt) > 600 {
            queues[key] = nil
        }
        for (id, activity) in endpoints where activity.isIdle && now.seconds(since: activity.usedAt) > 600 {
            endpoints[id] = nil
        }
    }
}

extension ComputeMachine {
    /// Adds a task to the queue of its endpoint and configuration.
    mutating func onTaskRequest(_ request: ComputeTaskRequest, now: UInt64) throws(ComputeFailure) -> (
        number: UInt64, [ComputeDirective]
    ) {
        begin(now)
        // 1. Reject what exceeds the limits.
        let bytes = Self.encodedBytes(request.arguments)
        guard bytes + Self.envelopeBytes(request) <= settings.maxSubmitBytes else {
            throw ComputeFailure(
                .tooLarge,
                "The request is \(bytes) bytes for Globus Compute, which accepts at most \(settings.maxSubmitBytes)."
            )
        }
        guard queuedCount < settings.maxQueuedTasks, tasks.count < settings.maxTrackedTasks,
            retainedBytes + bytes <= settings.maxRetainedBytes
        else {
            counters.refused += 1
            throw ComputeFailure(
                .queueFull, "Too many requests are queued for Globus Compute on this node.",
                retryAfterSeconds: max(1, Int(queueDelaySeconds(of: request.endpoint).rounded(.up))))
        }
        // 2. Queue it.
        let key = QueueKey(
            endpoint: request.endpoint, endpointConfig: request.endpointConfig,
            resourceSpecification: request.resourceSpecification, userRuntime: request.userRuntime)
        let lifetime = min(max(request.deadlineSeconds, 0), settings.maxDeadlineSeconds)
        lastNumber += 1
        var task = TaskEntry(
            number: lastNumber, queue: key, function: request.function, arguments: request.arguments, bytes: bytes,
            arrivedAt: self.now, deadlineAt: self.now.adding(seconds: lifetime))
        task.isBatch = request.isBatch
        tasks[task.number] = task
        retainedBytes += bytes
        counters.orders += 1
        earliestDeadline = min(earliestDeadline, task.deadlineAt)
        enqueue(task.number, first: false)
        // 3. Count it as demand, unless it will share a submit with a task already counted: demand is measured in submits.
        let counted = queues[key]?.countedAt
        if counted.map({ self.now.seconds(since: $0) >= 0.1 }) ?? true {
            demand.count(at: self.now)
            queues[key]?.countedAt = self.now
        }
        return (task.number, finish())
    }

    /// A callback reported that the function is running, so the task is never resubmitted.
    mutating func onStarted(_ number: UInt64, now: UInt64) -> [ComputeDirective] {
        begin(now)
        guard let task = tasks[number], !task.isStarted else { return finish() }
        tasks[number]?.isStarted = true
        dropArguments(number)
        if task.state == .queued {
            // It is queued for resubmission, but the first submission is running after all.
            if let reason = task.reason, reason != .released {
                end(number, reason)
            } else {
                withdraw(task)
                tasks[number]?.state = .startedWithoutID
                endpoints[task.queue.endpoint]?.outstanding += 1
            }
        }
        return finish()
    }

    /// The complete response arrived by callback. The task's result is fetched at low priority and discarded.
    mutating func onSettled(_ number: UInt64, now: UInt64) -> [ComputeDirective] {
        begin(now)
        if let task = tasks[number], task.state != .queued, !task.isSettled {
            tasks[number]?.isSettled = true
            endpoints[task.queue.endpoint]?.outstanding -= 1
        }
        release(number, keepSeconds: settings.settledRetentionSeconds)
        return finish()
    }

    /// A callback reported that the function has sent all output; the caller now waits for the task's result.
    mutating func onEnding(_ number: UInt64, now: UInt64) -> [ComputeDirective] {
        begin(now)
        tasks[number]?.isEnding = true
        tasks[number]?.nextPollAt = now
        if tasks[number]?.id != nil { nextPoll = min(nextPoll, now) }
        return finish()
    }

    /// The caller no longer waits for the task. A submitted task cannot be cancelled.
    mutating func onAbandoned(_ number: UInt64, now: UInt64) -> [ComputeDirective] {
        begin(now)
        release(number, keepSeconds: settings.maxDeadlineSeconds)
        return finish()
    }

    private mutating func release(_ number: UInt64, keepSeconds: Double) {
        guard let task = tasks[number] else { return }
        switch task.state {
        case .queued, .startedWithoutID: end(number, .released)
        case .submitting, .outstanding:
            report(number, .released)
            dropArguments(number)
            tasks[number]?.keepUntil = min(task.keepUntil, now.adding(seconds: keepSeconds))
            tasks[number]?.nextPollAt = max(task.nextPollAt, now.adding(seconds: settings.lazyPollSeconds))
            earliestDeadline = min(earliestDeadline, tasks[number]?.keepUntil ?? .max)
        }
    }

    /// Queues a task: a new one at the tail, a failed one at the head.
    mutating func enqueue(_ number: UInt64, first: Bool) {
        guard let key = tasks[number]?.queue else { return }
        tasks[number]?.state = .queued
        queues[key, default: SubmitQueue()].usedAt = now
        if first { queues[key]?.waiting.insert(number, at: 0) } else { queues[key]?.waiting.append(number) }
        queuedCount += 1
        endpoints[key.endpoint, default: EndpointActivity()].queued += 1
        endpoints[key.endpoint]?.usedAt = now
    }

    /// Upper bound on a text's size as an ASCII JSON string, in bytes. Non-ASCII counts as its longest escape.
    static func encodedBytes(_ text: String) -> Int {
        var text = text
        return text.withUTF8 { bytes in
            bytes.reduce(4) { sum, byte in
                switch byte {
                case UInt8(ascii: "\""), UInt8(ascii: "\\"), 10, 13, 9: sum + 2
                case 0..<32, 127: sum + 6
                case 128...: sum + 3
                default: sum + 1
                }
            }
        }
    }

    /// Upper bound on the size of a submit's body without the arguments, in bytes.
    static func envelopeBytes(_ request: ComputeTaskRequest) -> Int {
        512 + encodedBytes(request.function) + 3 * (request.endpointConfig?.utf8.count ?? 0)
            + 3 * (request.resourceSpecification?.utf8.count ?? 0) + 3 * (request.userRuntime?.utf8.count ?? 0)
    }

    /// Adopts a batch that an earlier run of the node submitted. It is polled like any other and never resubmitted.
    ///
    /// - Returns: nil if the task is already tracked, or the task limit is reached.
    mutating func onAdopted(
        _ id: String, endpoint: String, deadlineSeconds: Double, now: UInt64
    ) -> (number: UInt64, [ComputeDirective])? {
        begin(now)
        guard numbersByID[id] == nil, tasks.count < settings.maxTrackedTasks else { return nil }
        lastNumber += 1
        let lifetime = min(max(deadlineSeconds, 0), settings.maxDeadlineSeconds)
        var task = TaskEntry(
            number: lastNumber, queue: QueueKey(endpoint: endpoint), function: "", arguments: nil, bytes: 0,
            arrivedAt: self.now, deadlineAt: self.now.adding(seconds: lifetime))
        task.isBatch = true
        task.state = .outstanding(id: id)
        task.acceptedAt = self.now
        task.nextPollAt = self.now
        tasks[task.number] = task
        numbersByID[id] = task.number
        endpoints[endpoint, default: EndpointActivity()].outstanding += 1
        endpoints[endpoint]?.usedAt = self.now
        nextPoll = min(nextPoll, self.now)
        earliestDeadline = min(earliestDeadline, task.deadlineAt)
        return (task.number, finish())
    }

    /// Queues another query to the service, such as an endpoint's status or a registration. It shares the request budget and ranks below submits
    /// and polls, but waits at most one or two windows.
    mutating func onQuery(now: UInt64) throws(ComputeFailure) -> (number: UInt64, [ComputeDirective]) {
        begin(now)
        guard queries.count < settings.maxPendingQueries else {
            throw ComputeFailure(
                .queueFull, "Too many queries are queued for Globus Compute on this node.", retryAfterSeconds: 10)
        }
        lastRequest += 1
        let number = lastRequest
        queries.append((number, self.now))
        return (number, finish())
    }

    /// Slots that submits and polls must leave free because a query has waited for a whole window.
    var slotsReservedForQueries: Int {
        guard let first = queries.first else { return 0 }
        return now >= first.since + window.length ? 1 : 0
    }

    func queryDue() -> UInt64? {
        guard let first = queries.first else { return nil }
        let spareSlot = window.available(3, keeping: settings.pollReserve, for: .poll, now: now) ?? .max
        let anySlot = window.available(keeping: 0, for: .poll, now: now) ?? .max
        let at = min(spareSlot, max(anySlot, first.since + window.length))
        return max(at, blockedUntil, now)
    }

    mutating func grantQuery() {
        guard !queries.isEmpty else { return }
        window.take(.query, at: now)
        counters.questions += 1
        directives.append(.grant(query: queries.removeFirst().number))
    }
}
