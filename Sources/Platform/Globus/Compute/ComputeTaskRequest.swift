/// One call of a registered function on an endpoint.
public struct ComputeTaskRequest: Sendable, Equatable {
    /// Ids of the endpoint and of the function, as UUIDs.
    public var endpoint: String
    public var function: String
    /// Packed arguments (`TaskArguments`).
    public var arguments: String
    /// JSON object: template variables of a multi-user endpoint. Keep it the same for a model: each value has its own process.
    public var endpointConfig: String?
    /// JSON object, for engines that run MPI.
    public var resourceSpecification: String?
    /// JSON object, only for site templates that ask for it.
    public var userRuntime: String?
    /// Seconds from now until the result is due; after that the task is dropped.
    public var deadlineSeconds: Double
    /// Whether this is a batch job, which runs for hours and writes files. It is never submitted twice and is polled infrequently.
    public var isBatch = false

    public init(
        endpoint: String, function: String, arguments: String, endpointConfig: String? = nil,
        resourceSpecification: String? = nil, userRuntime: String? = nil, deadlineSeconds: Double
    ) {
        self.endpoint = endpoint
        self.function = function
        self.arguments = arguments
        self.endpointConfig = endpointConfig
        self.resourceSpecification = resourceSpecification
        self.userRuntime = userRuntime
        self.deadlineSeconds = deadlineSeconds
    }
}

/// How a task ended.
public enum ComputeOutcome: Sendable, Equatable {
    /// The serialized result (`TaskResult` reads it).
    case result(String, ComputeDetails)
    /// The traceback (parsed by `RemoteFailure`) when the function raised or the site's agent could not run it. Not safe to show to users as is.
    case failed(String, ComputeDetails)
    /// The service no longer knows the task, or never returned its id.
    case lost(String)
    case deadline
    /// The task was not run.
    case refused(ComputeFailure)
    /// No caller is waiting: the task was abandoned, or settled by a callback.
    case released
}

/// What the agent reports about a task's run; every field is optional.
public struct ComputeDetails: Sendable, Equatable {
    /// From the function's start on the worker to its end.
    public var executionSeconds: Double?
    public var agentVersion: String?
    public var pythonVersion: String?

}

/// Why a Globus Compute operation failed. `message` is safe to show to users: it contains no token, path or site host.
public struct ComputeFailure: Error, Sendable, Equatable, CustomStringConvertible {
    public enum Code: String, Sendable {
        /// The local queue is full.
        case queueFull
        /// The task alone exceeds the size limit of a submit.
        case tooLarge
        /// The task request, or our encoding of it, is invalid for the service.
        case badRequest
        /// The node's own credential is rejected.
        case unauthorized
        /// This client has no access to the endpoint or function.
        case forbidden
        /// The endpoint's site does not allow the function there.
        case functionNotPermitted
        /// Another client has registered the function, and has not shared it.
        case functionForbidden
        case functionNotFound
        case endpointNotFound
        /// The endpoint could not start its process for this client.
        case endpointStartFailed
        /// A quota of the service or site is used up.
        case quotaExceeded
        /// The service is rate limiting this client.
        case rateLimited
        /// Not reachable, or failing.
        case unavailable
        /// The service's response is invalid.
        case protocolViolation
        /// The node is shutting down.
        case stopped
    }

    public var code: Code
    public var message: String
    /// The call and the service's own error text, for the operator.
    public var detail: String?
    public var retryAfterSeconds: Int?

    public init(_ code: Code, _ message: String, detail: String? = nil, retryAfterSeconds: Int? = nil) {
        self.code = code
        self.message = message
        self.detail = detail
        self.retryAfterSeconds = retryAfterSeconds
    }

    /// The HTTP status to return to the client whose request failed.
    public var status: Int {
        switch code {
        case .tooLarge: 413
        case .queueFull, .quotaExceeded, .rateLimited, .unavailable, .endpointStartFailed, .stopped: 503
        case .badRequest, .unauthorized, .forbidden, .functionForbidden, .functionNotPermitted, .functionNotFound,
            .endpointNotFound,
            .protocolViolation:
            502
        }
    }

    /// Whether the endpoint is at fault, rather than the request or a temporary limit.
    public var isEndpointFault: Bool {
        switch code {
        case .forbidden, .functionForbidden, .functionNotPermitted, .functionNotFound, .endpointNotFound,
            .endpointStartFailed, .unauthorized:
            true
        case .queueFull, .tooLarge, .badRequest, .quotaExceeded, .rateLimited, .unavailable, .protocolViolation, .stopped:
            false
        }
    }

    /// For the operator only.
    public var description: String { detail.map { "\(message) (\($0))" } ?? message }
}
