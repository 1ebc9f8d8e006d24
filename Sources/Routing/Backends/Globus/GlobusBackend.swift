import Base
import CLinux
import Globus
import Transport

/// Which function runs at the endpoint, which determines its payload and how it responds.
public enum FunctionStyle: String, Sendable, CaseIterable, Codable {
    /// Our function: streams its response over one connection back to the node (`Globus/Functions/inference.py`).
    case meshnode
    /// FIRST's, unchanged: posts lines to `/resource_server/api/streaming/…`.
    case first
}

/// The settings for a model's tasks.
public struct GlobusBackendSettings: Sendable {
    /// UUID of the Globus Compute endpoint.
    public var endpoint: String
    public var style: FunctionStyle
    /// For our function: the `server` object of its request, as JSON, which locates the inference server.
    public var serverJSON: String
    /// For FIRST's function: the port of the inference server on its own machine.
    public var apiPort: Int
    /// `user_endpoint_config`, `resource_specification` and `user_runtime`, JSON objects; nil: not sent.
    public var endpointConfig: String?
    public var resourceSpecification: String?
    public var userRuntime: String?
    /// Time limit from submission to the task's end, in seconds.
    public var deadlineSeconds: Double
    /// Where functions reach this node's API port: `https://node.example.org:443`.
    public var callbackURL: String
    /// PEM roots that our function verifies this node's certificate against; nil uses its system roots.
    public var callbackCA: String?
    /// `http://host:port` of the proxy that our function goes through; nil: none.
    public var callbackProxy: String?
    /// The function's time limit for each step; sent as the `timeouts` object.
    public var connectSeconds: Double
    public var firstByteSeconds: Double
    public var stallSeconds: Double
    /// The model's id, and its name at the inference server.
    public var model = ""
    public var upstreamModel = ""
    /// Whether the model produces embeddings and does not support chat.
    public var embedsOnly = false
    /// How long a submitted task may take to reach an idle worker.
    public var startSeconds = 5.0
    /// How long the endpoint keeps a job without tasks: its `max_idletime`.
    public var jobIdleSeconds = 120.0

    public init(
        endpoint: String, style: FunctionStyle = .meshnode, serverJSON: String = "{}", apiPort: Int = 8000,
        endpointConfig: String? = nil, resourceSpecification: String? = nil, userRuntime: String? = nil,
        deadlineSeconds: Double = 3600, callbackURL: String, callbackCA: String? = nil, callbackProxy: String? = nil,
        connectSeconds: Double = 10, firstByteSeconds: Double = 300, stallSeconds: Double = 300
    ) {
        self.endpoint = endpoint
        self.style = style
        self.serverJSON = serverJSON
        self.apiPort = apiPort
        self.endpointConfig = endpointConfig
        self.resourceSpecification = resourceSpecification
        self.userRuntime = userRuntime
        self.deadlineSeconds = deadlineSeconds
        self.callbackURL = callbackURL
        self.callbackCA = callbackCA
        self.callbackProxy = callbackProxy
        self.connectSeconds = connectSeconds
        self.firstByteSeconds = firstByteSeconds
        self.stallSeconds = stallSeconds
    }
}

/// A model behind a Globus Compute endpoint: each request is a task there.
public final class GlobusBackend: Sendable {
    public let settings: GlobusBackendSettings
    public let service: ComputeService
    public let callbacks: CallbackTable
    let log: @Sendable (String) -> Void

    private struct State {
        var function: String?
        var history = TaskHistory()
        var lacksJob = false
        var onChange: (@Sendable () -> Void)?
    }
    private let state: Locked<State>

    /// - Parameters:
    ///   - function: UUID of the registered function; nil until `useFunction`.
    ///   - log: Receives messages for operators; never secrets.
    public init(
        settings: GlobusBackendSettings, function: String?, service: ComputeService, callbacks: CallbackTable,
        log: @escaping @Sendable (String) -> Void
    ) {
        self.settings = settings
        self.service = service
        self.callbacks = callbacks
        self.log = log
        state = Locked(State(function: function))
    }

    public var function: String? { state.withLock { $0.function } }

    /// Sets the function's UUID after it is registered or re-registered.
    public func useFunction(_ identifier: String) {
        guard identifier != function else { return }
        state.withLock { $0.function = identifier }
        changeHistory { $0.forgetFailures() }
    }

    var history: TaskHistory { state.withLock { $0.history } }

    /// Whether the scheduler or the endpoint last reported that no job runs.
    var lacksJob: Bool {
        get { state.withLock { $0.lacksJob } }
        set { state.withLock { $0.lacksJob = newValue } }
    }

    /// Whether a task calls back as soon as it starts.
    var expectsCallback: Bool { settings.style == .meshnode && history.callsBack == true }

    /// Identifies the process that runs the tasks: a templated endpoint has one per configuration.
    var userEndpoint: String { "\(settings.endpoint) \(settings.endpointConfig ?? "")" }

    /// Sets what is called, on any thread, when the model's state may have changed.
    func onChange(_ action: @escaping @Sendable () -> Void) { state.withLock { $0.onChange = action } }

    func changeHistory<Value: Sendable>(_ change: (inout TaskHistory) -> Value) -> Value {
        let now = mesh_monotonic_ns()
        func summary(_ history: TaskHistory) -> (Bool, Bool, String?) {
            let seconds = min(EndpointAssessment.freshSeconds, settings.jobIdleSeconds)
            return (history.isStalled, history.sawWorker(withinSeconds: seconds, now: now), history.failure(now: now))
        }
        let (value, onChange) = state.withLock { state in
            let before = summary(state.history)
            let value = change(&state.history)
            return (value, summary(state.history) == before ? nil : state.onChange)
        }
        onChange?()
        return value
    }

    /// The key=value fields for messages and log lines.
    func fields(request: String) -> String { "model=\(settings.model) endpoint=\(settings.endpoint) request=\(request)" }

    /// The current wait before a task is submitted, in seconds, from the endpoint's statistics.
    var queueSeconds: Double? { service.figures.endpoints[settings.endpoint]?.queueDelaySeconds }

    /// An in-flight task.
    struct Run: Sendable {
        let callback: Callback
        let task: ComputeTask
        let requestID: String
        /// Finishes when the task's outcome has been turned into a response.
        let settled: Task<Void, Never>
        /// Whether the task was sent only to get a worker started, without a client.
        var isWarmUp = false
    }

    /// Submits a request as a task. Its response arrives through the callback's channel, whether by callback or in the task's result.
    ///
    /// - Parameter body: The client's JSON, with the server's name for the model.
    func begin(
        path: StaticString, body: String, isStream: Bool, requestID: String, trace: TraceContext?, deadlineSeconds: Double
    ) throws(RoutingFailure) -> Run {
        guard let function else {
            throw RoutingFailure(
                .unreachable, status: 503, "the node has not registered its function with Globus Compute yet",
                retryAfterSeconds: 5)
        }
        let fields = fields(request: requestID)
        let callback = callbacks.make(at: userEndpoint, fields: fields) { event in
            if case .failed(let failure) = event { self.log("a task failed: \(fields) reason=\(failure.message)") }
            self.changeHistory { $0.on(event, now: mesh_monotonic_ns()) }
        }
        do throws(RoutingFailure) {
            let arguments = try arguments(
                for: callback, path: path, body: body, isStream: isStream, requestID: requestID, trace: trace)
            let order = ComputeTaskRequest(
                endpoint: settings.endpoint, function: function, arguments: arguments,
                endpointConfig: settings.endpointConfig, resourceSpecification: settings.resourceSpecification,
                userRuntime: settings.userRuntime,
                // Our function stops when its client disconnects. Until it starts, the task shows whether there is a worker.
                deadlineSeconds: settings.style == .first
                    ? min(settings.deadlineSeconds, deadlineSeconds) : settings.deadlineSeconds)
            let task = try submit(order)
            callback.onStart { task.started() }
            callback.onDone { task.ending() }
            let end = TaskOutcomeHandler(
                style: settings.style, isStream: isStream,
                hasShortDeadline: order.deadlineSeconds < settings.deadlineSeconds,
                log: log)
            // Run off the event loops: decoding a hostile result of many megabytes is slow.
            let settled = Task.detached {
                end.settle(await task.outcome(), callback)
                self.callbacks.close(callback)
            }
            return Run(callback: callback, task: task, requestID: requestID, settled: settled)
        } catch {
            callbacks.close(callback)
            throw error
        }
    }

    private func submit(_ order: ComputeTaskRequest) throws(RoutingFailure) -> ComputeTask {
        do throws(ComputeFailure) {
            return try service.submit(order)
        } catch {
            let kind: RoutingFailure.Kind =
                error.status == 413 ? .unsupported : error.status == 503 ? .overloaded : .unreachable
            throw RoutingFailure(
                kind, status: error.status, error.message, retryAfterSeconds: error.retryAfterSeconds)
        }
    }

    /// Submits a request for one token, which makes the endpoint start a job where it has none.
    func submitWarmUp() throws(RoutingFailure) -> Run {
        let request = WarmUpRequest(model: settings.upstreamModel, embedsOnly: settings.embedsOnly)
        var run = try begin(
            path: request.path, body: request.body, isStream: false, requestID: "start-\(mesh_realtime_ns())", trace: nil,
            deadlineSeconds: settings.deadlineSeconds)
        run.isWarmUp = true
        return run
    }

    private func arguments(
        for callback: Callback, path: StaticString, body: String, isStream: Bool, requestID: String, trace: TraceContext?
    ) throws(RoutingFailure) -> String {
        switch settings.style {
        case .meshnode:
            return TaskArguments.encode(
                rawArgumentsJSON: "[" + order(callback, path: path, body: body, isStream: isStream, requestID, trace) + "]")
        case .first:
            let stream = isStream ? firstStream(callback) : nil
            do throws(WireError) {
                let payload = try FIRSTPayload.arguments(
                    body: Array(body.utf8), endpoint: String(path.description.dropFirst("/v1/".count)),
                    port: settings.apiPort, stream: stream)
                return TaskArguments.encode(rawArgumentsJSON: payload)
            } catch { throw RoutingFailure(.unsupported, status: 400, error.message) }
        }
    }

    private func firstStream(_ callback: Callback) -> FIRSTPayload.Stream? {
        guard let address = CallbackAddress(settings.callbackURL) else { return nil }
        return FIRSTPayload.Stream(
            host: address.host, port: address.port, scheme: address.scheme, task: callback.name, token: callback.secret)
    }
}

extension GlobusBackend {
    /// The JSON request for our function: protocol version 1, described in docs/internals/protocol.md.
    func order(
        _ callback: Callback, path: StaticString, body: String, isStream: Bool, _ requestID: String, _ trace: TraceContext?
    ) -> String {
        var text = #"{"version":1,"task":"\#(callback.name)","request":{"path":"\#(path)","stream":\#(isStream),"body":""#
        text += jsonEscaped(body)
        text += #"","headers":{"X-Request-Id":"\#(jsonEscaped(requestID))""#
        if let trace { text += #","traceparent":"\#(trace.text)""# }
        text += #"}},"server":\#(settings.serverJSON),"#
        text += #""callback":{"url":"\#(jsonEscaped(callbackPath(callback)))","token":"\#(callback.secret)","ca":"#
        text += jsonQuoted(settings.callbackCA) + #","proxy":"# + jsonQuoted(settings.callbackProxy)
        text += #","connectSeconds":\#(settings.connectSeconds)},"timeouts":{"connectSeconds":\#(settings.connectSeconds),"#
        text += #""firstByteSeconds":\#(settings.firstByteSeconds),"stallSeconds":\#(settings.stallSeconds),"#
        text += #""totalSeconds":\#(settings.deadlineSeconds)},"resultBytes":\#(Self.resultBytes)}"#
        return text
    }

    /// Maximum size of a result. The agent discards a result of 10,485,760 characters entirely, and nesting JSON in JSON adds overhead.
    private static let resultBytes = 8 << 20

    private func callbackPath(_ callback: Callback) -> String {
        settings.callbackURL + Self.answerPath + callback.name
    }

    /// The path to which our function posts its response, followed by the task's name.
    public static let answerPath = "/resource_server/api/meshnode/answer/"
}

/// Scheme, host and port of the address that functions call back.
struct CallbackAddress {
    let scheme: String
    let host: String
    let port: Int

    init?(_ url: String) {
        let parts = url.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count >= 3, parts[0] == "https:" || parts[0] == "http:", !parts[2].isEmpty else { return nil }
        scheme = parts[0] == "https:" ? "https" : "http"
        let authority = String(parts[2])
        if let target = HostPort(authority) {
            host = target.host
            port = Int(target.port)
        } else {
            host = authority
            port = scheme == "https" ? 443 : 80
        }
    }
}

// Globus Compute accepts tasks for an endpoint that is dead or has no job, and reports them as pending until they end. So the node itself detects
// that a task has not started, releases its client, and detects when a worker is back.

extension GlobusBackend {
    private static let checkInterval = Duration.milliseconds(250)
    private static let longestProbeSeconds = 300.0

    /// Watches a task until it starts, ends or stalls. A stalled task's client is released.
    ///
    /// - Returns: whether it stalled.
    func watchStart(of run: Run) async -> Bool {
        var quietSince = mesh_monotonic_ns()
        var submission: String?
        var hasProbed = false
        while !run.callback.hasStarted, !run.task.hasEnded {
            let now = mesh_monotonic_ns()
            let isAbandoned = run.callback.answer.isAbandoned
            if submission == nil || submission != run.task.taskID { quietSince = now }
            submission = run.task.taskID
            if Double(now - quietSince) >= settings.startSeconds * 1e9 {
                var lacksWorker = await isStalled(run)
                if !lacksWorker, !hasProbed, settings.style == .meshnode, history.callsBack == nil {
                    hasProbed = true
                    lacksWorker = await probeFindsNoWorker(beside: run)
                }
                if lacksWorker, !run.callback.hasStarted, !run.task.hasEnded {
                    stall(run)
                    return true
                }
                if isAbandoned, !run.isWarmUp { break }
                if expectsCallback { quietSince = now }
            }
            try? await Task.sleep(for: Self.checkInterval)
        }
        if run.callback.answer.isAbandoned, settings.style == .meshnode { run.task.giveUp() }
        return false
    }

    /// Whether a task that has not started in time has no worker to wait for.
    private func isStalled(_ run: Run) async -> Bool {
        let (history, now) = (history, mesh_monotonic_ns())
        if history.sawWorker(withinSeconds: settings.startSeconds, now: now) { return false }
        if history.isStalled || run.isWarmUp { return true }
        // It may be queued behind other tasks.
        if expectsCallback, !callbacks.hasWorked(at: userEndpoint, withinSeconds: settings.startSeconds) { return true }
        guard let status = await recentStatus() else { return false }
        // The last heartbeat may predate the job.
        let mayBeNew = history.sawWorker(withinSeconds: EndpointAssessment.freshSeconds, now: now)
        return !status.isOnline || !mayBeNew && (status.managers == 0 || lacksJob)
    }

    /// Probes for a worker with a one-token request. Until a first task has started, a silent task may be running at an endpoint that cannot call
    /// back. A worker answers the probe as soon as its function has given up on the callback.
    private func probeFindsNoWorker(beside run: Run) async -> Bool {
        guard let probe = try? submitWarmUp() else { return false }
        defer { if !probe.callback.hasStarted { probe.task.giveUp() } }
        let deadline = mesh_monotonic_ns() + UInt64((settings.startSeconds + settings.connectSeconds) * 1e9)
        while history.callsBack == nil, !run.task.hasEnded, !probe.task.hasEnded {
            if mesh_monotonic_ns() >= deadline { return true }
            try? await Task.sleep(for: Self.checkInterval)
        }
        return false
    }

    private func recentStatus() async -> EndpointStatus? {
        try? await service.status(of: settings.endpoint, maximumAgeSeconds: settings.startSeconds)
    }

    private func stall(_ run: Run) {
        let isFirst = changeHistory { $0.onStall() }
        run.callback.didStall()
        guard isFirst else { return run.task.giveUp() }
        log("no worker has picked up a task: \(fields(request: run.requestID))")
        Task.detached { await self.awaitWorker(keeping: run) }
    }

    /// Keeps the first stalled task, so that its job stays requested, until a worker is seen or the task ends. An endpoint that dies loses its
    /// tasks and only a submission restarts it, so small probe tasks follow with exponential backoff.
    private func awaitWorker(keeping first: Run) async {
        var runs = [first]
        var pauseSeconds = settings.startSeconds
        var probedAt = mesh_monotonic_ns()
        _ = await recentStatus()
        while history.isStalled, !runs.contains(where: \.task.hasEnded) {
            let now = mesh_monotonic_ns()
            if (try? await service.status(of: settings.endpoint, maximumAgeSeconds: 15))?.isOnline != true {
                pauseSeconds = settings.startSeconds
            } else if Double(now - probedAt) >= pauseSeconds * 1e9, let probe = try? submitWarmUp() {
                runs.append(probe)
                probedAt = now
                pauseSeconds = min(pauseSeconds * 2, Self.longestProbeSeconds)
            }
            try? await Task.sleep(for: Self.checkInterval)
        }
        for run in runs where !run.callback.hasStarted { run.task.giveUp() }
        // Record their failures first, so that the model is not offered in between.
        for run in runs where run.task.hasEnded { await run.settled.value }
        changeHistory { $0.onStalledTaskEnded() }
    }
}
