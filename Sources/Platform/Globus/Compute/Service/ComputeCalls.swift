import Base
import Logins
import Transport

/// Calls the Compute web API with the node's token. Rate limiting and retries are handled elsewhere.
struct ComputeCalls: Sendable {
    /// Base URL without a trailing slash, such as `https://compute.api.globus.org`.
    let base: String
    let token: any TokenSource
    let web: WebClient

    /// Sends a request and reads a 2xx response.
    ///
    /// - Parameter parse: returns nil if the response's body is invalid.
    func send<Reply>(
        _ method: String, _ path: String, body: String? = nil, timeoutSeconds: Double = 30, maxResponseBytes: Int = 4 << 20,
        parse: ([UInt8]) -> Reply?
    ) async throws(CallFailure) -> Reply {
        do throws(CallFailure) {
            let response = try await fetch(
                method, path, body: body, timeoutSeconds: timeoutSeconds, maxResponseBytes: maxResponseBytes)
            // Such a body is not quoted: it may hold the results of tasks.
            guard let reply = parse(response) else { throw CallFailure(kind: .unreadable) }
            return reply
        } catch {
            var failure = error
            failure.call = "\(method) \(path)"
            throw failure
        }
    }

    private func fetch(_ method: String, _ path: String, body: String?, timeoutSeconds: Double, maxResponseBytes: Int)
        async throws(CallFailure) -> [UInt8]
    {
        // 1. The token.
        let bearer: String
        do throws(ServiceError) { bearer = try await token.token() } catch {
            throw CallFailure(
                kind: .noToken(isRefused: !error.isTransient), message: truncated(error.message),
                retryAfterSeconds: error.retryAfterSeconds.map(Double.init))
        }
        // 2. The call.
        var fields = [("Accept", "application/json"), ("Authorization", "Bearer \(bearer)")]
        if body != nil { fields.append(("Content-Type", "application/json")) }
        let request = WebRequest(
            method: method, url: base + path, fields: fields.map { (name: $0.0, value: $0.1) },
            body: body.map { Array($0.utf8) },
            timeoutSeconds: timeoutSeconds, maxResponseBytes: maxResponseBytes)
        let response: WebResponse
        do throws(WebError) { response = try await web.send(request) } catch {
            let kind: CallFailure.Kind =
                error.code == .tooLarge ? .tooLong : .transit(mayHaveArrived: error.mayHaveArrived)
            throw CallFailure(kind: kind, message: truncated(error.message))
        }
        // 3. The status.
        if (200..<300).contains(response.status) { return response.body }
        if response.status == 401 { token.drop(bearer) }
        throw CallFailure(response)
    }
}

extension CallFailure {
    /// Builds the failure from a non-2xx response. Its body has one of several shapes, or does not come from Globus.
    init(_ response: WebResponse) {
        kind = .status(response.status)
        retryAfterSeconds = response.field("retry-after").flatMap { Double($0) }.flatMap {
            $0.isFinite && $0 >= 0 ? $0 : nil
        }
        guard response.body.count <= 1 << 20, let body = try? WireJSON.parse(response.body), body.pairs != nil else {
            message = truncated(String(decoding: response.body.prefix(4096), as: UTF8.self))
            return
        }
        let first = body["errors"]?.items?.first
        let codes = [body["code"], body["error"], first?["code"]]
        code = codes.lazy.compactMap { $0?.text ?? $0?.integer.map(String.init) }.first ?? ""
        code = truncated(code, to: 100)
        let messages = [
            body["message"], body["reason"], body["detail"], body["error_description"], first?["detail"], first?["message"],
            first?["title"],
        ]
        message = truncated(messages.lazy.compactMap { $0?.text }.first ?? "", to: 1000)
        if let parameters = body["authorization_parameters"], parameters.pairs != nil {
            message += "; authorization_parameters: " + truncated(WireJSON.write(parameters, style: .compact))
        }
    }
}

/// Truncates a text to `limit` characters on a single line.
func truncated(_ text: String, to limit: Int = 500) -> String {
    let line = String(
        String.UnicodeScalarView(text.unicodeScalars.prefix(limit + 1).map { $0.value < 32 || $0.value == 127 ? " " : $0 }))
    return line.unicodeScalars.count > limit ? String(line.unicodeScalars.prefix(limit)) + "…" : line
}

/// Provides the token for calls to Globus Compute.
public protocol TokenSource: Sendable {
    func token() async throws(ServiceError) -> String
    /// Discards a token that the service rejected, so that the next `token` call returns a new one.
    func drop(_ token: String)
}

extension ClientToken: TokenSource {}

extension SubmitReply {
    /// Parses a submit response; nil if it is invalid.
    init?(_ body: [UInt8]) {
        guard let response = try? WireJSON.parse(body), let functions = response["tasks"]?.pairs else { return nil }
        // `endpoint_id` is ignored because it may be the user endpoint's.
        taskGroup = response["task_group_id"]?.text
        tasks = [:]
        for pair in functions {
            guard case .string(let function) = pair.key, let ids = pair.value.items else { return nil }
            tasks[function.lowercased()] = ids.compactMap(\.text)
        }
    }
}

extension TaskReport {
    /// Parses a poll response; nil if it is invalid.
    static func reports(_ body: [UInt8], settings: ComputeSettings) -> [TaskReport]? {
        var limits = ParseLimits()
        limits.bytes = settings.maxPollResponseBytes
        limits.expandedBytes = settings.maxPollResponseBytes
        guard let response = try? WireJSON.parse(body, limits: limits), let results = response["results"]?.pairs else {
            return nil
        }
        return results.compactMap { pair in
            guard case .string(let id) = pair.key else { return nil }
            return TaskReport(id: id, pair.value, maxResultCharacters: settings.maxResultCharacters)
        }
    }

    /// A task object: done means `success` or `failed`, everything else is pending.
    private init(id: String, _ task: WireValue, maxResultCharacters: Int) {
        self.id = id
        details = ComputeDetails(task["details"])
        let exception = task["exception"]?.text ?? task["reason"]?.text
        switch task["status"]?.text?.lowercased() {
        case "success":
            guard let result = task["result"]?.text else {
                state = .unreadable(exception ?? "the task has ended without a result")
                return
            }
            let count = result.utf8.count <= maxResultCharacters ? 0 : result.unicodeScalars.count
            state =
                count <= maxResultCharacters
                ? .succeeded(result) : .unreadable("MaxResultSizeExceeded(\(count), \(maxResultCharacters))")
        case "failed":
            let text = exception ?? "the task has failed without a reason"
            state = .failed(text, isWorkerLost: RemoteFailure(exceptionText: text).isTransient)
        case "running", "execution-start": state = .running
        default: state = .pending
        }
    }
}

extension ComputeDetails {
    init(_ details: WireValue?) {
        self.init()
        agentVersion = details?["globus_compute_sdk_version"]?.text.map { truncated($0, to: 40) }
        pythonVersion = details?["python_version"]?.text.map { truncated($0, to: 40) }
        let transitions = details?["task_transitions"]
        if let start = transitions?["execution-start"]?.number, let end = transitions?["execution-end"]?.number, end >= start
        {
            executionSeconds = end - start
        }
    }
}

/// An endpoint's last status known to the service. Heartbeats are 30 s apart, so a crash is noticed one or two minutes late.
public struct EndpointStatus: Sendable, Equatable {
    /// Connected, and not stopping.
    public var isOnline: Bool
    /// Number of the engine's nodes. nil means not reported, not 0; multi-user endpoints never report it.
    public var managers: Int?
    /// Functions that all managers together can run at once.
    public var totalWorkers: Int?
    /// Workers that are not running a function.
    public var idleWorkers: Int?
    /// Tasks not yet assigned to a manager.
    public var pendingTasks: Int?
    /// Tasks at the endpoint that have not ended, waiting or running.
    public var outstandingTasks: Int?
    /// Interval between the endpoint's reports; 0 in its final report.
    public var heartbeatSeconds: Double?

    /// Whether a task sent now could make the endpoint ask its scheduler for a node: no worker is known to be idle. A templated
    /// endpoint reports none of its nodes, so this is always true for it.
    public var mayStartJobForTask: Bool { (managers ?? 0) == 0 || idleWorkers == 0 }

    public init(isOnline: Bool) { self.isOnline = isOnline }

    /// Parses a status response; nil if it is invalid. Numbers may be strings, and `details` may be missing.
    init?(_ body: [UInt8]) {
        guard let response = try? WireJSON.parse(body), let status = response["status"]?.text?.lowercased() else {
            return nil
        }
        let details = response["details"]
        func count(_ name: String) -> Int? {
            details?[name]?.integer.flatMap { (0...1_000_000_000).contains($0) ? $0 : nil }
        }
        managers = count("managers")
        totalWorkers = count("total_workers")
        idleWorkers = count("idle_workers")
        pendingTasks = count("pending_tasks")
        outstandingTasks = count("outstanding_tasks")
        heartbeatSeconds =
            details?["heartbeat_period"]?.number ?? details?["heartbeat_period"]?.text.flatMap { Double($0) }
        // A clean stop shows in the details immediately, but in `status` only later.
        isOnline = status == "online" && heartbeatSeconds != 0 && details?["active"]?.truth != false
    }
}

/// An endpoint's metadata, as configured by its owner.
public struct EndpointDescription: Sendable, Equatable {
    public var name: String
    /// nil if the service does not report it.
    public var isMultiUser: Bool?

    init?(_ body: [UInt8]) {
        guard let response = try? WireJSON.parse(body), response.pairs != nil else { return nil }
        name = truncated(response["name"]?.text ?? "", to: 200)
        isMultiUser = response["multi_user"]?.truth
    }
}
