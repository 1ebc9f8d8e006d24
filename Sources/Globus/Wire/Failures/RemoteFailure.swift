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

    /// Maximum bytes of text that are parsed; the rest is ignored.
    public static let readBytes = 1 << 20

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
        let exception = PythonException(text: exceptionText.utf8.prefix(Self.readBytes).map { $0 })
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

extension Array where Element == UInt8 {
    /// The first occurrence of `text` at or after `start`.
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

/// An inference server's response, parsed from the error text of FIRST's functions: `API request failed with status code: N`, then lines with
/// `Response text: …` and `Response headers: {…}`.
struct UpstreamErrorResponse {
    var status: Int
    var body: String?

    init?(message: [UInt8]) {
        guard let found = message.firstRange(of: "API request failed with status code: ".utf8) else { return nil }
        let digits = message[found.upperBound...].prefix(4).prefix { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        guard digits.count == 3, let status = Int(String(decoding: digits, as: UTF8.self)), (100...599).contains(status)
        else {
            return nil
        }
        self.status = status
        guard let label = message.firstRange(of: "Response text:".utf8, from: digits.endIndex) else { return }
        let text = Self.text(message, label.upperBound)
        body = text.isEmpty ? nil : String(decoding: text, as: UTF8.self)
    }

    private static let headersLabel = "\nResponse headers:"

    /// The response body that begins at `start`: one JSON value, or else everything before the headers.
    private static func text(_ message: [UInt8], _ start: Int) -> ArraySlice<UInt8> {
        let first = message[start...].firstIndex { !WireJSON.isSpace($0) } ?? message.count
        if first < message.count, message[first] == UInt8(ascii: "{") || message[first] == UInt8(ascii: "["),
            let end = WireJSON.end(of: message, from: first, limits: .default)
        {
            let rest = message[end...].drop { WireJSON.isSpace($0) }
            if rest.isEmpty || rest.starts(with: headersLabel.utf8.dropFirst()) { return message[first..<end] }
        }
        var end = message.count
        // Use the last label, because the body itself may contain such a line.
        var from = start
        while let found = message.firstRange(of: headersLabel.utf8, from: from) {
            end = found.lowerBound
            from = found.upperBound
        }
        while end > first, WireJSON.isSpace(message[end - 1]) { end -= 1 }
        return message[min(first, end)..<end]
    }
}

/// The exception at the end of a traceback.
struct PythonException {
    /// The exception's name without its module; nil if the text is not an exception.
    private(set) var name: String?
    /// All lines of the message; the whole text if it is not an exception.
    private(set) var message: [UInt8]

    private static let heading = Array("Traceback (most recent call last):".utf8)
    /// Maximum number of tracebacks examined, last first. A message may itself contain text that looks like one.
    private static let maxTracebacks = 64
    /// The line that the agent draws under a traceback.
    private static let rule = [UInt8](repeating: UInt8(ascii: "-"), count: 68)

    init(text: [UInt8]) {
        let lines = text.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        let starts = lines.indices.filter {
            lines[$0].hasSuffix(Self.heading) && Self.margin(lines[$0]).count + Self.heading.count == lines[$0].count
        }
        for start in starts.suffix(Self.maxTracebacks).reversed() {
            if let found = Self.read(lines[start...]) {
                (name, message) = found
                return
            }
        }
        let plain = Self.trimmed(text)
        if let header = Self.header(plain.prefix { $0 != UInt8(ascii: "\n") }) {
            name = header.name
            message = Self.trimmed(header.message + plain.drop { $0 != UInt8(ascii: "\n") })
        } else {
            name = nil
            message = plain
        }
    }

    /// The indentation of a line, and the bars of an exception group.
    private static func margin(_ line: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        line.prefix { $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: "|") }
    }

    /// Parses one traceback. Frames are indented; the first unindented line starts the exception, whose message extends to the end of the text or
    /// to the rule below it.
    private static func read(_ lines: ArraySlice<ArraySlice<UInt8>>) -> (String, [UInt8])? {
        guard let first = lines.first else { return nil }
        let margin = margin(first)
        let rest = lines.dropFirst().drop { $0.starts(with: margin) && $0.dropFirst(margin.count).starts(with: "  ".utf8) }
        guard let line = rest.first, line.starts(with: margin), let header = header(line.dropFirst(margin.count)) else {
            return nil
        }
        var message = Array(header.message)
        for line in rest.dropFirst() {
            let text = line.starts(with: margin) ? line.dropFirst(margin.count) : line
            if text.elementsEqual(rule) { break }
            message.append(UInt8(ascii: "\n"))
            message.append(contentsOf: text)
        }
        return (header.name, trimmed(message))
    }

    /// `module.Name: message` or `module.Name`.
    private static func header(_ line: ArraySlice<UInt8>) -> (name: String, message: ArraySlice<UInt8>)? {
        let dotted = line.prefix {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0 | 0x20)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0)
                || $0 == UInt8(ascii: "_") || $0 == UInt8(ascii: ".")
        }
        let rest = line.dropFirst(dotted.count)
        guard dotted.count <= 256, let name = dotted.split(separator: UInt8(ascii: ".")).last, !name.isEmpty,
            rest.isEmpty || rest.first == UInt8(ascii: ":")
        else { return nil }
        let message = rest.dropFirst()
        return (
            String(decoding: name, as: UTF8.self), message.first == UInt8(ascii: " ") ? message.dropFirst() : message
        )
    }

    private static func trimmed(_ text: some Collection<UInt8>) -> [UInt8] {
        var trimmed = Array(text.drop { WireJSON.isSpace($0) })
        while let last = trimmed.last, WireJSON.isSpace(last) { trimmed.removeLast() }
        return trimmed
    }
}

extension ArraySlice where Element == UInt8 {
    fileprivate func hasSuffix(_ end: [UInt8]) -> Bool { count >= end.count && suffix(end.count).elementsEqual(end) }
}
