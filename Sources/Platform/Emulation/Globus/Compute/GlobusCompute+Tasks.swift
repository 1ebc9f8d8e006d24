import Base
import Transport

extension GlobusCompute {
    private static let reservedConfigurationNames = ["parent_config", "user_runtime", "mapped_identity", "_GC"]

    /// `POST /v3/endpoints/{id}/submit`.
    ///
    /// - Parameter count: set to the number of submitted tasks.
    func submit(_ request: GlobusRequest, _ id: String, _ token: IssuedToken, count: inout Int) -> GlobusResponse {
        guard request.body.count <= settings.submitBytes else {
            return .compute(
                413, "TASK_PAYLOAD_TOO_LARGE",
                "Task payload of \(request.body.count) bytes exceeds the limit of \(settings.submitBytes)")
        }
        guard let endpoint = endpoints[id] else { return Self.noEndpoint(id) }
        let body: WireValue
        do throws(JSONError) { body = try WireJSON.parseStrictly(request.body) } catch {
            return .compute(400, "REQUEST_MALFORMED", error.reason)
        }
        guard let requested = body["tasks"]?.pairs, !requested.isEmpty,
            requested.allSatisfy({ $0.value.items?.allSatisfy { $0.text != nil } ?? false })
        else {
            return .compute(
                422, "SEMANTICALLY_INVALID",
                "Request payload failed validation: tasks: a map of function ids to lists of strings")
        }
        let owner = Self.owner(token)
        count = requested.reduce(0) { $0 + ($1.value.items?.count ?? 0) }
        if let refusal = refusal(of: requested, endpoint, owner) { return refusal }
        if let refusal = Self.refusal(of: body, endpoint) { return refusal }
        if tasks.count + count > Self.maxStoredTasks { dropOldResults(time: request.time) }
        if groups.count >= Self.maxStoredTasks, let any = groups.keys.first { groups[any] = nil }
        guard tasks.count + count <= Self.maxStoredTasks else {
            return .compute(503, "SERVICE_UNAVAILABLE", "too many tasks")
        }
        let group = body["task_group_id"]?.text ?? identifiers.uuid()
        if body["task_group_id"]?.text != nil {
            guard let known = groups[group] else {
                return .compute(404, "TASK_GROUP_NOT_FOUND", "Task group \(group) could not be resolved")
            }
            guard known.owner == owner else {
                return .compute(403, "TASK_GROUP_ACCESS_FORBIDDEN", "Unauthorized access to task group \(group)")
            }
        }
        let ids = accept(requested, endpoint, owner, group, body, request)
        return .ok([
            "request_id": .string(identifiers.uuid()), "task_group_id": .string(group), "endpoint_id": .string(id),
            "tasks": ids,
        ])
    }

    private func refusal(of requested: [WirePair], _ endpoint: EmulatedEndpoint, _ owner: String) -> GlobusResponse? {
        for member in requested {
            guard let function = functions[member.name] else { return Self.noFunction(member.name) }
            guard function.isPublic || function.owner == owner else {
                return .compute(403, "FUNCTION_ACCESS_FORBIDDEN", "Unauthorized access to function \(member.name)")
            }
            if let allowed = endpoint.settings.allowedFunctions, !allowed.contains(member.name) {
                return .compute(
                    403, "FUNCTION_NOT_PERMITTED",
                    "Function \(member.name) not permitted on endpoint \(endpoint.settings.id)")
            }
        }
        return nil
    }

    /// Rejects a `user_endpoint_config` that has reserved names or would keep the user endpoint from starting.
    private static func refusal(of body: WireValue, _ endpoint: EmulatedEndpoint) -> GlobusResponse? {
        let failed = "Request payload failed validation: "
        guard let configuration = body["user_endpoint_config"], configuration != .null else {
            guard let schema = endpoint.settings.schema, let violation = SchemaCheck.violation(about: [:], schema: schema)
            else {
                return nil
            }
            return .compute(422, "SEMANTICALLY_INVALID", "Unable to start user endpoint process: \(violation)")
        }
        guard let members = configuration.pairs else {
            return .compute(422, "SEMANTICALLY_INVALID", failed + "user_endpoint_config: an object")
        }
        if let reserved = members.first(where: { reservedConfigurationNames.contains($0.name) }) {
            return .compute(422, "SEMANTICALLY_INVALID", failed + "'\(reserved.name)' is a reserved word")
        }
        if let schema = endpoint.settings.schema, let violation = SchemaCheck.violation(about: configuration, schema: schema)
        {
            return .compute(422, "SEMANTICALLY_INVALID", "Unable to start user endpoint process: \(violation)")
        }
        return nil
    }

    private func accept(
        _ requested: [WirePair], _ endpoint: EmulatedEndpoint, _ owner: String, _ group: String, _ body: WireValue,
        _ request: GlobusRequest
    ) -> WireValue {
        let readyAt = process(endpoint, body["user_endpoint_config"], time: request.time)
        let serializers = body["result_serializers"]?.items?.compactMap(\.text)
        var ids: [WirePair] = []
        for member in requested {
            guard let function = functions[member.name] else { continue }
            let taskIDs: [WireValue] = (member.value.items ?? []).map { payload in
                let task = EmulatedTask(
                    id: identifiers.uuid(), group: group, owner: owner, endpoint: endpoint, function: function,
                    arguments: payload.text ?? "", serializers: serializers, readyAt: readyAt)
                tasks[task.id] = task
                groups[group, default: (owner, [])].tasks.append((task.id, request.now))
                endpoint.total += 1
                let taskFault = faults.taskFault(endpoint: endpoint.settings.id, owner: owner)
                task.workerDiesAfter = taskFault.workerDiesAfter
                if taskFault.isLost { task.phase = .lost } else { endpoint.waiting.append(task) }
                return .string(task.id)
            }
            ids.append(WirePair(member.name, .list(taskIDs)))
        }
        startTasks(endpoint)
        let id = endpoint.settings.id
        if readyAt > request.time {
            schedule(readyAt - request.time) { compute in compute.endpoints[id].map { compute.startTasks($0) } }
        }
        return .dictionary(ids)
    }

    /// Returns when the process for a configuration is ready. The first task with that configuration starts it.
    private func process(_ endpoint: EmulatedEndpoint, _ configuration: WireValue?, time: Double) -> Double {
        let text = (configuration ?? [:]).pythonJSON
        if let known = endpoint.processes.first(where: { $0.configuration == text }) { return known.readyAt }
        let readyAt = time + endpoint.settings.startSeconds
        endpoint.processes.append((text, readyAt))
        return readyAt
    }

    static func noEndpoint(_ id: String) -> GlobusResponse {
        .compute(404, "ENDPOINT_NOT_FOUND", "Endpoint \(id) could not be resolved")
    }

    static func noFunction(_ id: String) -> GlobusResponse {
        .compute(404, "FUNCTION_NOT_FOUND", "Function \(id) could not be resolved")
    }

    /// Starts the queued tasks that can run now.
    func startTasks(_ endpoint: EmulatedEndpoint) {
        let time = clock().time
        var stillWaiting: [EmulatedTask] = []
        for task in endpoint.waiting {
            let mayRun = endpoint.isOnline && !isStopping && endpoint.running < endpoint.settings.workers
            if mayRun, task.readyAt <= time { start(task) } else { stillWaiting.append(task) }
        }
        endpoint.waiting = stillWaiting
    }

    private func start(_ task: EmulatedTask) {
        let endpoint = task.endpoint
        let process = PythonTask()
        endpoint.running += 1
        task.phase = .running(process)
        let serializers = task.serializers.map { WireValue.list($0.map { .string($0) }) } ?? .null
        let message: WireValue = [
            "buffer": .string(task.function.code + task.arguments),
            "agent": .list(endpoint.settings.agent.map { WireValue($0) }), "serializers": serializers,
            "limit": WireValue(settings.resultCharacters),
        ]
        task.arguments = ""
        let bytes = Array(message.pythonJSON.utf8)
        let launch = PythonTask.Launch(
            python: endpoint.settings.python, environment: endpoint.settings.environment, output: output, message: bytes)
        let id = task.id
        let dispatch = dispatch
        process.start(launch) { outcome in dispatch { $0.ended(id, outcome) } }
        if let seconds = task.workerDiesAfter { schedule(seconds) { _ in process.kill() } }
    }

    private func ended(_ id: String, _ outcome: PythonOutcome) {
        guard let task = tasks[id], case .running = task.phase else { return }
        let (time, now) = clock()
        task.endpoint.running -= 1
        let result: TaskOutcome
        switch outcome {
        case .ended(let success, let text, let start, let end, let system, let python):
            let agent = task.endpoint.settings.agent.map { "\($0)" }.joined(separator: ".")
            result = TaskOutcome(
                success: success, text: text, completedAt: now,
                details: [
                    "os": .string(system), "dill_version": "0.3.9", "python_version": .string(python),
                    "globus_compute_sdk_version": .string(agent), "endpoint_id": .string(task.endpoint.settings.id),
                    "task_transitions": ["execution-start": WireValue(start), "execution-end": WireValue(end)],
                ])
        case .lost:
            result = TaskOutcome(success: false, text: WireValue.string(Self.workerLost).pythonJSON, completedAt: now)
        case .notStarted(let reason):
            let text = "Failed to start task: \(task.endpoint.settings.python): \(reason)"
            result = TaskOutcome(success: false, text: WireValue.string(text).pythonJSON, completedAt: now)
        }
        // The agent publishes results at fixed intervals.
        let step = settings.pollLatencySeconds
        task.phase = .done(result, visibleAt: step > 0 ? (time / step).rounded(.up) * step : time)
        startTasks(task.endpoint)
    }

    /// The error text that an agent reports when a worker process dies.
    static let workerLost =
        String(repeating: "+", count: 68) + "\nTraceback (most recent call last):\n"
        + "  File \"/emulated/parsl/executors/high_throughput/interchange.py\", line 1, in process_results\n"
        + "    raise WorkerLost(worker_id, hostname)\n"
        + "parsl.executors.high_throughput.errors.WorkerLost: Task failure due to loss of worker 0 on host emulated\n"
        + String(repeating: "-", count: 68) + "\n"

    /// Maximum number of tasks in one `batch_status` request.
    static let maxBatchSize = 10_000

    /// `POST /v2/batch_status`.
    func batchStatus(_ request: GlobusRequest, _ token: IssuedToken, count: inout Int) -> GlobusResponse {
        guard let body = try? WireJSON.parseStrictly(request.body), let items = body["task_ids"]?.items,
            items.count <= Self.maxBatchSize
        else { return .compute(400, "REQUEST_KEY_ERROR", "task_ids: a list of task ids") }
        count = items.count
        var results: [WirePair] = []
        for id in Set(items.compactMap(\.text)).sorted() {
            guard let task = task(id, token, time: request.time) else { continue }
            results.append(WirePair(id, describe(task, time: request.time)))
        }
        return .ok(["response": "batch", "results": .dictionary(results)])
    }

    /// `GET /v2/tasks/{id}`.
    func taskStatus(_ request: GlobusRequest, _ id: String, _ token: IssuedToken) -> GlobusResponse {
        guard let task = task(id, token, time: request.time) else {
            return .compute(404, "TASK_NOT_FOUND", "Task \(id) could not be resolved")
        }
        return .ok(describe(task, time: request.time))
    }

    /// `GET /v2/taskgroup/{id}`.
    func taskGroup(_ id: String, _ token: IssuedToken) -> GlobusResponse {
        guard let group = groups[id] else {
            return .compute(404, "TASK_GROUP_NOT_FOUND", "Task group \(id) could not be resolved")
        }
        guard group.owner == Self.owner(token) else {
            return .compute(403, "TASK_GROUP_ACCESS_FORBIDDEN", "Unauthorized access to task group \(id)")
        }
        return .ok([
            "taskgroup_id": .string(id), "create_websockets_queue": false,
            "tasks": .list(group.tasks.map { ["id": .string($0.id), "created_at": WireValue($0.createdAt)] }),
        ])
    }

    private func task(_ id: String, _ token: IssuedToken, time: Double) -> EmulatedTask? {
        guard let task = tasks[id], task.owner == Self.owner(token) else { return nil }
        if case .done(_, let visibleAt) = task.phase, time > visibleAt + settings.resultSeconds {
            tasks[id] = nil
            return nil
        }
        return task
    }

    /// Describes a task to its owner. A result is returned only once; the task is then deleted.
    private func describe(_ task: EmulatedTask, time: Double) -> WireValue {
        var members: [WirePair] = [WirePair("task_id", .string(task.id))]
        func pending(_ status: String) -> WireValue {
            .dictionary(members + [WirePair("status", .string(status))])
        }
        switch task.phase {
        case .lost: return pending("waiting-for-nodes")
        case .waiting: return pending(task.endpoint.isOnline ? "waiting-for-nodes" : "waiting-for-ep")
        case .running: return pending("running")
        case .done(let outcome, let visibleAt):
            guard time >= visibleAt, task.endpoint.isOnline else { return pending("running") }
            tasks[task.id] = nil
            members += [
                WirePair("status", outcome.success ? "success" : "failed"),
                WirePair(outcome.success ? "result" : "exception", .literal(outcome.text)),
                WirePair("completion_t", .string("\(outcome.completedAt)")),
            ]
            if let details = outcome.details { members.append(WirePair("details", details)) }
            return .dictionary(members)
        }
    }
}

/// Validates the subset of JSON Schema that endpoint configurations need: `properties` with `type`, `enum` and `maxLength`, `required`, and
/// `additionalProperties`.
enum SchemaCheck {
    /// - Returns: a description of the first violation; nil if the value is valid.
    static func violation(about value: WireValue, schema: WireValue) -> String? {
        let members = value.pairs ?? []
        let properties = schema["properties"]?.pairs ?? []
        for name in schema["required"]?.items?.compactMap(\.text) ?? [] where value[name] == nil {
            return "'\(name)' is a required property"
        }
        for member in members {
            guard let property = properties.first(where: { $0.name == member.name })?.value else {
                if schema["additionalProperties"]?.truth == false {
                    return "Additional properties are not allowed ('\(member.name)' was unexpected)"
                }
                continue
            }
            if let type = property["type"]?.text, !hasType(member.value, type) {
                return "\(member.value.pythonJSON) is not of type '\(type)'"
            }
            if let allowed = property["enum"]?.items, !allowed.contains(member.value) {
                return "\(member.value.pythonJSON) is not one of \(WireValue.list(allowed).pythonJSON)"
            }
            if let limit = property["maxLength"]?.exactInteger, let text = member.value.text,
                text.unicodeScalars.count > limit
            {
                return "\(member.value.pythonJSON) is too long"
            }
        }
        return nil
    }

    private static func hasType(_ value: WireValue, _ type: String) -> Bool {
        switch type {
        case "string": value.text != nil
        case "integer": value.exactInteger != nil
        case "number": value.number != nil
        case "boolean": value.truth != nil
        case "array": value.items != nil
        case "object": value.pairs != nil
        case "null": value == .null
        default: true
        }
    }
}
