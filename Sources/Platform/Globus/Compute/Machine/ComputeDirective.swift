/// An action for the I/O shell. Directives must be executed in order.
enum ComputeDirective: Sendable, Equatable {
    /// Send the batch and report the outcome with `onSubmitted` or `onFailed`.
    case submit(request: UInt64, SubmitBatch)
    /// Poll the state of these tasks and report the outcome with `onPolled` or `onFailed`.
    case poll(request: UInt64, tasks: [String])
    /// A queued query may be sent now.
    case grant(query: UInt64)
    /// The service has accepted the task.
    case accepted(task: UInt64, id: String, waitedSeconds: Double, resubmissions: Int)
    /// The service reports that a batch is running; emitted once.
    case running(task: UInt64)
    /// The task's outcome; emitted once.
    case finish(task: UInt64, ComputeOutcome)
    case log(String)
}

/// The tasks of one submit.
struct SubmitBatch: Sendable, Equatable {
    struct Function: Sendable, Equatable {
        var function: String
        var arguments: [String]
    }

    var queue: QueueKey
    /// A task group that the service created earlier.
    var taskGroup: String?
    var functions: [Function]
}

/// Tasks with the same key may share a submit.
struct QueueKey: Sendable, Hashable {
    var endpoint: String
    var endpointConfig: String?
    var resourceSpecification: String?
    var userRuntime: String?
}

/// The service's response to a submit.
struct SubmitReply: Sendable, Equatable {
    var taskGroup: String?
    /// Task ids by function, in the order of the arguments.
    var tasks: [String: [String]]
}

/// One task's state in a poll response.
struct TaskReport: Sendable, Equatable {
    enum State: Sendable, Equatable {
        case pending
        /// Still pending, but reported as running. For display only, because the service does not document what this state means.
        case running
        case succeeded(String)
        /// A traceback; `isWorkerLost` if the task was not at fault.
        case failed(String, isWorkerLost: Bool)
        /// Finished, but with neither a result nor a reason, or with one that exceeds the size limit.
        case unreadable(String)
    }

    var id: String
    var state: State
    var details = ComputeDetails()
}

/// Why a request to the service failed.
struct CallFailure: Error, Sendable, Equatable {
    enum Kind: Sendable, Equatable {
        /// No response. `mayHaveArrived` is false if the service certainly did not receive the request.
        case transit(mayHaveArrived: Bool)
        /// The response exceeds the size limit.
        case tooLong
        case status(Int)
        /// Status 200 with an invalid body.
        case unreadable
        /// No token is available; `isRefused` if Globus Auth refused to issue one.
        case noToken(isRefused: Bool)
    }

    var kind: Kind
    /// The service's own code, such as `FUNCTION_NOT_PERMITTED`, or "".
    var code = ""
    /// The service's own error text, truncated.
    var message = ""
    var retryAfterSeconds: Double?
    /// The request's method and path.
    var call = ""

    /// The call, its outcome and the service's own words, for the operator.
    var detail: String {
        let outcome =
            switch kind {
            case .transit: "got no response"
            case .tooLong: "got too long a response"
            case .status(let status): "answered \(status)"
            case .unreadable: "got an invalid response"
            case .noToken: "got no token"
            }
        return ["\(call) \(outcome)", code, message].filter { !$0.isEmpty }.joined(separator: ": ")
    }
}
