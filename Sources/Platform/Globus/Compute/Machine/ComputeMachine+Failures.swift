extension ComputeMachine {
    /// Handles a submit or poll that got no response or an error response.
    mutating func onFailed(_ request: UInt64, _ failure: CallFailure, now: UInt64) -> [ComputeDirective] {
        begin(now)
        switch requests.removeValue(forKey: request) {
        case .submit(let key, let numbers, _):
            queues[key]?.inFlight -= 1
            submitFailed(key, numbers, failure)
        case .poll(let numbers): pollFailed(numbers, failure)
        case nil: break
        }
        return finish()
    }

    /// Handles a 429 to any request: all requests are paused.
    mutating func onThrottled(_ retryAfterSeconds: Double?, now: UInt64) -> [ComputeDirective] {
        begin(now)
        throttle(retryAfterSeconds)
        return finish()
    }

    mutating func throttle(_ retryAfterSeconds: Double?) {
        consecutiveThrottles += 1
        counters.throttled += 1
        let wait = max(backoff(consecutiveThrottles + 1), min(retryAfterSeconds ?? 0, settings.maxRetryAfterSeconds))
        blockedUntil = max(blockedUntil, now.adding(seconds: wait))
    }

    private mutating func submitFailed(_ key: QueueKey, _ numbers: [UInt64], _ failure: CallFailure) {
        // 1. Drop tasks that have ended or been released in the meantime.
        let numbers = numbers.filter { tasks[$0] != nil }
        for number in numbers where tasks[number]?.isReleased == true { end(number, .released) }
        let remaining = numbers.filter { tasks[$0] != nil }
        guard !remaining.isEmpty else { return }
        // 2. Act on the kind of failure.
        switch SubmitVerdict(failure) {
        case .retry: retry(remaining, key, failure)
        case .uncertain:
            queues[key]?.failures += 1
            delay(key, seconds: backoff(queues[key]?.failures ?? 1))
            for number in remaining.reversed() {
                resubmit(number, or: .lost("The connection to Globus Compute broke while the request was submitted."))
            }
        case .newToken(let refusal):
            for number in remaining.reversed() {
                if tasks[number]?.hadUnauthorized == true {
                    end(number, .refused(refusal))
                } else {
                    tasks[number]?.hadUnauthorized = true
                    requeue(number)
                }
            }
        case .throttled:
            throttle(failure.retryAfterSeconds)
            for number in remaining.reversed() { requeue(number) }
        case .newGroup:
            queues[key]?.taskGroup = nil
            retry(remaining, key, failure)
        case .startRefused(let refusal): startRefused(remaining, key, refusal)
        case .tooLarge(let refusal):
            guard remaining.count > 1 else { return refuse(remaining, refusal) }
            let half = Set(remaining.prefix(remaining.count / 2))
            separate(remaining, by: { half.contains($0) ? 0 : 1 })
        case .refused(let refusal):
            let entries = tasks
            let functions = Set(remaining.compactMap { entries[$0]?.function }).sorted()
            guard functions.count > 1 else { return refuse(remaining, refusal) }
            // A single function may be at fault, so submit each separately.
            separate(remaining, by: { number in functions.firstIndex { $0 == entries[number]?.function } ?? 0 })
        case .refusedAll(let refusal): refuse(remaining, refusal)
        }
    }

    private mutating func refuse(_ numbers: [UInt64], _ refusal: ComputeFailure) {
        if let number = numbers.first, let task = tasks[number] {
            directives.append(
                .log(
                    "endpoint \(task.queue.endpoint), function \(task.function): \(refusal)"
                ))
        }
        for number in numbers { end(number, .refused(refusal)) }
    }

    /// Retries the tasks after a backoff, unless they have used up their attempts.
    private mutating func retry(_ numbers: [UInt64], _ key: QueueKey, _ failure: CallFailure) {
        queues[key]?.failures += 1
        let retryAfter = min(failure.retryAfterSeconds ?? 0, settings.maxRetryAfterSeconds)
        delay(key, seconds: max(backoff(queues[key]?.failures ?? 1), retryAfter))
        for number in numbers.reversed() {
            tasks[number]?.failedAttempts += 1
            if tasks[number]?.failedAttempts ?? 0 >= settings.maxSubmitAttempts {
                end(number, .refused(SubmitVerdict.unavailable(failure)))
            } else {
                requeue(number)
            }
        }
    }

    /// The user endpoint's previous process seems alive according to its file. That clears within three heartbeats.
    private mutating func startRefused(_ numbers: [UInt64], _ key: QueueKey, _ refusal: ComputeFailure) {
        let since = queues[key]?.startRefusedSince ?? now
        queues[key]?.startRefusedSince = since
        guard now.seconds(since: since) < settings.startRetrySeconds else {
            queues[key]?.startRefusedSince = nil
            return refuse(numbers, refusal)
        }
        delay(key, seconds: 10)
        for number in numbers.reversed() { requeue(number) }
    }

    /// Requeues tasks so that each part is submitted separately.
    private mutating func separate(_ numbers: [UInt64], by part: (UInt64) -> Int) {
        let first = lastRequest
        lastRequest += UInt64(numbers.count)
        for number in numbers.reversed() {
            tasks[number]?.partition = first + UInt64(part(number)) + 1
            requeue(number)
        }
    }

    private mutating func delay(_ key: QueueKey, seconds: Double) {
        let until = now.adding(seconds: seconds)
        if let queue = queues[key], queue.notBefore < until { queues[key]?.notBefore = until }
    }

    /// Returns a task to the head of its queue and forgets its service id, if it had one.
    mutating func requeue(_ number: UInt64) {
        guard let task = tasks[number], task.state != .queued else { return }
        if let id = task.id { numbersByID[id] = nil }
        // Its callback arrived during the submit, so it is running whatever the service responded.
        guard !task.isStarted, task.arguments != nil else {
            if let reason = task.reason { return end(number, reason) }
            tasks[number]?.state = .startedWithoutID
            return
        }
        if !task.isSettled { endpoints[task.queue.endpoint]?.outstanding -= 1 }
        enqueue(number, first: true)
    }

    /// Resubmits a task if it has not been resubmitted before and cannot have started; otherwise ends it with `outcome`.
    mutating func resubmit(_ number: UInt64, or outcome: ComputeOutcome) {
        guard let task = tasks[number] else { return }
        if task.isReleased {
            end(number, outcome)
        } else if task.isStarted {
            // It is running and its callback will report the outcome. Without an id it cannot be polled.
            guard case .submitting = task.state else { return end(number, outcome) }
            requeue(number)
        } else if task.resubmissions == 0, task.arguments != nil, !task.isBatch {
            tasks[number]?.resubmissions = 1
            if case .submitting = task.state {} else { tasks[number]?.reason = outcome }
            counters.resubmissions += 1
            requeue(number)
        } else {
            end(number, outcome)
        }
    }
}

/// What a failed submit means for its tasks.
enum SubmitVerdict: Sendable, Equatable {
    /// The service did not accept it: retry after a backoff.
    case retry
    /// The service may have accepted it.
    case uncertain
    /// Retry with a new token; reject the tasks if that was already tried.
    case newToken(ComputeFailure)
    /// Rate limited (429).
    case throttled
    /// The task group is no longer usable.
    case newGroup
    /// The user endpoint's previous process seems alive: retry for a limited time.
    case startRefused(ComputeFailure)
    case tooLarge(ComputeFailure)
    /// Rejected, possibly because of just one of its functions.
    case refused(ComputeFailure)
    /// Rejected for all tasks of the endpoint and configuration.
    case refusedAll(ComputeFailure)

    init(_ failure: CallFailure) {
        func refusal(_ code: ComputeFailure.Code, _ message: String, retryAfter: Int? = nil) -> ComputeFailure {
            ComputeFailure(code, message, detail: failure.detail, retryAfterSeconds: retryAfter)
        }
        let unauthorized = refusal(.unauthorized, "Globus Compute rejected this node's credential.")
        switch failure.kind {
        case .transit(let mayHaveArrived): self = mayHaveArrived ? .uncertain : .retry
        case .noToken(let isRefused): self = isRefused ? .refusedAll(unauthorized) : .retry
        case .unreadable, .tooLong:
            self = .refusedAll(refusal(.protocolViolation, "Globus Compute returned an invalid response."))
        case .status(let status):
            let lowercasedMessage = failure.message.lowercased()
            switch (status, failure.code) {
            case (401, _): self = .newToken(unauthorized)
            case (429, _): self = .throttled
            case (_, "TASK_PAYLOAD_TOO_LARGE"), (413, _):
                self = .tooLarge(refusal(.tooLarge, "The request is too large for Globus Compute."))
            case (_, "TASK_GROUP_NOT_FOUND"), (_, "TASK_GROUP_ACCESS_FORBIDDEN"): self = .newGroup
            case (_, "FUNCTION_NOT_PERMITTED"),
                (403, _) where lowercasedMessage.contains("not permitted on endpoint"):
                self = .refused(
                    refusal(
                        .functionNotPermitted,
                        "The site does not allow this service's function on its Globus Compute endpoint."))
            case (_, _) where (400..<500).contains(status) && lowercasedMessage.contains("quota"):
                self = .refusedAll(
                    refusal(.quotaExceeded, "A quota of the site or of Globus Compute is exhausted.", retryAfter: 60))
            case (422, _) where RemoteFailure.isRestart(lowercasedMessage):
                self = .startRefused(refusal(.endpointStartFailed, Self.startFailed, retryAfter: 30))
            case (422, _): self = .refusedAll(refusal(.endpointStartFailed, Self.startFailed))
            case (_, "ENDPOINT_NOT_FOUND"):
                self = .refusedAll(refusal(.endpointNotFound, "Globus Compute does not know the site's endpoint."))
            case (_, "FUNCTION_NOT_FOUND"):
                self = .refused(refusal(.functionNotFound, "Globus Compute does not know the function."))
            case (_, "FUNCTION_ACCESS_FORBIDDEN"):
                self = .refused(refusal(.functionForbidden, "Globus Compute does not let this node use the function."))
            case (404, _):
                self = .refused(refusal(.endpointNotFound, "Globus Compute does not know the endpoint or the function."))
            case (403, _):
                self = .refused(
                    refusal(.forbidden, "Globus Compute does not let this node use the endpoint or the function."))
            case (502, _), (504, _): self = .uncertain
            case (408, _), (425, _), (500..., _): self = .retry
            default: self = .refused(refusal(.badRequest, "Globus Compute does not understand the request."))
            }
        }
    }

    private static let startFailed = "The site's Globus Compute endpoint could not start a process for this request."

    /// The failure reported once the submit attempts are used up.
    static func unavailable(_ failure: CallFailure) -> ComputeFailure {
        ComputeFailure(
            .unavailable, "Globus Compute is not available.",
            detail: failure.detail,
            retryAfterSeconds: Int(min(max(failure.retryAfterSeconds ?? 10, 1), 120)))
    }
}
