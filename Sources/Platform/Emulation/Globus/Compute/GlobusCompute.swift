import Base
import Transport

/// The state of the emulated Globus Compute: functions, endpoints and tasks. Confined to one worker.
final class GlobusCompute {
    /// Maximum number of stored tasks.
    static let maxStoredTasks = 100_000
    static let maxStoredFunctions = 10_000

    let settings: GlobusEmulationSettings
    let identifiers: IdentifierGenerator
    let auth: GlobusAuth
    let faults: FaultRules
    var endpoints: [String: EmulatedEndpoint] = [:]
    var functions: [String: EmulatedFunction] = [:]
    var tasks: [String: EmulatedTask] = [:]
    /// The owner and tasks of each task group. Times are seconds since 1970.
    var groups: [String: (owner: String, tasks: [(id: String, createdAt: Double)])] = [:]
    var rates: [String: RateWindow] = [:]
    /// The file descriptor that receives the functions' output.
    let output: Int32
    /// Schedules a closure on this worker after a delay in seconds.
    let schedule: (Double, @escaping @Sendable (GlobusCompute) -> Void) -> Void
    /// Schedules a closure on this worker. Callable from any thread.
    let dispatch: @Sendable (@escaping @Sendable (GlobusCompute) -> Void) -> Void
    /// Returns the seconds since the emulation started and since 1970.
    let clock: () -> (time: Double, now: Double)
    var isStopping = false

    init(
        settings: GlobusEmulationSettings, identifiers: IdentifierGenerator, auth: GlobusAuth, faults: FaultRules,
        output: Int32,
        clock: @escaping () -> (time: Double, now: Double),
        schedule: @escaping (Double, @escaping @Sendable (GlobusCompute) -> Void) -> Void,
        dispatch: @escaping @Sendable (@escaping @Sendable (GlobusCompute) -> Void) -> Void
    ) {
        self.settings = settings
        self.identifiers = identifiers
        self.auth = auth
        self.faults = faults
        self.output = output
        self.clock = clock
        self.schedule = schedule
        self.dispatch = dispatch
        for endpoint in settings.endpoints { endpoints[endpoint.id] = EmulatedEndpoint(endpoint) }
        for function in settings.functions {
            functions[function.id] = EmulatedFunction(
                id: function.id, name: function.name, code: Self.packed("st\n\(function.name):\(function.source)"),
                description: nil, metadata: [:], owner: nil, isPublic: true)
        }
    }

    /// Prefixes a buffer with its length in Unicode scalars.
    static func packed(_ buffer: String) -> String { "\(buffer.unicodeScalars.count)\n\(buffer)" }

    /// The owner id of a token's holder.
    static func owner(_ token: IssuedToken) -> String {
        switch token.holder {
        case .user(let index): "user \(index)"
        case .client(let id): id
        }
    }

    /// Counts a request and returns a 429 response if the client exceeds its rate limit.
    func throttle(_ token: IssuedToken, time: Double) -> GlobusResponse? {
        let wait = rates[token.client, default: RateWindow()].record(
            at: time, allowed: settings.rateRequests, in: settings.rateSeconds)
        guard let wait else { return nil }
        var response = GlobusResponse.compute(
            429, "TOO_MANY_REQUESTS",
            "Rate limit of \(settings.rateRequests) requests in \(settings.rateSeconds) seconds exceeded")
        response.retryAfter = max(1, Int(wait.rounded(.up)))
        return response
    }

    /// Deletes results that were not fetched in time.
    func dropOldResults(time: Double) {
        for task in tasks.values {
            if case .done(_, let visibleAt) = task.phase, time > visibleAt + settings.resultSeconds { tasks[task.id] = nil }
        }
    }

    func setOnline(_ endpoint: EmulatedEndpoint, _ isOnline: Bool) {
        endpoint.isOnline = isOnline
        startTasks(endpoint)
    }

    /// Kills all processes and prevents new ones from starting.
    func end() {
        isStopping = true
        for task in tasks.values {
            if case .running(let process) = task.phase { process.kill() }
        }
    }
}

/// A registered function.
struct EmulatedFunction {
    var id: String
    var name: String
    /// The function's code, in the packed form that workers receive.
    var code: String
    var description: String?
    var metadata: WireValue
    /// The identity that registered it; nil for a preconfigured function, which anyone may use.
    var owner: String?
    var isPublic: Bool
}

/// A task, from submission until its result is fetched. Confined to one worker.
final class EmulatedTask {
    enum Phase {
        case waiting
        /// The task is lost: the agent never reports on it again.
        case lost
        case running(PythonTask)
        /// - Parameter visibleAt: when the agent publishes the result, in seconds since the emulation started.
        case done(TaskOutcome, visibleAt: Double)
    }

    let id: String
    let group: String
    let owner: String
    let endpoint: EmulatedEndpoint
    let function: EmulatedFunction
    /// The serialized arguments; cleared when the task starts.
    var arguments: String
    let serializers: [String]?
    /// When the endpoint's process is ready, in seconds since the emulation started.
    let readyAt: Double
    var phase = Phase.waiting
    /// Seconds after which an injected fault kills the worker; nil for never.
    var workerDiesAfter: Double?

    init(
        id: String, group: String, owner: String, endpoint: EmulatedEndpoint, function: EmulatedFunction, arguments: String,
        serializers: [String]?, readyAt: Double
    ) {
        self.id = id
        self.group = group
        self.owner = owner
        self.endpoint = endpoint
        self.function = function
        self.arguments = arguments
        self.serializers = serializers
        self.readyAt = readyAt
    }
}

/// How a task ended.
struct TaskOutcome {
    var success: Bool
    /// A JSON string literal.
    var text: String
    /// Seconds since 1970.
    var completedAt: Double
    /// The worker's execution details; nil if the agent reports the outcome instead.
    var details: WireValue?
}

/// An endpoint and its task queue. Confined to one worker.
final class EmulatedEndpoint {
    let settings: GlobusEmulationSettings.Endpoint
    var isOnline: Bool
    var waiting: [EmulatedTask] = []
    var running = 0
    /// One process per distinct user configuration: its JSON, and when it is ready, in seconds since the emulation started.
    var processes: [(configuration: String, readyAt: Double)] = []
    /// Total number of tasks received.
    var total = 0

    init(_ settings: GlobusEmulationSettings.Endpoint) {
        self.settings = settings
        isOnline = settings.isOnline
    }
}

/// A sliding window of a client's recent requests. Times are seconds since the emulation started.
struct RateWindow {
    /// The window over which `peakCount` is counted, in seconds.
    static let span = 10.0

    private var received: [Double] = []
    private var admitted: [Double] = []
    /// The peak number of requests in any ten seconds.
    private(set) var peakCount = 0
    private(set) var total = 0
    private(set) var refused = 0

    /// Counts a request.
    ///
    /// - Returns: nil if it is allowed, otherwise the seconds until the next one would be.
    mutating func record(at time: Double, allowed: Int, in seconds: Double) -> Double? {
        total += 1
        received.append(time)
        received.removeFirst(received.firstIndex { $0 > time - Self.span } ?? 0)
        peakCount = max(peakCount, received.count)
        admitted.removeFirst(admitted.firstIndex { $0 > time - seconds } ?? admitted.count)
        if admitted.count < allowed {
            admitted.append(time)
            return nil
        }
        refused += 1
        return admitted[0] + seconds - time
    }
}

extension GlobusCompute {
    /// `GET /v2/version`. With `service=all`, returns the versions of all components.
    func version(_ request: GlobusRequest) -> GlobusResponse {
        guard request.parameter("service") == "all" else { return .ok("1.60.0") }
        return .ok([
            "api": "1.60.0", "min_sdk_version": "2.0.1", "min_ep_version": "2.0.1", "min_endpoint_version": "2.0.1",
            "git_sha": "emulator",
        ])
    }

    /// `GET /v2/endpoints/{id}`.
    func endpoint(_ id: String) -> GlobusResponse {
        guard let endpoint = endpoints[id]?.settings else { return Self.noEndpoint(id) }
        let agent = endpoint.agent.map { "\($0)" }.joined(separator: ".")
        return .ok([
            "uuid": .string(id), "name": .string(endpoint.name), "display_name": .string(endpoint.name),
            "multi_user": .bool(endpoint.isMultiUser), "public": false, "endpoint_version": .string(agent),
            "user_config_schema": endpoint.schema ?? .null, "endpoint_config": .null, "user_config_template": .null,
            "subscription_uuid": .null,
        ])
    }

    /// `GET /v2/endpoints/{id}/status`. A core (multi-user) endpoint reports only its heartbeat period.
    func endpointStatus(_ id: String) -> GlobusResponse {
        guard let endpoint = endpoints[id] else { return Self.noEndpoint(id) }
        var details: WireValue = ["heartbeat_period": WireValue(30.0)]
        if !endpoint.settings.isMultiUser, endpoint.isOnline {
            var members: [WirePair] = []
            if let managers = endpoint.settings.managers {
                members += [
                    WirePair("managers", WireValue(managers)),
                    WirePair("active_managers", WireValue(managers)),
                ]
            }
            let workers = endpoint.settings.workers
            let counts = [
                ("total_workers", workers), ("idle_workers", workers - endpoint.running),
                ("pending_tasks", endpoint.waiting.count), ("outstanding_tasks", endpoint.waiting.count + endpoint.running),
                ("total_tasks", endpoint.total), ("max_workers_per_node", workers),
            ]
            members += counts.map { WirePair($0.0, WireValue($0.1)) }
            members.append(WirePair("engine_type", "GlobusComputeEngine"))
            details = .dictionary(members + (details.pairs ?? []))
        }
        return .ok(["status": endpoint.isOnline ? "online" : "offline", "details": details])
    }

    /// `GET /v3/endpoints/{id}/allowed_functions`.
    func allowedFunctions(_ id: String) -> GlobusResponse {
        guard let endpoint = endpoints[id]?.settings else { return Self.noEndpoint(id) }
        return .ok([
            "endpoint_id": .string(id), "restricted": .bool(endpoint.allowedFunctions != nil),
            "functions": .list((endpoint.allowedFunctions ?? []).map { .string($0) }),
        ])
    }

    /// `POST /v3/functions`.
    func register(_ request: GlobusRequest, _ token: IssuedToken) -> GlobusResponse {
        let failed = "Request payload failed validation: "
        guard let body = try? WireJSON.parseStrictly(request.body) else {
            return .compute(400, "REQUEST_MALFORMED", "not JSON")
        }
        guard let name = body["function_name"]?.text, !name.isEmpty, let code = body["function_code"]?.text else {
            return .compute(422, "SEMANTICALLY_INVALID", failed + "function_name and function_code are needed")
        }
        guard let metadata = body["meta"], metadata["python_version"]?.text != nil, metadata["sdk_version"]?.text != nil
        else { return .compute(422, "SEMANTICALLY_INVALID", failed + "meta: python_version and sdk_version are needed") }
        guard let isSerialized = body["serialized"]?.truth else {
            return .compute(422, "SEMANTICALLY_INVALID", failed + "serialized: true or false")
        }
        guard functions.count < Self.maxStoredFunctions else {
            return .compute(503, "SERVICE_UNAVAILABLE", "too many functions")
        }
        let id = identifiers.uuid()
        functions[id] = EmulatedFunction(
            id: id, name: name, code: isSerialized ? code : Self.packed("st\n\(name):\(code)"),
            description: body["description"]?.text, metadata: metadata, owner: Self.owner(token),
            isPublic: body["public"]?.truth ?? false)
        return .ok(["function_uuid": .string(id)])
    }

    /// `GET /v2/functions/{id}`.
    func function(_ id: String, _ token: IssuedToken) -> GlobusResponse {
        guard let function = functions[id] else { return Self.noFunction(id) }
        guard function.isPublic || function.owner == Self.owner(token) else {
            return .compute(403, "FUNCTION_ACCESS_FORBIDDEN", "Unauthorized access to function \(id)")
        }
        return .ok([
            "function_uuid": .string(id), "function_name": .string(function.name), "function_code": .string(function.code),
            "description": .optional(function.description), "metadata": function.metadata,
        ])
    }

    /// `DELETE /v2/functions/{id}`.
    func deleteFunction(_ id: String, _ token: IssuedToken) -> GlobusResponse {
        guard let function = functions[id] else { return Self.noFunction(id) }
        guard function.owner == Self.owner(token) else {
            return .compute(403, "FUNCTION_ACCESS_FORBIDDEN", "Unauthorized access to function \(id)")
        }
        functions[id] = nil
        return .ok(["result": 302])
    }
}
