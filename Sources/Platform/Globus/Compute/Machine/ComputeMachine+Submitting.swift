extension ComputeMachine {
    /// The queue to submit from next, and when.
    ///
    /// After an idle period, the first task is submitted right after the coalescing delay. The fuller the window, the slower the pace: the
    /// interval between submits is what an even use of the rest of the window allows, minus the expected time until the next task arrives. So no
    /// task waits long for an exhausted budget (docs/internals/globus-compute.md).
    func submitDue() -> (queue: QueueKey, at: UInt64)? {
        guard queuedCount > 0,
            let slot = window.available(keeping: settings.pollReserve, for: .poll, and: slotsReservedForQueries, now: now)
        else { return nil }
        let earliest = max(slot, blockedUntil, lastSubmit.adding(seconds: paceSeconds))
        var best: (queue: QueueKey, at: UInt64, task: UInt64)?
        for (key, queue) in queues where queue.inFlight < settings.maxSubmitsInFlight {
            guard let first = queue.waiting.first, let task = tasks[first] else { continue }
            let isFull = queue.waiting.count >= settings.maxTasksPerSubmit
            let ready = isFull ? task.arrivedAt : task.arrivedAt.adding(seconds: settings.coalesceSeconds)
            let at = max(earliest, ready, queue.notBefore, now)
            if let found = best, (found.at, found.task) < (at, first) { continue }
            best = (key, at, first)
        }
        return best.map { ($0.queue, $0.at) }
    }

    /// The current interval between submits, in seconds.
    var paceSeconds: Double {
        var demand = demand
        let arrivals = demand.perSecond(at: now)
        guard arrivals > 0 else { return 0 }
        return max(
            0, window.evenIntervalSeconds(since: lastSubmit, keeping: settings.pollReserve, for: .poll) - 1 / arrivals)
    }

    /// Submits the queue's first task together with those that can share its request.
    mutating func submit(_ key: QueueKey) {
        guard let waiting = queues[key]?.waiting, let first = waiting.first, let lead = tasks[first] else { return }
        // 1. Choose tasks in order, from one partition, within the limits.
        var chosen: [UInt64] = []
        var bytes = 512 + 3 * (key.endpointConfig?.utf8.count ?? 0)
        bytes += 3 * (key.resourceSpecification?.utf8.count ?? 0) + 3 * (key.userRuntime?.utf8.count ?? 0)
        var functions: [SubmitBatch.Function] = []
        var functionIndices: [String: Int] = [:]
        for number in waiting {
            guard chosen.count < settings.maxTasksPerSubmit else { break }
            guard let task = tasks[number], let arguments = task.arguments, task.partition == lead.partition else {
                continue
            }
            let addedBytes = task.bytes + (functionIndices[task.function] == nil ? task.function.utf8.count + 8 : 0)
            guard chosen.isEmpty || bytes + addedBytes <= settings.maxSubmitBytes else { break }
            bytes += addedBytes
            chosen.append(number)
            if let index = functionIndices[task.function] {
                functions[index].arguments.append(arguments)
            } else {
                functionIndices[task.function] = functions.count
                functions.append(.init(function: task.function, arguments: [arguments]))
            }
        }
        // 2. Remove them from the queue and charge the budget.
        let request = newRequest(.submit(key, tasks: chosen, sentAt: now))
        let taken = Set(chosen)
        queues[key]?.waiting.removeAll { taken.contains($0) }
        queues[key]?.inFlight += 1
        queues[key]?.usedAt = now
        queuedCount -= chosen.count
        endpoints[key.endpoint]?.queued -= chosen.count
        endpoints[key.endpoint]?.outstanding += chosen.count
        for number in chosen { tasks[number]?.state = .submitting(request: request) }
        window.take(.submit, at: now)
        lastSubmit = now
        counters.submits += 1
        endpoints[key.endpoint]?.submits += 1
        directives.append(
            .submit(
                request: request,
                SubmitBatch(queue: key, taskGroup: queues[key]?.taskGroup, functions: functions)))
    }

    /// Seconds that a new task for this endpoint would wait to be submitted.
    func queueDelaySeconds(of endpoint: String) -> Double {
        let even = window.evenIntervalSeconds(since: lastSubmit, keeping: settings.pollReserve, for: .poll)
        let ahead = queues.values.reduce(0) { $0 + $1.waiting.count / max(settings.maxTasksPerSubmit, 1) }
        let slot = window.available(keeping: settings.pollReserve, for: .poll, and: slotsReservedForQueries, now: now) ?? now
        let backoffEnd = queues.reduce(UInt64(0)) { $1.key.endpoint == endpoint ? max($0, $1.value.notBefore) : $0 }
        let next = max(slot, blockedUntil, backoffEnd, lastSubmit.adding(seconds: paceSeconds))
        return max(next.seconds(since: now), settings.coalesceSeconds) + Double(ahead) * max(even, 0)
    }

    /// Handles a submit that the service accepted.
    mutating func onSubmitted(_ request: UInt64, _ reply: SubmitReply, now: UInt64) -> [ComputeDirective] {
        begin(now)
        guard case .submit(let key, let numbers, let sentAt)? = requests.removeValue(forKey: request) else {
            return finish()
        }
        // 1. Reset the queue's failure state.
        consecutiveThrottles = 0
        queues[key]?.inFlight -= 1
        queues[key]?.failures = 0
        queues[key]?.startRefusedSince = nil
        rememberGroup(reply.taskGroup, of: key, tasks: numbers.count)
        // 2. Match ids to tasks, by function and then by position.
        var functions: [String] = []
        var members: [String: [UInt64]] = [:]
        for number in numbers {
            guard let function = tasks[number]?.function else { continue }
            if members[function] == nil { functions.append(function) }
            members[function, default: []].append(number)
        }
        for function in functions {
            let requested = members[function] ?? []
            let ids = reply.tasks[function] ?? reply.tasks[function.lowercased()] ?? []
            if ids.count == requested.count, areNew(ids) {
                for (number, id) in zip(requested, ids) { accept(number, id, sentAt: sentAt) }
            } else {
                let failure = ComputeFailure(
                    .protocolViolation, "Globus Compute returned task ids that do not match the submission.",
                    detail: "endpoint \(key.endpoint), function \(function): \(ids.count) ids for \(requested.count) tasks")
                directives.append(.log("\(failure.message) (\(failure.detail ?? ""))"))
                for number in requested { end(number, .refused(failure)) }
            }
        }
        return finish()
    }

    private mutating func accept(_ number: UInt64, _ id: String, sentAt: UInt64) {
        guard let task = tasks[number] else { return }
        tasks[number]?.state = .outstanding(id: id)
        tasks[number]?.acceptedAt = now
        tasks[number]?.omissions = 0
        tasks[number]?.hadUnauthorized = false
        tasks[number]?.isPolledAlone = false
        numbersByID[id] = number
        let wait = task.isReleased ? settings.lazyPollSeconds : settings.initialPollSeconds
        tasks[number]?.nextPollAt = now.adding(seconds: wait)
        nextPoll = min(nextPoll, now.adding(seconds: wait))
        earliestDeadline = min(earliestDeadline, tasks[number]?.endsAt ?? .max)
        if task.isStarted || task.resubmissions > 0 || task.isBatch { dropArguments(number) }
        guard !task.isReleased else { return }
        let waited = sentAt.seconds(since: task.arrivedAt)
        endpoints[task.queue.endpoint]?.waits.add(waited, at: now)
        directives.append(.accepted(task: number, id: id, waitedSeconds: waited, resubmissions: task.resubmissions))
    }

    /// Whether the ids have a valid length, are distinct and are not already in use.
    private func areNew(_ ids: [String]) -> Bool {
        Set(ids).count == ids.count
            && ids.allSatisfy { (1...128).contains($0.utf8.count) && numbersByID[$0] == nil }
    }

    /// Reuses a task group until it holds 10,000 tasks.
    private mutating func rememberGroup(_ group: String?, of key: QueueKey, tasks count: Int) {
        guard let group, (1...128).contains(group.utf8.count) else { return }
        if queues[key]?.taskGroup != group { queues[key]?.groupTasks = 0 }
        queues[key]?.taskGroup = group
        queues[key]?.groupTasks += count
        if let queue = queues[key], queue.groupTasks >= 10_000 { queues[key]?.taskGroup = nil }
    }
}
