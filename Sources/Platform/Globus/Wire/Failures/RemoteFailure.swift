import Base

/// Why a task failed, parsed from the text that the service relays: a Python traceback or a message from the agent. That text
/// names paths and hosts of the site, so users are shown only `summary`.
public struct RemoteFailure: Error, Sendable, Equatable, CustomStringConvertible {
    public enum Kind: Sendable, Equatable {
        /// The function raised an exception.
        case raised
        /// The function's result exceeded the agent's limit and is lost.
        case resultTooLarge
        /// The worker process, or all workers of a block, disappeared. The task may have run in part; a retry is reasonable.
        case workerLost, managerLost
        /// The scheduler refused the engine's job, or the job ended before a worker came up.
        case jobFailed
        /// The site does not allow the function on this endpoint.
        case notPermitted
        /// The agent could not start the task.
        case startFailed
        /// The site does not accept how the function, its arguments or its result are serialized.
        case serializerRefused
        /// Unrecognized text.
        case other
    }

    public private(set) var kind: Kind
    /// One line that is safe for users: the exception's name and the first line of its message, without any recognizable paths, hosts or
    /// addresses.
    public private(set) var summary: String
    /// The inference server's HTTP status, if a FIRST function reports it.
    public private(set) var upstreamStatus: Int?
    /// The inference server's response body; complete if it is JSON.
    public private(set) var upstreamBody: String?
    /// For an oversized result: its size and the agent's limit, in characters.
    public private(set) var resultCharacters: Int?
    public private(set) var limitCharacters: Int?

    public var description: String { summary }

    /// Whether the same task is likely to succeed on a retry.
    public var isTransient: Bool { kind == .workerLost || kind == .managerLost || isRestart }
    private var isRestart = false

    /// - Parameter exceptionText: A task's `exception`, or the error text that a FIRST function returned.
    public init(exceptionText: String) {
        let exception = PythonException(text: exceptionText)
        kind = Self.kind(of: exception)
        summary = SafeSummary.of(exception)
        isRestart = kind == .startFailed && Self.isRestart(String(decoding: exception.message.prefix(4096), as: UTF8.self))
        switch kind {
        case .workerLost: summary = "WorkerLost: the site lost the worker that ran the task"
        case .managerLost: summary = "ManagerLost: the site lost the node that ran the task"
        case .jobFailed: summary = "the site's job failed: " + Self.schedulerMessage(exception)
        case .resultTooLarge: readSizes(exception)
        default:
            guard let answer = UpstreamErrorResponse(message: exception.message) else { return }
            upstreamStatus = answer.status
            upstreamBody = answer.body
        }
    }

    private static func kind(of exception: PythonException) -> Kind {
        let message = exception.message
        switch exception.name {
        case "WorkerLost": return .workerLost
        case "ManagerLost": return .managerLost
        case "BadStateException", "TooManyJobFailuresError", "ScalingFailed", "SubmitException": return .jobFailed
        case "MaxResultSizeExceeded": return .resultTooLarge
        case "SerializationError", "DeserializationError", "SerdeError": return .serializerRefused
        default: break
        }
        if message.starts(with: "Function ".utf8), message.firstRange(of: " not permitted on endpoint".utf8) != nil {
            return .notPermitted
        }
        if message.starts(with: "Failed to start task".utf8) {
            return message.firstRange(of: "Error 1:".utf8) == nil ? .startFailed : .jobFailed
        }
        if exception.name == nil, message.firstRange(of: "SystemExit)".utf8) != nil { return .startFailed }
        if exception.name == nil, message.starts(with: "MaxResultSizeExceeded(".utf8) { return .resultTooLarge }
        return exception.name == nil ? .other : .raised
    }

    /// Whether a user endpoint refused to start because its previous process still seems alive, in the wording of several agent versions.
    static func isRestart(_ text: String) -> Bool {
        let lowercasedText = text.lowercased()
        return ["systemexit) 73", "another instance of this endpoint", "endpoint is already active"].contains {
            lowercasedText.contains($0)
        }
    }

    /// The end of what `sbatch`, `qsub` or the job wrote to standard error, or else Parsl's own message.
    private static func schedulerMessage(_ exception: PythonException) -> String {
        let message = Array(exception.message.prefix(65_536))
        let first = Array(message[..<(message.firstRange(of: "Error 2:".utf8)?.lowerBound ?? message.count)])
        func lines(after mark: String) -> [String] {
            guard let start = first.firstRange(of: mark.utf8)?.upperBound else { return [] }
            return String(decoding: first[start...], as: UTF8.self).split(whereSeparator: \.isNewline)
                .map { $0.split(whereSeparator: \.isWhitespace).joined(separator: " ") }.filter { !$0.isEmpty }
        }
        let found = ["stderr=", "STDERR:", "Error 1:"].map(lines).first { !$0.isEmpty }
        guard let found else { return SafeSummary.of(exception) }
        return String(SafeSummary.safe(found.suffix(2).joined(separator: "; ")).prefix(SafeSummary.limit))
    }

    /// `MaxResultSizeExceeded(n, limit)`.
    private mutating func readSizes(_ exception: PythonException) {
        let numbers = exception.message.split { !(UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
            .map { Int(String(decoding: $0, as: UTF8.self)) }
        summary = "MaxResultSizeExceeded: the result exceeds the site's limit"
        guard numbers.count == 2, let size = numbers[0], let limit = numbers[1] else { return }
        resultCharacters = size
        limitCharacters = limit
        summary = "MaxResultSizeExceeded: the result has \(size) characters; the site's limit is \(limit)"
    }
}
