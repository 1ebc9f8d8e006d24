extension ComputeMachine {
    /// When the next poll is due; nil while no task is outstanding or a poll is in flight.
    func pollDue() -> UInt64? {
        guard !isPolling, nextPoll < .max else { return nil }
        let slot = nextPollSlot
        guard slot < .max else { return nil }
        return max(nextPoll, lastPoll.adding(seconds: pollPaceSeconds), pollNotBefore, blockedUntil, slot, now)
    }

    /// Seconds between polls: the part of the window that submits do not need, spread evenly. Polls always get their reserve.
    var pollPaceSeconds: Double {
        var demand = demand
        let expected = demand.perSecond(at: now) * settings.windowSeconds
        let allowed = Double(window.limit)
        let submits = min(
            max(expected + expected.squareRoot(), Double(settings.submitReserve)), allowed - Double(settings.pollReserve))
        return window.length.seconds(since: 0) / max(allowed - submits, 1)
    }

    /// When the window has room for a poll. Beyond the poll reserve, one slot is left for a waiting submit.
    private var nextPollSlot: UInt64 {
        let polls = window.entries.filter { $0.kind == .poll }
        let anySlot = window.available(keeping: 0, for: .poll, now: now) ?? .max
        guard polls.count >= settings.pollReserve else { return anySlot }
        let spareSlot =
            window.available(keeping: 0, for: .poll, and: (queuedCount > 0 ? 1 : 0) + slotsReservedForQueries, now: now)
            ?? .max
        guard settings.pollReserve > 0 else { return spareSlot }
        return min(spareSlot, max(anySlot, polls[polls.count - settings.pollReserve].at + window.length))
    }

    /// Polls the outstanding tasks, the most overdue first.
    mutating func poll() {
        let due = tasks.values.filter { $0.id != nil }.sorted { ($0.nextPollAt, $0.number) < ($1.nextPollAt, $1.number) }
        guard let first = due.first, first.nextPollAt <= now else {
            nextPoll = due.first?.nextPollAt ?? .max
            return
        }
        let chosen = first.isPolledAlone ? [first] : Array(due.lazy.filter { !$0.isPolledAlone }.prefix(pollLimit))
        isPolling = true
        lastPoll = now
        window.take(.poll, at: now)
        counters.polls += 1
        let request = newRequest(.poll(tasks: chosen.map(\.number)))
        directives.append(.poll(request: request, tasks: chosen.compactMap(\.id)))
    }

    /// Handles the response to a poll.
    mutating func onPolled(_ request: UInt64, _ reports: [TaskReport], now: UInt64) -> [ComputeDirective] {
        begin(now)
        guard case .poll(let requested)? = requests.removeValue(forKey: request) else { return finish() }
        isPolling = false
        pollFailures = 0
        consecutiveThrottles = 0
        if requested.count >= pollLimit { pollLimit = min(pollLimit * 2, settings.maxTasksPerPoll) }
        // 1. Results first: the service may have forgotten them already.
        var reported: Set<UInt64> = []
        var toResubmit: [(UInt64, ComputeOutcome)] = []
        for report in reports {
            guard let number = numbersByID[report.id], reported.insert(number).inserted else { continue }
            switch report.state {
            case .succeeded(let result): end(number, .result(result, report.details))
            case .unreadable(let reason): end(number, .failed(reason, report.details))
            case .failed(let text, let isWorkerLost):
                if isWorkerLost {
                    toResubmit.append((number, .failed(text, report.details)))
                } else {
                    end(number, .failed(text, report.details))
                }
            case .pending: stillPending(number)
            case .running:
                stillPending(number)
                if tasks[number]?.isBatch == true, tasks[number]?.isRunning == false {
                    tasks[number]?.isRunning = true
                    directives.append(.running(task: number))
                }
            }
        }
        for (number, outcome) in toResubmit { resubmit(number, or: outcome) }
        // 2. Tasks missing from the response.
        for number in requested where !reported.contains(number) { omitted(number) }
        scheduleNextPoll()
        return finish()
    }

    private mutating func stillPending(_ number: UInt64) {
        guard let task = tasks[number] else { return }
        let next = now.adding(seconds: pollInterval(of: task))
        tasks[number]?.omissions = 0
        tasks[number]?.isPolledAlone = false
        tasks[number]?.nextPollAt = next
    }

    /// Seconds until a task's next poll, by its age. A task whose callback reports its end is polled only as a fallback.
    private func pollInterval(of task: TaskEntry) -> Double {
        if task.isReleased { return settings.lazyPollSeconds }
        if task.isEnding { return settings.initialPollSeconds }
        let age = now.seconds(since: task.acceptedAt)
        if task.isBatch, age >= 60 { return settings.batchPollSeconds }
        if task.isStarted { return age < 60 ? settings.oldPollSeconds / 2 : settings.oldPollSeconds }
        if age < 10 { return settings.initialPollSeconds }
        if age < 60 { return settings.pollSeconds }
        return min(max(2 * settings.pollSeconds, age / 30), settings.oldPollSeconds)
    }

    /// Handles a task missing from a poll response: it counts as pending, and as lost if it stays missing.
    private mutating func omitted(_ number: UInt64) {
        guard let task = tasks[number], task.id != nil else { return }
        if task.omissions == 0 { tasks[number]?.omittedSince = now }
        tasks[number]?.omissions += 1
        let interval = task.isPolledAlone ? 6 : pollInterval(of: task)
        tasks[number]?.nextPollAt = now.adding(seconds: interval)
        guard task.omissions + 1 > settings.lostAfterPolls,
            now.seconds(since: tasks[number]?.omittedSince ?? now) > settings.lostAfterSeconds
        else { return }
        resubmit(number, or: .lost("Globus Compute no longer knows the task."))
    }

    mutating func scheduleNextPoll() {
        nextPoll = tasks.values.reduce(.max) { $1.id == nil ? $0 : min($0, $1.nextPollAt) }
    }

    mutating func pollFailed(_ requested: [UInt64], _ failure: CallFailure) {
        isPolling = false
        pollFailures += 1
        switch failure.kind {
        case .tooLong, .status(413):
            if requested.count > 1 {
                pollLimit = max(1, requested.count / 2)
                pollFailures = 0
            } else if let number = requested.first, failure.kind == .tooLong {
                end(
                    number,
                    .failed(
                        "MaxResultSizeExceeded(\(settings.maxPollResponseBytes), \(settings.maxResultCharacters))", .init()))
                pollFailures = 0
            }
        case .status(400), .status(403), .status(404):
            pollFailures = 0
            if requested.count > 1 {
                pollLimit = max(1, requested.count / 2)
            } else if let number = requested.first {
                tasks[number]?.isPolledAlone = true
                omitted(number)
            }
        case .status(429): throttle(failure.retryAfterSeconds)
        default: break
        }
        // Retry immediately with a new token, but only once.
        let isFirstUnauthorized = failure.kind == .status(401) && pollFailures == 1
        if pollFailures > 0, !isFirstUnauthorized {
            pollNotBefore = now.adding(seconds: max(backoff(pollFailures), min(failure.retryAfterSeconds ?? 0, 60)))
        }
        scheduleNextPoll()
    }
}
