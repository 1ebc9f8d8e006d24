import Base
import CLinux
public import Globus
import Transport

/// Which function runs at the endpoint, and so which payload it takes and how it answers.
public enum FunctionStyle: String, Sendable, CaseIterable, Codable {
    /// Ours: streams its answer over one connection back to the node (`Globus/Functions/inference.py`).
    case meshnode
    /// FIRST's, unchanged: posts lines to `/resource_server/api/streaming/…`.
    case first
}

/// What a model's tasks need beside the request.
public struct GlobusBackendSettings: Sendable {
    /// UUID of the Globus Compute endpoint.
    public var endpoint: String
    public var style: FunctionStyle
    /// For our function, the `server` object of its order, as JSON: where it finds the inference server.
    public var serverJSON: String
    /// For FIRST's function: the port of the inference server on its own machine.
    public var apiPort: Int
    /// `user_endpoint_config`, `resource_specification` and `user_runtime`, JSON objects; nil: not sent.
    public var endpointConfig: String?
    public var resourceSpecification: String?
    public var userRuntime: String?
    /// From submission to the task's end.
    public var deadlineSeconds: Double
    /// Where functions reach this node's API port: `https://node.example.org:443`.
    public var callbackURL: String
    /// PEM of the roots that our function checks this node's certificate against; nil: its system's.
    public var callbackCA: String?
    /// `http://host:port` of the proxy that our function goes through; nil: none.
    public var callbackProxy: String?
    /// What the function may take for each step: our `timeouts` object.
    public var connectSeconds: Double
    public var firstByteSeconds: Double
    public var stallSeconds: Double
    /// The model's id, and its name at the inference server.
    public var model = ""
    public var upstreamModel = ""
    /// Whether the model makes embeddings and cannot chat.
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
    ///   - log: takes what operators should know; no secrets.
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

    /// Sets the function's UUID, once it is registered or registered anew.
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

    /// Whether a task that starts says so at once.
    var expectsCallback: Bool { settings.style == .meshnode && history.callsBack == true }

    /// Names the process that runs the tasks: a templated endpoint has one for each configuration.
    var userEndpoint: String { "\(settings.endpoint) \(settings.endpointConfig ?? "")" }

    /// Sets what is called, on any thread, when the model's state may have changed.
    func onChange(_ action: @escaping @Sendable () -> Void) { state.withLock { $0.onChange = action } }

    func changeHistory<Value: Sendable>(_ change: (inout TaskHistory) -> Value) -> Value {
        let now = mesh_monotonic_ns()
        func summary(_ history: TaskHistory) -> (Bool, Bool, String?) {
            let seconds = min(EndpointJudgement.freshSeconds, settings.jobIdleSeconds)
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

    /// What messages and log lines name.
    func fields(request: String) -> String { "model=\(settings.model) endpoint=\(settings.endpoint) request=\(request)" }

    /// Seconds that a task now waits before it is submitted, as the endpoint's figures have it.
    var queueSeconds: Double? { service.figures.endpoints[settings.endpoint]?.queueDelaySeconds }

    /// An in-flight task.
    struct Run: Sendable {
        let callback: Callback
        let task: ComputeTask
        let requestID: String
        /// Ends when the task's outcome has been made an answer.
        let settled: Task<Void, Never>
        /// Whether it was sent to get a worker, for no client.
        var isWarmUp = false
    }

    /// Submits a request as a task. Its answer comes through the callback's channel, whichever way it takes.
    ///
    /// - Parameters:
    ///   - body: the client's JSON, with the model's name as the server knows it.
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
            let order = ComputeOrder(
                endpoint: settings.endpoint, function: function, arguments: arguments,
                endpointConfig: settings.endpointConfig, resourceSpecification: settings.resourceSpecification,
                userRuntime: settings.userRuntime,
                // Our function stops when its client has gone. Until it starts, the task shows whether there is a worker.
                deadlineSeconds: settings.style == .first
                    ? min(settings.deadlineSeconds, deadlineSeconds) : settings.deadlineSeconds)
            let task = try submit(order)
            callback.onStart { task.started() }
            callback.onDone { task.ending() }
            let end = TaskEnd(
                style: settings.style, isStream: isStream, isHurried: order.deadlineSeconds < settings.deadlineSeconds,
                log: log)
            // Off the loops: reading a hostile result of many megabytes takes its time.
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

    private func submit(_ order: ComputeOrder) throws(RoutingFailure) -> ComputeTask {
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
