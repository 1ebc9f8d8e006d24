import Base
import Transport

/// Runs registered functions on Globus Compute endpoints, for one client id. `ComputeMachine` makes the decisions; this class performs the I/O.
public final class ComputeService: Sendable {
    public let settings: ComputeSettings
    let calls: ComputeCalls
    private let log: @Sendable (String) -> Void
    private let origin = ContinuousClock.now
    let state: Locked<State>
    let statusCache: Locked<[String: CachedEndpointStatus]> = Locked([:])

    struct State: Sendable {
        var machine: ComputeMachine
        var tasks: [UInt64: ComputeTask] = [:]
        var queries: [UInt64: CheckedContinuation<Bool, Never>] = [:]
        /// Queries that were granted a slot before they started to wait.
        var granted: Set<UInt64> = []
        var timer: Task<Void, Never>?
        var wakesAt = UInt64.max
        var isRunning = false
        var isStopped = false
        var taskCallFailure: CallFailure?
    }

    /// - Parameters:
    ///   - token: Tokens of the client that owns the tasks. Use one service per client id, because the rate limit is per client.
    ///   - log: The operator's log. Messages may name endpoints and functions and quote the service, but never contain a secret.
    public init(
        settings: ComputeSettings = ComputeSettings(), services: GlobusServices = GlobusServices(), token: any TokenSource,
        web: WebClient, log: @escaping @Sendable (String) -> Void
    ) {
        let base = services.compute
        self.settings = settings
        self.log = log
        calls = ComputeCalls(base: base.hasSuffix("/") ? String(base.dropLast()) : base, token: token, web: web)
        state = Locked(State(machine: ComputeMachine(settings: settings, seed: .random(in: 0...UInt64.max))))
    }

    /// Starts submitting and polling. Returns immediately.
    public func run() {
        state.withLock { $0.isRunning = true }
        feed { machine, now in machine.onTick(now: now) }
    }

    /// Stops the service. Unfinished tasks are reported as refused; those already submitted keep running unobserved.
    public func stop() {
        let (tasks, queries) = state.withLock { state in
            state.isStopped = true
            state.timer?.cancel()
            state.timer = nil
            defer {
                state.tasks = [:]
                state.queries = [:]
                state.machine = ComputeMachine(settings: settings, seed: 0)
            }
            return (Array(state.tasks.values), Array(state.queries.values))
        }
        for task in tasks { task.finish(.refused(.stopped)) }
        for query in queries { query.resume(returning: false) }
    }

    /// Queues a task and returns immediately.
    /// - Throws: `.tooLarge`, `.queueFull`, `.badRequest` (an invalid id), `.stopped`.
    public func submit(_ request: ComputeTaskRequest) throws(ComputeFailure) -> ComputeTask {
        guard isIdentifier(request.endpoint), isIdentifier(request.function) else {
            throw ComputeFailure(.badRequest, "The endpoint id or the function id is not a valid UUID.")
        }
        let result: Result<(ComputeTask, [Action]), ComputeFailure> = state.withLock { state in
            guard !state.isStopped else { return .failure(.stopped) }
            do throws(ComputeFailure) {
                let (number, directives) = try state.machine.onTaskRequest(request, now: now)
                let task = ComputeTask(number: number, service: self)
                state.tasks[number] = task
                return .success((task, resolve(&state, directives)))
            } catch { return .failure(error) }
        }
        let (task, actions) = try result.get()
        perform(actions)
        return task
    }

    /// Tracks a batch that an earlier run of the node submitted.
    ///
    /// - Parameter taskID: The id that the service assigned.
    /// - Throws: `.badRequest` if the task is already tracked, `.stopped`.
    public func adopt(taskID: String, endpoint: String, deadlineSeconds: Double) throws(ComputeFailure) -> ComputeTask {
        let result: Result<(ComputeTask, [Action]), ComputeFailure> = state.withLock { state in
            guard !state.isStopped else { return .failure(.stopped) }
            guard
                let (number, directives) = state.machine.onAdopted(
                    taskID, endpoint: endpoint, deadlineSeconds: deadlineSeconds, now: now)
            else { return .failure(ComputeFailure(.badRequest, "The task is already tracked.")) }
            let task = ComputeTask(number: number, service: self)
            state.tasks[number] = task
            return .success((task, resolve(&state, directives)))
        }
        let (task, actions) = try result.get()
        task.markAccepted(id: taskID, waitedSeconds: 0, resubmissions: 0)
        perform(actions)
        return task
    }

    /// Current activity and wait times.
    public var figures: ComputeStatistics { state.withLock { $0.machine.statistics(at: now) } }

    /// Why the latest submit or poll has failed; nil if it has not. It explains a task without a result to the operator.
    public var taskCallFailure: String? { state.withLock { $0.taskCallFailure?.detail } }

    // MARK: - The machine

    /// Monotonic nanoseconds, offset from 0 so that a timestamp of 0 lies far in the past.
    var now: UInt64 {
        let elapsed = (ContinuousClock.now - origin).components
        return 3_600_000_000_000 + UInt64(max(elapsed.seconds, 0)) * 1_000_000_000
            + UInt64(max(elapsed.attoseconds, 0) / 1_000_000_000)
    }

    /// Passes an event to the state machine and executes its directives.
    func feed(_ event: (inout ComputeMachine, UInt64) -> [ComputeDirective]) {
        let actions: [Action] = state.withLock { state in
            guard !state.isStopped else { return [] }
            return resolve(&state, event(&state.machine, now))
        }
        perform(actions)
    }

    /// Limits this node to its part of the client's requests.
    public func setShare(_ share: ReplicaShare) { feed { machine, now in machine.onShare(share, now: now) } }

    /// A directive resolved to the task or waiter that it applies to.
    enum Action: Sendable {
        case submit(UInt64, SubmitBatch)
        case poll(UInt64, [String])
        case grant(CheckedContinuation<Bool, Never>)
        case accepted(ComputeTask, id: String, waitedSeconds: Double, resubmissions: Int)
        case running(ComputeTask)
        case finish(ComputeTask, ComputeOutcome)
        case log(String)
    }

    /// Resolves directives to actions, drops finished tasks and sets the timer. Call it with the lock held.
    func resolve(_ state: inout State, _ directives: [ComputeDirective]) -> [Action] {
        var actions: [Action] = []
        for directive in directives {
            switch directive {
            case .submit(let request, let batch): actions.append(.submit(request, batch))
            case .poll(let request, let ids): actions.append(.poll(request, ids))
            case .grant(let query):
                if let waiting = state.queries.removeValue(forKey: query) {
                    actions.append(.grant(waiting))
                } else {
                    state.granted.insert(query)
                }
            case .accepted(let number, let id, let waited, let resubmissions):
                if let task = state.tasks[number] {
                    actions.append(.accepted(task, id: id, waitedSeconds: waited, resubmissions: resubmissions))
                }
            case .running(let number): if let task = state.tasks[number] { actions.append(.running(task)) }
            case .finish(let number, let outcome):
                if let task = state.tasks.removeValue(forKey: number) { actions.append(.finish(task, outcome)) }
            case .log(let text): actions.append(.log(text))
            }
        }
        if state.isRunning { setTimer(&state) }
        return actions
    }

    private func setTimer(_ state: inout State) {
        guard let next = state.machine.nextTick else {
            state.timer?.cancel()
            state.timer = nil
            state.wakesAt = .max
            return
        }
        guard next != state.wakesAt || state.timer == nil else { return }
        state.timer?.cancel()
        state.wakesAt = next
        let wait = max(Double(next &- min(next, now)) / 1e9, 0.001)
        state.timer = Task { [weak self] in
            do { try await Task.sleep(for: .seconds(min(wait, 3600))) } catch { return }
            self?.wake()
        }
    }

    private func wake() {
        state.withLock { state in
            state.timer = nil
            state.wakesAt = .max
        }
        feed { machine, now in machine.onTick(now: now) }
    }

    func perform(_ actions: [Action]) {
        for action in actions {
            switch action {
            case .submit(let request, let batch): Task { await self.send(request, batch) }
            case .poll(let request, let ids): Task { await self.poll(request, ids) }
            case .grant(let waiting): waiting.resume(returning: true)
            case .accepted(let task, let id, let waited, let resubmissions):
                task.markAccepted(id: id, waitedSeconds: waited, resubmissions: resubmissions)
            case .running(let task): task.markRunning()
            case .finish(let task, let outcome): task.finish(outcome)
            case .log(let text): log(text)
            }
        }
    }
}

extension ComputeFailure {
    static let stopped = ComputeFailure(.stopped, "This node is shutting down.", retryAfterSeconds: 5)
}

/// Whether a text has only the characters of a UUID, and so is safe in a URL path.
func isIdentifier(_ text: String) -> Bool {
    (1...64).contains(text.utf8.count)
        && text.utf8.allSatisfy { byte in
            switch byte {
            case UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "a")...UInt8(ascii: "f"),
                UInt8(ascii: "A")...UInt8(ascii: "F"), UInt8(ascii: "-"):
                true
            default: false
            }
        }
}

extension ComputeService {
    /// Sends a submit and passes the outcome to the state machine.
    func send(_ request: UInt64, _ batch: SubmitBatch) async {
        do throws(CallFailure) {
            let reply = try await calls.send(
                "POST", "/v3/endpoints/\(batch.queue.endpoint)/submit", body: try batch.body(),
                timeoutSeconds: settings.submitTimeoutSeconds, parse: { SubmitReply($0) })
            recordTaskCall(failure: nil)
            feed { machine, now in machine.onSubmitted(request, reply, now: now) }
        } catch {
            recordTaskCall(failure: error)
            feed { machine, now in machine.onFailed(request, error, now: now) }
        }
    }

    /// Sends a poll and passes the outcome to the state machine.
    func poll(_ request: UInt64, _ ids: [String]) async {
        do throws(CallFailure) {
            let body = WireJSON.write(
                .dictionary([WirePair("task_ids", .list(ids.map { .string($0) }))]), style: .python)
            let reports = try await calls.send(
                "POST", "/v2/batch_status", body: body, timeoutSeconds: settings.pollTimeoutSeconds,
                maxResponseBytes: settings.maxPollResponseBytes, parse: { TaskReport.reports($0, settings: settings) })
            recordTaskCall(failure: nil)
            feed { machine, now in machine.onPolled(request, reports, now: now) }
        } catch {
            recordTaskCall(failure: error)
            feed { machine, now in machine.onFailed(request, error, now: now) }
        }
    }

    /// A single failure is not logged: it is retried, or logged as a refusal. The rate limit has its metric.
    private func recordTaskCall(failure: CallFailure?) {
        let previous = state.withLock { exchange(&$0.taskCallFailure, with: failure) }
        guard let failure, previous != nil, failure.kind != .status(429) else { return }
        log("calls to Globus Compute fail repeatedly: \(failure.detail)")
    }
}

extension SubmitBatch {
    /// The body as the SDK writes it.
    func body() throws(CallFailure) -> String {
        var body = SubmitBody(tasks: functions.map { .init(function: $0.function, payloads: $0.arguments) })
        body.taskGroup = taskGroup
        body.endpointConfig = queue.endpointConfig
        body.resourceSpecification = queue.resourceSpecification
        body.userRuntime = queue.userRuntime
        do throws(WireError) { return try body.json() } catch {
            // Our own configuration is not valid JSON: fail as the service would.
            throw CallFailure(kind: .status(400), code: "REQUEST_MALFORMED", message: error.message, call: "its own check")
        }
    }
}

extension ComputeService {
    /// How often a command waits after a 429. It shares the rate limit with the running node, and knows nothing of its budget.
    public static let commandWaits = 4

    /// An endpoint's status, cached for up to a minute. Only one query per endpoint is in flight at a time.
    public func status(of endpoint: String, maximumAgeSeconds: Double = .infinity, waitsWhenThrottled: Int = 0)
        async throws(ComputeFailure) -> EndpointStatus
    {
        let fetch: Task<Result<EndpointStatus, ComputeFailure>, Never> = statusCache.withLock { statusCache in
            let time = now
            if let cached = statusCache[endpoint],
                cached.isInFlight || time < cached.until && time.seconds(since: cached.fetchedAt) < maximumAgeSeconds
            {
                return cached.fetch
            }
            // Bound the cache, so that querying arbitrary endpoints cannot exhaust memory.
            if statusCache.count >= settings.maxPendingQueries { statusCache = statusCache.filter { $0.value.isInFlight } }
            let fetch = Task { await self.fetchStatus(of: endpoint, waitsWhenThrottled: waitsWhenThrottled) }
            statusCache[endpoint] = CachedEndpointStatus(fetch: fetch)
            return fetch
        }
        return try await fetch.value.get()
    }

    /// A cached status, or the in-flight query for it.
    struct CachedEndpointStatus: Sendable {
        let fetch: Task<Result<EndpointStatus, ComputeFailure>, Never>
        var isInFlight = true
        var fetchedAt: UInt64 = 0
        var until: UInt64 = 0
    }

    private func fetchStatus(of endpoint: String, waitsWhenThrottled: Int) async -> Result<EndpointStatus, ComputeFailure> {
        let result: Result<EndpointStatus, ComputeFailure>
        do throws(ComputeFailure) {
            let path = "/v2/endpoints/\(try Self.checked(endpoint))/status"
            let status = try await query("GET", path, waitsWhenThrottled: waitsWhenThrottled) { EndpointStatus($0) }
            result = .success(status)
        } catch { result = .failure(error) }
        let succeeded = if case .success = result { true } else { false }
        statusCache.withLock { statusCache in
            statusCache[endpoint]?.isInFlight = false
            statusCache[endpoint]?.fetchedAt = now
            statusCache[endpoint]?.until = now.adding(
                seconds: succeeded ? settings.statusSeconds : settings.statusFailureSeconds)
        }
        return result
    }

    /// How long an endpoint's status is cached.
    public var statusSeconds: Double { settings.statusSeconds }

    /// The node count of each active user endpoint of a templated endpoint, from its console.
    public func nodesOfUserEndpoints(of endpoint: String) async throws(ComputeFailure) -> [Int] {
        let items = try await query("GET", "/v3/endpoints/\(try Self.checked(endpoint))/console") {
            (try? WireJSON.parse($0))?["user_endpoints"]?.items
        }
        return items.filter { $0["active"]?.truth != false }.map {
            max($0["total_node_count"]?.integer ?? 0, min($0["total_worker_count"]?.integer ?? 0, 1), 0)
        }
    }

    /// Fetches an endpoint's description.
    public func endpoint(_ endpoint: String) async throws(ComputeFailure) -> EndpointDescription {
        try await query("GET", "/v2/endpoints/\(try Self.checked(endpoint))") { EndpointDescription($0) }
    }

    /// The functions that an endpoint allows; it runs any function unless `restricted`.
    public func allowedFunctions(of endpoint: String) async throws(ComputeFailure) -> (restricted: Bool, functions: [String])
    {
        let path = "/v3/endpoints/\(try Self.checked(endpoint))/allowed_functions"
        let response = try await query("GET", path, waitsWhenThrottled: Self.commandWaits) { body in
            (try? WireJSON.parse(body))?.pairs.map(WireValue.dictionary)
        }
        let functions = response["functions"]?.items?.compactMap(\.text) ?? []
        return (response["restricted"]?.truth ?? !functions.isEmpty, functions.map { $0.lowercased() })
    }

    /// Registers a function. Each call creates a new id, which the caller should store.
    public func register(_ function: FunctionRegistration) async throws(ComputeFailure) -> String {
        try await query("POST", "/v3/functions", body: function.json, waitsWhenThrottled: Self.commandWaits) {
            body -> String? in
            guard let id = (try? WireJSON.parse(body))?["function_uuid"]?.text, isIdentifier(id) else { return nil }
            return id.lowercased()
        }
    }

    private static func checked(_ endpoint: String) throws(ComputeFailure) -> String {
        guard isIdentifier(endpoint) else { throw ComputeFailure(.badRequest, "The endpoint id is not a valid UUID.") }
        return endpoint
    }

    /// Waits for a slot in the request budget and sends the query. Retries once with a new token after a 401.
    ///
    /// - Parameter waitsWhenThrottled: how often to wait and retry after a 429.
    private func query<Reply>(
        _ method: String, _ path: String, body: String? = nil, waitsWhenThrottled: Int = 0, parse: ([UInt8]) -> Reply?
    )
        async throws(ComputeFailure) -> Reply
    {
        var (waitsLeft, mayRenewToken) = (waitsWhenThrottled, true)
        while true {
            try await waitForSlot()
            do throws(CallFailure) { return try await calls.send(method, path, body: body, parse: parse) } catch {
                if error.kind == .status(429) {
                    let seconds = error.retryAfterSeconds
                    feed { machine, now in machine.onThrottled(seconds, now: now) }
                    waitsLeft -= 1
                    if waitsLeft >= 0 { continue }
                } else if error.kind == .status(401), mayRenewToken {
                    mayRenewToken = false
                    continue
                }
                throw ComputeFailure(error)
            }
        }
    }

    private func waitForSlot() async throws(ComputeFailure) {
        let admission: Result<(UInt64, [Action]), ComputeFailure> = state.withLock { state in
            guard !state.isStopped else { return .failure(.stopped) }
            do throws(ComputeFailure) {
                let (number, directives) = try state.machine.onQuery(now: now)
                return .success((number, resolve(&state, directives)))
            } catch { return .failure(error) }
        }
        let (number, actions) = try admission.get()
        perform(actions)
        let isGranted = await withCheckedContinuation { continuation in
            let decision: Bool? = state.withLock { state in
                if state.isStopped { return false }
                if state.granted.remove(number) != nil { return true }
                state.queries[number] = continuation
                return nil
            }
            if let decision { continuation.resume(returning: decision) }
        }
        if !isGranted { throw .stopped }
    }
}

extension ComputeFailure {
    /// Builds the failure of a query.
    init(_ failure: CallFailure) {
        switch SubmitVerdict(failure) {
        // Only a submit starts a process at an endpoint.
        case .refusedAll(let refusal) where refusal.code == .endpointStartFailed:
            self = ComputeFailure(.badRequest, "Globus Compute rejected the request.", detail: refusal.detail)
        case .newToken(let refusal), .startRefused(let refusal), .tooLarge(let refusal), .refused(let refusal),
            .refusedAll(let refusal):
            self = refusal
        case .throttled:
            self = SubmitVerdict.unavailable(failure)
            code = .rateLimited
        case .retry, .uncertain, .newGroup: self = SubmitVerdict.unavailable(failure)
        }
    }
}
