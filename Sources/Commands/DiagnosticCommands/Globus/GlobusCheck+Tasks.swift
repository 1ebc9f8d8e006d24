import APITypes
import Backends
import BackendsSettings
import Base
import Configuration
import Globus
import OperatingSystem
import Schedulers

/// Checks that run tasks on the endpoints.
extension GlobusCheck {
    /// Runs our function in probe mode, which reports that it runs and whether it can reach this node.
    func probe(_ model: Model) async throws(CheckFailure) -> String {
        let callback = model.backend.settings.callbackURL
        let target = callbackJSON(model.backend.settings, name: "probe", token: "none")
        let (value, queueTime) = try await result(
            of: #"{"version":1,"probe":true,"callback":\#(target)}"#, function: try function(of: model), model)
        guard value["status"]?.text == "ready" else { throw unexpectedResult(value) }
        let python = value["python"]?.text ?? "?"
        let reachability: String
        switch value["callback"]?.text {
        case "reachable": reachability = "\(callback) accepts connections from there"
        case nil: reachability = "the connection back to the node was not tested"
        case let reason?:
            reachability = "the node is NOT reached from there, so responses are not streamed: \(reason) (\(callback))"
        }
        return "Python \(python) on \(value["host"]?.text ?? "?"), submitted after \(queueTime); \(reachability); "
            + (try await styles(model))
    }

    /// Says whether the site could use the style `job` too, which needs a way from compute nodes to the mesh port.
    private func styles(_ model: Model) async throws(CheckFailure) -> String {
        guard let mesh = site.configuration.fixedMeshAddress else {
            return "the style job was not tested: the mesh port is not fixed"
        }
        var settings = model.backend.settings
        settings.callbackURL = "http://\(mesh)"
        let target = callbackJSON(settings, name: "probe", token: "none")
        let (value, _) = try await result(
            of: #"{"version":1,"probe":true,"callback":\#(target)}"#, function: try function(of: model), model)
        return value["callback"]?.text == "reachable"
            ? "it reaches the mesh port \(mesh), so this site can use both styles"
            : "it does not reach the mesh port \(mesh), so this site cannot use the style job"
    }

    private func callbackJSON(_ settings: GlobusBackendSettings, name: String, token: String) -> String {
        guard WebAddress(settings.callbackURL).map({ $0.port > 0 }) == true else { return "null" }
        func text(_ value: String?) -> String { value.map(Quoting.json) ?? "null" }
        return #"{"url":\#(text(settings.callbackURL + GlobusBackend.responsePath + name)),"token":"\#(token)","#
            + #""ca":\#(text(settings.callbackCA)),"proxy":\#(text(settings.callbackProxy)),"connectSeconds":5}"#
    }

    /// Generates one token with a model. Our function delivers it to the running node like any response.
    func infer(_ model: Model) async throws(CheckFailure) -> String {
        let (path, body) = inferenceRequest(model)
        let (value, queueTime): (WireValue, String)
        switch model.globus.style {
        case .meshnode:
            let check = CallbackCheck(directory: site.configuration.stateDirectory)
            defer { check.remove() }
            let isNodeListening = try await check.announce()
            let callback = callbackJSON(model.backend.settings, name: check.name, token: check.secret)
            let payload =
                #"{"version":1,"task":"check","request":{"path":"/v1/\#(path)","body":\#(Quoting.json(body)),"stream":false,"#
                + #""headers":{}},"server":\#(model.backend.settings.serverJSON),"callback":\#(callback),"timeouts":{"connectSeconds":10,"#
                + #""firstByteSeconds":\#(taskSeconds),"stallSeconds":\#(taskSeconds),"totalSeconds":\#(taskSeconds)},"#
                + #""resultBytes":1048576}"#
            (value, queueTime) = try await result(of: payload, function: try function(of: model), model)
            if ["streamed", "aborted"].contains(value["status"]?.text) {
                return try await evaluate(check, value, model, isNodeListening: isNodeListening)
                    + ", submitted after \(queueTime)"
            }
        case .first:
            let arguments: String
            do throws(WireError) {
                arguments = try FIRSTPayload.arguments(
                    body: Array(body.utf8), endpoint: path, port: model.backend.settings.apiPort)
            } catch { throw CheckFailure(error.message) }
            (value, queueTime) = try await result(
                arguments: arguments, function: try function(of: model), model.backend.settings)
            return "FIRST's function returned \(try firstResponseBytes(value)) bytes, submitted after \(queueTime)"
        }
        guard value["status"]?.text == "returned" else { throw unexpectedResult(value) }
        let (status, text) = (value["http"]?.integer ?? 0, value["body"]?.text ?? "")
        guard (200..<300).contains(status) else {
            throw CheckFailure(
                "the inference server answers \(status)\(ErrorBody.message(Array(text.utf8)).map { ": \($0)" } ?? "")",
                advice:
                    "is \(Quoting.excerpt(model.name)) the model's name there? see upstreamModel and server of the backend")
        }
        return
            "the inference server answers \(status), \(text.utf8.count) bytes, submitted after \(queueTime); NOT streamed: "
            + (value["why"]?.text ?? "the node has no fixed port")
    }

    /// Evaluates a response that the function sent to the callback URL.
    private func evaluate(_ check: CallbackCheck, _ value: WireValue, _ model: Model, isNodeListening: Bool)
        async throws(CheckFailure) -> String
    {
        let url = model.backend.settings.callbackURL
        guard isNodeListening, let arrival = await check.arrival() else {
            throw CheckFailure(
                "the response went to \(url) and did not reach this node" + (value["why"]?.text.map { ": \($0)" } ?? ""),
                advice: isNodeListening
                    ? "set globusCompute.callbackURL to this node's own API port, as compute nodes reach it"
                    : "no node runs with this state directory: start it, and run this as its user on its machine")
        }
        guard arrival.isEmpty else {
            throw CheckFailure(arrival, advice: "see server.keyEnvironment of the model's backend")
        }
        guard let status = value["http"]?.integer else {
            throw CheckFailure("the response was truncated: \(value["why"]?.text ?? "")")
        }
        guard (200..<300).contains(status) else {
            throw CheckFailure(
                "the inference server answers \(status)",
                advice:
                    "is \(Quoting.excerpt(model.name)) the model's name there? see upstreamModel and server of the backend")
        }
        return "the inference server answers \(status), and the response was streamed to this node"
    }

    /// Runs the status function as the node does.
    func status(_ request: StatusRequest, _ model: Model) async throws(CheckFailure) -> String {
        var settings = model.backend.settings
        if request.endpoint != settings.endpoint { (settings.endpoint, settings.endpointConfig) = (request.endpoint, nil) }
        settings.resourceSpecification = nil
        let (value, _) = try await result(
            arguments: "[\(request.requestJSON)]", function: try requireRegistered(request.function()), settings)
        let errors = (value["errors"]?.items ?? []).compactMap(\.text).joined(separator: "; ")
        // The previous step has started the model.
        guard let found = value["models"]?.items?.first(where: { [model.name, model.model.id].contains($0["id"]?.text) })
        else {
            throw CheckFailure(
                "no job of this model was found\(errors.isEmpty ? "" : ": \(errors)")",
                advice:
                    "set engine.label in the endpoint's template to \(EndpointTemplates.label(of: model.model.id)), or set status.order"
            )
        }
        let job = found["job"]?.text.map { ", job \($0)" } ?? ""
        let walltime = found["walltimeRemainingSeconds"]?.integer.map { ", \($0 / 60) minutes of walltime left" } ?? ""
        return "\(found["state"]?.text ?? "unknown")\(job)\(walltime)"
    }

    /// Runs our batch function with an empty request. Its error shows that it runs.
    func runBatchFunction(
        _ function: String?, at endpoint: String, _ batch: GlobusComputeBackend.Batch, _ model: Model
    ) async throws(CheckFailure) -> String {
        var settings = model.backend.settings
        settings.resourceSpecification = nil
        if batch.endpoint != nil {
            (settings.endpoint, settings.endpointConfig, settings.userRuntime) = (endpoint, batch.endpointConfig, nil)
        }
        _ = try await result(arguments: "[{}]", function: try requireRegistered(function), settings, mayRaise: true)
        return "the batch function runs"
    }

    private func inferenceRequest(_ model: Model) -> (path: String, body: String) {
        let name = Quoting.json(model.name)
        let capabilities = model.model.description.capabilities ?? [.chat]
        if capabilities.contains(.chat) {
            return ("chat/completions", #"{"model":\#(name),"max_tokens":1,"messages":[{"role":"user","content":"Hello"}]}"#)
        }
        if capabilities.contains(.completions) {
            return ("completions", #"{"model":\#(name),"max_tokens":1,"prompt":"Hello"}"#)
        }
        return ("embeddings", #"{"model":\#(name),"input":"Hello"}"#)
    }

    private func firstResponseBytes(_ value: WireValue) throws(CheckFailure) -> Int {
        let response: FIRSTResult
        do throws(WireError) {
            response = try FIRSTResult(value)
        } catch { throw CheckFailure(error.message) }
        guard case .whole(let text) = response else {
            throw CheckFailure("it streamed a response that should not be streamed")
        }
        return text.utf8.count
    }

    private func function(of model: Model) throws(CheckFailure) -> String {
        try requireRegistered(model.backend.function)
    }

    func requireRegistered(_ function: String?) throws(CheckFailure) -> String {
        if let function { return function }
        if let problem = site.store.refusal(for: site.configuration, jobsSource: { GlobusLauncher.functionSource }) {
            throw CheckFailure(problem.what, advice: problem.advice)
        }
        throw CheckFailure(
            "our function is not registered yet", advice: "run: meshnode globus register --config FILE (or start the node)")
    }

    // MARK: One task

    private func result(of payload: String, function: String, _ model: Model) async throws(CheckFailure) -> (
        WireValue, String
    ) {
        try await result(arguments: "[\(payload)]", function: function, model.backend.settings)
    }

    /// - Parameter arguments: JSON array of the positional arguments.
    /// - Returns: the result, and how long the task waited for its submission.
    func result(
        arguments: String, function: String, _ settings: GlobusBackendSettings, mayRaise: Bool = false
    ) async throws(CheckFailure) -> (WireValue, String) {
        let task: ComputeTask
        do throws(ComputeFailure) {
            task = try site.service.submit(
                ComputeTaskRequest(
                    endpoint: settings.endpoint, function: function,
                    arguments: TaskArguments.encode(rawArgumentsJSON: arguments), endpointConfig: settings.endpointConfig,
                    resourceSpecification: settings.resourceSpecification, userRuntime: settings.userRuntime,
                    deadlineSeconds: taskSeconds))
        } catch { throw failure(error, settings.endpoint) }
        switch await task.outcome() {
        case .result(let serialized, _):
            do throws(WireError) {
                let queueTime = task.waitedForSubmission.map { "\(short(Double($0 / .milliseconds(100)) / 10)) s" } ?? "?"
                return (try TaskResult.decode(serialized), queueTime)
            } catch { throw CheckFailure("the result cannot be read: \(error.message)") }
        case .failed(let text, _):
            let remote = RemoteFailure(exceptionText: text)
            if mayRaise, remote.kind == .raised { return (.string(remote.summary), "") }
            var advice: String?
            if remote.kind == .jobFailed { advice = "check account, partition and worker_init in the endpoint's template" }
            if remote.kind == .notPermitted { advice = "ask the endpoint's owner to add \(function) to allowed_functions" }
            if remote.kind == .serializerRefused {
                advice = "allow JSONData and PureSourceTextInspect in the endpoint's engine"
            }
            if remote.summary.contains("Invalid header") {
                advice = "the endpoint's agent is older than 3.3.0; run: meshnode globus register --old-workers --force"
            }
            throw CheckFailure("the Globus task failed: \(remote.summary)", advice: advice)
        case .deadline:
            if let failure = site.service.taskCallFailure {
                throw CheckFailure("no result within \(short(taskSeconds)) s: \(failure)")
            }
            throw CheckFailure(
                "no result within \(short(taskSeconds)) s",
                advice: "does the endpoint's scheduler give it a node? globus check --timeout-seconds waits longer")
        case .lost(let reason): throw CheckFailure(reason + (site.service.taskCallFailure.map { " (\($0))" } ?? ""))
        case .refused(let refusal): throw failure(refusal, settings.endpoint)
        case .released: throw CheckFailure("the Globus task was abandoned")
        }
    }

    private func unexpectedResult(_ value: WireValue) -> CheckFailure {
        guard value["status"]?.text == "failed" else { return CheckFailure("the function returned an unexpected result") }
        let code = value["code"]?.text ?? ""
        let advice =
            code.hasPrefix("upstream")
            ? "is the inference server running there? see server of the model's backend"
            : code == "server_failed" ? "see worker_init in the endpoint's template, and the job's log vllm-ID.log" : nil
        return CheckFailure(value["message"]?.text ?? "the function failed: \(code)", advice: advice)
    }
}
