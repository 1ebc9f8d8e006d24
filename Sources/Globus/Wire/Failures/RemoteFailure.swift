/// Why a task failed, read from the text that the service passes on: a traceback of Python or a line of the agent
/// (GLOBUS.md §3.5). The text itself names paths and hosts of the site, so that users are shown `summary` only.
public struct RemoteFailure: Error, Sendable, Equatable, CustomStringConvertible {
    public enum Kind: Sendable, Equatable {
        /// The function raised an exception.
        case raised
        /// The function's result was beyond the agent's limit and is lost.
        case resultTooLarge
        /// The worker process, or all workers of a block, went away. The task may have run in part; trying again is sensible.
        case workerLost, managerLost
        /// The scheduler refused the engine's job, or the job ended before a worker came up.
        case jobFailed
        /// The site does not allow the function on this endpoint.
        case notPermitted
        /// The agent could not start the task.
        case startFailed
        /// The site does not accept how the function, its arguments or its result are serialized.
        case serializerRefused
        /// Text of a form not known.
        case other
    }

    /// Bytes of text that are read; what is behind them is not looked at.
    public static let readBytes = 1 << 20

    public private(set) var kind: Kind
    /// One line, safe for users: the exception's name and the first line of its message, without paths, hosts and addresses
    /// as far as they can be told.
    public private(set) var summary: String
    /// The HTTP status that the inference server answered, where a function of FIRST says so.
    public private(set) var upstreamStatus: Int?
    /// What the inference server answered, whole where it is JSON.
    public private(set) var upstreamBody: String?
    /// Characters that the result had, and that the agent passes on at most, where it was too large.
    public private(set) var resultCharacters: Int?
    public private(set) var limitCharacters: Int?

    public var description: String { summary }

    /// Whether the same task may well succeed when it is sent again.
    public var isTransient: Bool { kind == .workerLost || kind == .managerLost || isRestart }
    private var isRestart = false

    /// - Parameter exceptionText: `exception` of a task, or the error text that a function of FIRST returned.
    public init(exceptionText: String) {
        let exception = PythonException(text: exceptionText.utf8.prefix(Self.readBytes).map { $0 })
        kind = Self.kind(of: exception)
        summary = SafeSummary.of(exception)
        isRestart = kind == .startFailed && Self.isRestart(String(decoding: exception.message.prefix(4096), as: UTF8.self))
        switch kind {
        case .workerLost: summary = "WorkerLost: the site lost the worker that ran the task"
        case .managerLost: summary = "ManagerLost: the site lost the node that ran the task"
        case .jobFailed: summary = "the site's job failed: " + Self.schedulerWords(exception)
        case .resultTooLarge: readSizes(exception)
        default:
            guard let answer = UpstreamAnswer(message: exception.message) else { return }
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

    /// Whether a user endpoint refused to start because its last process still seems alive, as agents of several versions say it.
    static func isRestart(_ text: String) -> Bool {
        let words = text.lowercased()
        return ["systemexit) 73", "another instance of this endpoint", "endpoint is already active"].contains {
            words.contains($0)
        }
    }

    /// The end of what `sbatch`, `qsub` or the job wrote to standard error; else Parsl's own words.
    private static func schedulerWords(_ exception: PythonException) -> String {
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
        summary = "MaxResultSizeExceeded: the result is larger than what the site passes on"
        guard numbers.count == 2, let size = numbers[0], let limit = numbers[1] else { return }
        resultCharacters = size
        limitCharacters = limit
        summary = "MaxResultSizeExceeded: the result has \(size) characters; the site passes on \(limit)"
    }
}

extension Array where Element == UInt8 {
    /// Where a text stands in this one first, from `start` on.
    func firstRange(of text: String.UTF8View, from start: Int = 0) -> Range<Int>? {
        let wanted = Array(text)
        guard !wanted.isEmpty, count >= wanted.count, start <= count - wanted.count else { return nil }
        var at = start
        while at <= count - wanted.count {
            if self[at] == wanted[0], self[at..<at + wanted.count].elementsEqual(wanted) { return at..<at + wanted.count }
            at += 1
        }
        return nil
    }
}
