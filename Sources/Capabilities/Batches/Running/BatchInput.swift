import API
import APITypes
import Base
import LocalModels
import Transport
import Trust

/// Validates a batch's input line by line as it streams in. Holds one line in memory, plus a few bytes per line seen.
///
/// Accepts a byte order mark, `\r` before a line feed, empty lines and an unterminated last line.
struct BatchInput {
    struct Limits: Sendable, Equatable {
        var lines: Int
        var lineBytes: Int
    }

    /// The position of a request in the file. Compact, because there may be millions.
    struct Position: Sendable, Equatable {
        private let start: Int
        private let count: Int32
        private let number: Int32

        init(line: Int, bytes: Range<Int>) {
            start = bytes.lowerBound
            count = Int32(clamping: bytes.count)
            number = Int32(clamping: line)
        }

        /// The 1-based line number.
        var line: Int { Int(number) }
        var bytes: Range<Int> { start..<start + Int(count) }
    }

    static let maxModels = 16
    /// Maximum number of errors reported.
    static let maxReportedFaults = 100
    /// How many bytes of an overlong line are retained to diagnose it.
    private static let diagnosticBytes = 64

    private let limits: Limits
    /// Whether the input has been validated before.
    private let isPrevalidated: Bool
    private(set) var faults: [BatchFault] = []
    /// The number of valid requests.
    private(set) var count = 0
    /// The route of the first request; all others must match it.
    private(set) var route: InferenceRoute?
    /// The requested models. Only Anthropic batches may have more than one.
    private(set) var models: [String] = []
    private var customIDs: Set<UInt64> = []
    /// The buffered part of the current, unterminated line. `pending` is its length so far.
    private var rest: [UInt8] = []
    private var pending = 0
    private var isTooLong = false
    private var line = 1
    private var start = 0

    /// Eight bytes of the text's digest: small enough to store millions, large enough to avoid chance collisions.
    private static func fingerprint(of text: String) -> UInt64 {
        var text = text
        return text.withUTF8 { Digest.sha256(UnsafeRawBufferPointer($0)) }.bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }

    /// - Parameter route: the batch's route; nil to take it from the first line.
    init(_ limits: Limits, route: InferenceRoute? = nil) {
        self.limits = limits
        self.route = route
        isPrevalidated = false
    }

    /// Creates a reader for input that has already been validated, under whatever limits applied then.
    init(route: InferenceRoute?) {
        limits = Limits(lines: .max, lineBytes: Int(Int32.max))
        self.route = route
        isPrevalidated = true
    }

    /// The size of the unterminated line that it holds.
    var heldBytes: Int { rest.count }

    /// Whether validation has given up. Further input is ignored.
    private(set) var isAborted = false

    /// - Parameter onLine: called for each valid request.
    mutating func consume(
        _ bytes: UnsafeRawBufferPointer, onLine: (Position, UnsafeRawBufferPointer, BatchLine) -> Void = { _, _, _ in }
    ) {
        var offset = 0
        while offset < bytes.count, !isAborted {
            let end = bytes.offset(of: 10, in: offset..<bytes.count)
            let chunk = UnsafeRawBufferPointer(rebasing: bytes[offset..<(end ?? bytes.count)])
            if !isTooLong, rest.count + chunk.count > limits.lineBytes + 4 {
                isTooLong = true
                rest = Array((rest + chunk.prefix(Self.diagnosticBytes)).prefix(Self.diagnosticBytes))
            }
            if let end {
                if rest.isEmpty {
                    validateLine(chunk, onLine)
                } else {
                    if !isTooLong { rest.append(contentsOf: chunk) }
                    rest.withUnsafeBytes { validateLine($0, onLine) }
                }
                rest.removeAll(keepingCapacity: rest.count <= MemoryAccount.freeBytes)
                isTooLong = false
                line += 1
                start += end + 1 - offset + pending
                pending = 0
                offset = end + 1
            } else {
                if !isTooLong { rest.append(contentsOf: chunk) }
                pending += chunk.count
                offset = bytes.count
            }
        }
    }

    /// Ends the input and validates an unterminated last line.
    mutating func finish(onLine: (Position, UnsafeRawBufferPointer, BatchLine) -> Void = { _, _, _ in }) {
        if pending > 0, !isAborted { rest.withUnsafeBytes { validateLine($0, onLine) } }
        rest = []
        if count == 0, faults.isEmpty { faults.append(BatchFault("empty_file", "there is no request in the file")) }
    }

    private mutating func validateLine(
        _ rawLine: UnsafeRawBufferPointer, _ onLine: (Position, UnsafeRawBufferPointer, BatchLine) -> Void
    ) {
        var bytes = rawLine
        var from = start
        if line == 1, bytes.starts(with: TextEncoding.utf8Mark) {
            bytes = UnsafeRawBufferPointer(rebasing: bytes[3...])
            from += 3
        }
        if bytes.last == 13 { bytes = UnsafeRawBufferPointer(rebasing: bytes.dropLast()) }
        let first = bytes.first { $0 != 32 && $0 != 9 }
        if count == 0, faults.isEmpty, first == UInt8(ascii: "[") {
            // Every further line would repeat this error.
            isAborted = true
            return add(
                BatchFault(
                    "json_array",
                    "the file is a JSON array: write one request per line, without the brackets around them and the commas between them"
                ))
        }
        if line == 1, let advice = ForeignFormat.advice(forStart: bytes) {
            isAborted = true
            return faults.append(BatchFault("unsupported_file", advice))
        }
        guard !isTooLong, bytes.count <= limits.lineBytes else {
            return add(BatchFault("line_too_long", "a line may have at most \(limits.lineBytes) bytes"))
        }
        guard first != nil else { return }
        guard count < limits.lines else {
            // Every further line would repeat this error.
            isAborted = true
            return add(BatchFault("too_many_requests", "a batch may have at most \(limits.lines) requests"))
        }
        do throws(BatchFault) {
            let request = try BatchLine(bytes)
            try check(request, bytes)
            count += 1
            onLine(Position(line: line, bytes: from..<from + bytes.count), bytes, request)
        } catch { add(error) }
    }

    private mutating func add(_ fault: BatchFault) {
        var fault = fault
        fault.line = line
        faults.append(fault)
        if faults.count >= Self.maxReportedFaults { isAborted = true }
        guard count == 0, faults.count == 2, faults.allSatisfy({ $0.message == BatchLine.notAnObject }) else { return }
        // Every further line would repeat this error.
        isAborted = true
        faults = [
            BatchFault(
                "not_jsonl",
                "the file has no requests in JSON: for a table or a text, give a model and a prompt (--model, --prompt)")
        ]
    }

    /// Checks a request for consistency with the earlier ones.
    private mutating func check(_ request: BatchLine, _ bytes: UnsafeRawBufferPointer) throws(BatchFault) {
        let quoted = request.customID
        let id = JSONScanner.text(bytes, in: quoted.lowerBound + 1..<quoted.upperBound - 1)
        guard isPrevalidated || customIDs.insert(Self.fingerprint(of: id)).inserted else {
            throw BatchFault(
                "duplicate_custom_id", parameter: "custom_id", "an earlier line has the custom_id \"\(id.prefix(100))\" too")
        }
        if let route, route != request.route {
            throw BatchFault(
                "mismatched_url", parameter: "url",
                "this line's `url` is \(request.route.path), and the batch is for \(route.path): all lines must use the same route"
            )
        }
        if let model = models.first, !models.contains(request.model) {
            guard request.route == .messages else {
                throw BatchFault(
                    "mismatched_model", parameter: "model",
                    "all lines of a batch must use one model, which is \(model.prefix(200))")
            }
            guard models.count < Self.maxModels else {
                throw BatchFault(
                    "too_many_models", parameter: "model", "a batch may use at most \(Self.maxModels) models")
            }
        }
        route = request.route
        if !models.contains(request.model) { models.append(request.model) }
    }
}

/// One request of a batch's input: `{"custom_id":"…","method":"POST","url":"/v1/…","body":{…}}`. Ranges are into its line.
struct BatchLine {
    /// Includes the quotes.
    let customID: Range<Int>
    let body: Range<Int>
    let route: InferenceRoute
    /// The body fields needed for routing. Its ranges are relative to the body.
    let scan: InferenceBody
    /// The model name as given in the body.
    let model: String

    static let routes = InferenceRoute.forBatches
    static let routeList = routes.map(\.path.description).joined(separator: ", ")
    static let maxCustomIDBytes = 512
    static let notAnObject = "this line does not begin with `{`: each line must be one request as a JSON object"

    /// The route for a URL; nil if batches do not support it.
    static func route(_ url: String) -> InferenceRoute? {
        if let route = routes.first(where: { $0.path.description == url }) { return route }
        // Files written for another service may include its host.
        let path = url.hasPrefix("https://") ? String(url.dropFirst(8).drop { $0 != "/" }) : url
        return InferenceRoute(correcting: path).flatMap { routes.contains($0) ? $0 : nil }
    }

    /// - Throws: the validation error. The caller adds the line number.
    init(_ line: UnsafeRawBufferPointer) throws(BatchFault) {
        var members = Members(line: line)
        do throws(JSONSyntaxError) { try JSONScanner.object(line, visitor: &members) } catch {
            guard let field = error.field else { throw BatchFault("invalid_json_line", Self.cause(of: error, in: line)) }
            throw BatchFault("duplicate_field", parameter: field, error.reason)
        }
        guard let customID = members.customID else {
            let advice = members.body == nil ? ". If the file is a table, give a model and a prompt (--model, --prompt)" : ""
            throw .missing("custom_id", "a string that identifies the request's result\(advice)")
        }
        guard members.method == "POST" else {
            throw BatchFault("invalid_method", parameter: "method", "`method` must be POST")
        }
        guard let route = Self.route(members.url ?? "") else {
            throw BatchFault(
                "invalid_url", parameter: "url",
                members.url.map { "`url` is \($0.prefix(200)), and must be one of \(Self.routeList)" }
                    ?? "`url` is missing: one of \(Self.routeList)")
        }
        guard let body = members.body else { throw .missing("body", "the request, an object") }
        let bytes = UnsafeRawBufferPointer(rebasing: line[body])
        do throws(JSONSyntaxError) { scan = try route.scan(bytes, contentTypes: [], isScreened: false) } catch {
            throw BatchFault("invalid_value", parameter: error.field ?? "body", "invalid request body: \(error.reason)")
        }
        guard let model = scan.model, !model.isEmpty else { throw .missing("model", "in the body") }
        do throws(UnmetRequirement) { try route.check(scan) } catch {
            throw BatchFault(
                error.isMissing ? "missing_required_parameter" : "invalid_value", parameter: error.field, error.message)
        }
        if route == .messages {
            do throws(MessagesValidationError) {
                try JSONOutline(object: bytes)?.withRoot(of: bytes) { (request) throws(MessagesValidationError) in
                    try MessagesValidationError.check(request, requiresMaxTokens: true)
                }
            } catch {
                throw BatchFault("invalid_value", parameter: error.place, "\(error.place): \(error.reason)")
            }
        }
        guard !scan.stream else {
            throw BatchFault("invalid_value", parameter: "stream", "batches do not support streaming: omit `stream`")
        }
        self.customID = customID
        self.body = body
        self.route = route
        self.model = JSONScanner.text(bytes, in: model)
    }

    /// Why a line is not a JSON object, in terms of how such files come about.
    private static func cause(of error: JSONSyntaxError, in line: UnsafeRawBufferPointer) -> String {
        let text = line.drop { $0 == 32 || $0 == 9 }
        // The offset may be that of the byte after the first of a word.
        let rest = line[min(error.offset, line.count)...]
        let around = line[max(min(error.offset, line.count) - 1, 0)...]
        func begins(_ bytes: Slice<UnsafeRawBufferPointer>, _ words: String...) -> Bool {
            words.contains { bytes.starts(with: $0.utf8) }
        }
        if begins(text, "```", "~~~") { return "this line is a Markdown fence: remove it" }
        if begins(text, "#", "//", "/*") || begins(rest, "#", "//", "/*") {
            return "this line has a comment, which JSON does not allow: remove it"
        }
        if line[..<rest.startIndex].last == 13 { return "the lines end with CR alone: save the file with LF or CRLF" }
        let place = "(at byte \(error.offset))"
        if begins(rest, "NaN", "Infinity", "-Infinity") || begins(around, "-Infinity") {
            return "this line has NaN or Infinity, which JSON does not allow \(place): write null or a number"
        }
        if begins(rest, "'", "True", "False", "None") {
            return "this line is Python, not JSON \(place): write it with json.dumps"
        }
        if begins(rest, "“", "”") { return "this line has curly quotes \(place): use straight ones" }
        if text.first != UInt8(ascii: "{") { return notAnObject }
        if rest.first == UInt8(ascii: ","), rest.allSatisfy({ $0 == UInt8(ascii: ",") || $0 == 32 }) {
            return "this line ends with a comma: write one request per line, without commas between them"
        }
        if rest.first == UInt8(ascii: "{"), line[..<rest.startIndex].last(where: { $0 != 32 }) == UInt8(ascii: "}") {
            return "a second object begins on this line \(place): write one request per line"
        }
        // Typical of pretty-printed JSON that spans several lines.
        return "this line is not a JSON object: \(error.reason) \(place)"
            + (rest.isEmpty ? "; each request must be on a single line" : "")
    }

    /// Parses a line held in an array.
    init(_ line: [UInt8]) throws(BatchFault) {
        self = try line.withUnsafeBytes { bytes in Result { () throws(BatchFault) in try BatchLine(bytes) } }.get()
    }

    private struct Members: JSONFieldVisitor {
        let line: UnsafeRawBufferPointer
        var customID: Range<Int>?
        var method: String?
        var url: String?
        var body: Range<Int>?
        private var keys: Set<String> = []

        init(line: UnsafeRawBufferPointer) { self.line = line }

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            let name = JSONScanner.text(line, in: key)
            // A duplicate key would be ambiguous.
            guard keys.insert(name).inserted else {
                throw JSONSyntaxError(offset: key.lowerBound, reason: "`\(name.prefix(100))` appears twice", field: name)
            }
            let text = kind == .string ? value.lowerBound + 1..<value.upperBound - 1 : nil
            switch name {
            case "custom_id":
                guard let text, (1...BatchLine.maxCustomIDBytes).contains(text.count) else {
                    throw JSONSyntaxError(
                        offset: value.lowerBound,
                        reason: "`custom_id` must be a string of 1 to \(BatchLine.maxCustomIDBytes) bytes", field: name)
                }
                customID = value
            case "method": method = text.map { JSONScanner.text(line, in: $0) }
            case "url": url = text.map { JSONScanner.text(line, in: $0) }
            case "body": if kind == .object { body = value }
            default: break
            }
        }
    }
}

extension BatchFault: Error {
    fileprivate static func missing(_ field: String, _ what: String) -> BatchFault {
        BatchFault("missing_required_parameter", parameter: field, "`\(field)` is missing: \(what)")
    }
}
