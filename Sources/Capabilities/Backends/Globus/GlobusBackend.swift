import Base
import CLinux
import Configuration
import Dialects
import Globus
import LocalModels
import Transport

/// The settings for a model's tasks.
package struct GlobusBackendSettings: Sendable {
    /// UUID of the Globus Compute endpoint.
    package var endpoint: String
    package var style: FunctionStyle
    /// For our function: the `server` object of its request, as JSON, which locates the inference server.
    package var serverJSON = "{}"
    /// For FIRST's function: the port of the inference server on its own machine.
    package var apiPort = 8000
    /// `user_endpoint_config`, `resource_specification` and `user_runtime`, JSON objects; nil: not sent.
    package var endpointConfig: String?
    package var resourceSpecification: String?
    package var userRuntime: String?
    /// Time limit from submission to the task's end, in seconds.
    var deadlineSeconds = 3600.0
    /// Where functions reach this node's API port: `https://node.example.org:443`.
    package var callbackURL: String
    /// PEM roots that our function verifies this node's certificate against; nil uses its system roots.
    package var callbackCA: String?
    /// `http://host:port` of the proxy that our function goes through; nil: none.
    package var callbackProxy: String?
    /// The function's time limit for each step; sent as the `timeouts` object.
    var connectSeconds: Double
    var stallSeconds: Double
    /// The model's id, and its name at the inference server.
    var model = ""
    var upstreamModel = ""
    /// Whether the model produces embeddings and does not support chat.
    var embedsOnly = false
    /// How long a submitted task may take to reach an idle worker.
    var startSeconds = 5.0
    /// How long the endpoint keeps a job without tasks: its `max_idletime`.
    var jobIdleSeconds = 120.0

}

/// A model behind a Globus Compute endpoint: each request is a task there.
package final class GlobusBackend: Sendable {
    package let settings: GlobusBackendSettings
    let service: ComputeService
    let callbacks: CallbackTable
    let log: @Sendable (String) -> Void
    let logEvent: @Sendable (String) -> Void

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
    ///   - logEvent: The same for what is no fault.
    init(
        settings: GlobusBackendSettings, function: String?, service: ComputeService, callbacks: CallbackTable,
        log: @escaping @Sendable (String) -> Void, logEvent: @escaping @Sendable (String) -> Void
    ) {
        self.settings = settings
        self.service = service
        self.callbacks = callbacks
        self.log = log
        self.logEvent = logEvent
        state = Locked(State(function: function))
    }

    package var function: String? { state.withLock { $0.function } }

    /// Sets the function's UUID after it is registered or re-registered.
    func useFunction(_ identifier: String) {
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

    /// Set if the last answer came through Globus, because the function could not reach this node.
    var callbackProblem: (what: String, advice: String)? {
        guard settings.style == .meshnode, history.callsBack == false else { return nil }
        return (
            "its function cannot reach \(settings.callbackURL), so no answer streams and none can be cancelled",
            "let the compute nodes reach that address; meshnode globus check tests it"
        )
    }

    /// Identifies the process that runs the tasks: a templated endpoint has one per configuration.
    var userEndpoint: String { "\(settings.endpoint) \(settings.endpointConfig ?? "")" }

    /// Sets what is called, on any thread, when the model's state may have changed.
    func onChange(_ action: @escaping @Sendable () -> Void) { state.withLock { $0.onChange = action } }

    func changeHistory<Value: Sendable>(_ change: (inout TaskHistory) -> Value) -> Value {
        let now = mesh_monotonic_ns()
        func summary(_ history: TaskHistory) -> (Bool, Bool, String?, Int?) {
            let seconds = min(EndpointAssessment.freshSeconds, settings.jobIdleSeconds)
            let sawWorker = history.sawWorker(withinSeconds: seconds, now: now)
            return (history.isStalled, sawWorker, history.failure(now: now), history.workers)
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
    package var queueSeconds: Double? { service.figures.endpoints[settings.endpoint]?.queueDelaySeconds }

    /// An in-flight task.
    struct Run: Sendable {
        let backend: GlobusBackend
        let callback: Callback
        let task: ComputeTask
        let requestID: String
        /// Finishes when the task's outcome has been turned into a response.
        let settled: Task<Void, Never>
        /// Whether the task was sent only to get a worker started, without a client.
        var isWarmUp = false
    }

    /// Submits a request as a task. Its response arrives through the callback's channel, whether by callback or in the task's result.
    private func submitTask(_ request: TaskOrder) throws(TaskRefusal) -> Run {
        guard let function else {
            throw TaskRefusal(
                .unreachable, status: 503, "the node has not registered its function with Globus Compute yet",
                retryAfterSeconds: 5)
        }
        let fields = fields(request: request.requestID)
        let callback = callbacks.make(at: userEndpoint, fields: fields) { event in
            if case .failed(let failure) = event { self.log("a task failed: \(fields) reason=\(failure.message)") }
            if case .jobIsEnding(let job) = event { self.requestSuccessor(of: job) }
            self.changeHistory { $0.on(event, now: mesh_monotonic_ns()) }
        }
        do throws(TaskRefusal) {
            let arguments = try arguments(of: request, for: callback)
            let taskRequest = ComputeTaskRequest(
                endpoint: settings.endpoint, function: function, arguments: arguments,
                endpointConfig: settings.endpointConfig, resourceSpecification: settings.resourceSpecification,
                userRuntime: settings.userRuntime,
                // Our function stops when its client disconnects. Until it starts, the task shows whether there is a worker.
                deadlineSeconds: settings.style == .first
                    ? min(settings.deadlineSeconds, request.deadlineSeconds) : settings.deadlineSeconds)
            let task = try submit(taskRequest)
            callback.onStart { task.started() }
            callback.onDone { task.ending() }
            let handler = TaskOutcomeHandler(
                style: settings.style, isStream: request.isStream,
                hasShortDeadline: taskRequest.deadlineSeconds < settings.deadlineSeconds,
                log: log)
            // Run off the event loops: decoding a hostile result of many megabytes is slow.
            let settled = Task.detached {
                handler.settle(await task.outcome(), callback)
                self.callbacks.close(callback)
            }
            return Run(backend: self, callback: callback, task: task, requestID: request.requestID, settled: settled)
        } catch {
            callbacks.close(callback)
            throw error
        }
    }

    private func submit(_ request: ComputeTaskRequest) throws(TaskRefusal) -> ComputeTask {
        do throws(ComputeFailure) {
            return try service.submit(request)
        } catch {
            let kind: TaskRefusal.Kind =
                error.status == 413 ? .unsupported : error.status == 503 ? .overloaded : .unreachable
            throw TaskRefusal(kind, status: error.status, error.message, retryAfterSeconds: error.retryAfterSeconds)
        }
    }

    func submitWarmUp() throws(TaskRefusal) -> Run {
        let request = WarmUpRequest(model: settings.upstreamModel, embedsOnly: settings.embedsOnly)
        var run = try submitTask(
            TaskOrder(request, requestID: "start-\(mesh_realtime_ns())", deadlineSeconds: settings.deadlineSeconds))
        run.isWarmUp = true
        return run
    }

    private func arguments(of request: TaskOrder, for callback: Callback) throws(TaskRefusal) -> String {
        switch settings.style {
        case .meshnode:
            return TaskArguments.encode(rawArgumentsJSON: "[" + json(of: request, for: callback) + "]")
        case .first:
            let stream = request.isStream ? firstStream(callback) : nil
            do throws(WireError) {
                let payload = try FIRSTPayload.arguments(
                    body: Array(request.body.utf8), endpoint: String(request.path.description.dropFirst("/v1/".count)),
                    port: settings.apiPort, stream: stream, hasSalt: request.hasSalt)
                return TaskArguments.encode(rawArgumentsJSON: payload)
            } catch { throw TaskRefusal(.unsupported, status: 400, error.message) }
        }
    }

    private func firstStream(_ callback: Callback) -> FIRSTPayload.Stream? {
        guard let address = WebAddress(settings.callbackURL) else { return nil }
        return FIRSTPayload.Stream(
            host: address.host, port: address.port, scheme: address.scheme, task: callback.name, token: callback.secret)
    }
}

extension GlobusBackend {
    /// The JSON request for our function: protocol version 1, described in docs/internals/protocol.md.
    private func json(of request: TaskOrder, for callback: Callback) -> String {
        let (path, isStream) = (request.path, request.isStream)
        let url = settings.callbackURL + Self.responsePath + callback.name
        var text = #"{"version":1,"task":"\#(callback.name)","request":{"path":"\#(path)","stream":\#(isStream),"body":""#
        text += jsonEscaped(request.body)
        text += #"","headers":{"X-Request-Id":"\#(jsonEscaped(request.requestID))""#
        if let trace = request.trace { text += #","traceparent":"\#(trace.text)""# }
        text += #"}},"server":\#(settings.serverJSON),"#
        text += #""callback":{"url":"\#(jsonEscaped(url))","token":"\#(callback.secret)","ca":"#
        text += jsonQuoted(settings.callbackCA) + #","proxy":"# + jsonQuoted(settings.callbackProxy)
        text += #","connectSeconds":\#(settings.connectSeconds)},"timeouts":{"connectSeconds":\#(settings.connectSeconds),"#
        // Only the node knows whether a silent server is alive, so it decides when to give up.
        text += #""firstByteSeconds":\#(settings.deadlineSeconds),"stallSeconds":\#(settings.stallSeconds),"#
        text += #""totalSeconds":\#(settings.deadlineSeconds)},"resultBytes":\#(Self.maxResultBytes)}"#
        return text
    }

    /// Maximum size of a result. The agent discards a result of 10,485,760 characters entirely, and nesting JSON in JSON adds overhead.
    private static let maxResultBytes = 8 << 20

    /// The path to which our function posts its response, followed by the task's name.
    package static let responsePath = "/resource_server/api/meshnode/answer/"
}

extension GlobusBackend: TaskBackend {
    package var outlivesClients: Bool { settings.style == .first }

    package func unavailableReason(of model: String, at site: String, requestID: String, now: UInt64) -> String? {
        let history = history
        if let reason = history.failure(now: now) { return "\(model) failed at site \(site): \(reason)" }
        return history.isStalled ? noWorker(at: site, requestID: requestID) : nil
    }

    fileprivate func noWorker(at site: String, requestID: String) -> String {
        "no worker at site \(site) is accepting Globus tasks (\(fields(request: requestID)))"
    }

    package func submit(_ order: TaskOrder, holding slot: HeldSlot?) throws(TaskRefusal) -> any SubmittedTask {
        let run = try submitTask(order)
        Task.detached {
            if await !self.watchStart(of: run), slot != nil { await run.settled.value }
            withExtendedLifetime(slot) {}
        }
        return run
    }

    package func warmUp(onFailure: @escaping @Sendable (String) -> Void) {
        do throws(TaskRefusal) {
            let run = try submitWarmUp()
            Task.detached {
                _ = await self.watchStart(of: run)
                await run.settled.value
                if let failure = run.callback.failure { onFailure(failure.messageForOwnRequest) }
            }
        } catch { onFailure(error.message) }
    }
}

extension GlobusBackend.Run: SubmittedTask {
    var response: ResponseChannel { callback.response }
    var wordsOfBreak: ServerWords? { callback.wordsOfBreak }
    var isAccepted: Bool { task.taskID != nil }
    var acceptTimeout: UInt64 { UInt64(backend.settings.startSeconds * 1e9) }
    var reportsStart: Bool { backend.expectsCallback }
    var hasStarted: Bool { callback.hasStarted }
    var logFields: String { callback.fields }

    func stallReason(at site: String) -> String? {
        callback.isStalled ? backend.noWorker(at: site, requestID: requestID) : nil
    }

    func didComplete() {
        backend.changeHistory { $0.onWorkerSeen(now: mesh_monotonic_ns()) }
        task.settled()
    }

    func abandon() {
        response.abandon()
        // `watchStart` decides about an accepted task that has not started.
        if !isAccepted || !backend.outlivesClients && hasStarted { task.abandon() }
    }
}
