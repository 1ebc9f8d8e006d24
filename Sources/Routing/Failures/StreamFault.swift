import Base
import Dialects
import LocalModels
import ServerProfiles
import Transport

/// Why a stream broke after it started.
struct StreamBreak: Sendable, Equatable {
    private static let opening = "The response was interrupted at site "

    /// One of the node's own codes, and its own words.
    var code: String
    var message: String
    var site: String
    /// What a server or another node has said. The caller gets that in place of `message`.
    var words: ServerWords?
    /// Set for the entry node, if servers have died under the request.
    var history: AttemptHistory?

    /// Whether the server rejected the request.
    var isRefusal: Bool { code == StreamErrorCode.refused || code == ContextOverflow.code }

    /// Whether the request itself has caused the break, so that it would break at any site.
    var isCausedByRequest: Bool {
        isRefusal || code == RoutingFailure.Kind.deadline.rawValue || code == RoutingFailure.Kind.crashedServers.rawValue
    }

    /// A node that has no memory for one user's response still serves others.
    var isFaultOfSite: Bool { !isCausedByRequest && code != RoutingFailure.Kind.overloaded.rawValue }

    /// The message for the client.
    func sentence(in dialect: Dialect) -> ServerWords {
        let reason = dialect.worded(words ?? ServerWords(message), code: ServerWords(code))
        return "\(Self.opening)\(site): \(reason)."
    }
}

extension StreamBreak {
    init(_ failure: RoutingFailure, site: String) {
        self.init(code: failure.kind.rawValue, message: failure.message, site: site)
        words = failure.words.map { ServerWords(failure.message, quoting: $0) }
    }

    /// The break that a stream reported.
    init(_ fault: StreamFault, site: String) {
        self.init(code: fault.code, message: fault.message, site: site, words: fault.words?.map(Self.reason))
        if isRefusal { message = "the server rejected the request" }
    }

    /// A node's report is a whole `sentence` already.
    private static func reason(in sentence: String) -> String {
        var reason = sentence[...]
        if reason.hasPrefix(opening), let colon = reason.firstRange(of: ": ") { reason = reason[colon.upperBound...] }
        return String(reason.hasSuffix(".") ? reason.dropLast() : reason)
    }
}

/// Why a stream is invalid from some event on.
struct StreamFault: Equatable {
    /// One of the node's own codes, and its own words.
    var code: String
    var message: String
    /// The message of the error event, if there was one.
    var words: ServerWords?
    /// The status and body with which the server would have reported it before the stream. Nil if there was no error event.
    var status: Int?
    var body: [UInt8] = []
    /// The dialect whose clients take the event as it is for the end of a broken stream.
    var endsStreamIn: [Dialect] = []
    /// What a node reports if its server has died.
    var history: AttemptHistory?

    static let aborted = StreamFault(code: "upstream_error", message: "the server aborted its response")
}

extension StreamFault {
    /// Parses an error event of any dialect, from a server or a node. Nil for any other event.
    init?(_ event: EventData.Event) {
        guard let data = event.data, event.bytes.contains(text: "\"error\""),
            let (type, error) = event.isSplit ? event.text.withUnsafeBytes(Self.error) : Self.error(in: data)
        else { return nil }
        self.init(type: type, error: error)
    }

    /// Parses the error that a whole response has although its status is 200. Nil if it has none.
    init?(body: UnsafeRawBufferPointer) {
        guard body.contains(text: "\"error\""), let (_, error) = Self.error(in: body) else { return nil }
        let isEmpty = error.text?.isEmpty ?? error.pairs?.isEmpty ?? true
        if isEmpty { return nil }
        self.init(type: nil, error: error)
    }

    private init(type: String?, error: WireValue) {
        let status = Self.status(of: error)
        let isFromNode = error["type"]?.text == "mesh_stream_interrupted"
        let statedCode = error["reason"]?.text ?? (isFromNode ? error["code"]?.text ?? "upstream_lost" : nil)
        let body = WireValue.members(["error": error]).json
        let knownCode = statedCode.flatMap { Self.isOwn(code: $0) ? $0 : nil } ?? StreamErrorCode.of(status: status)
        let code = ContextOverflow.isReported(status: status, body) ? ContextOverflow.code : knownCode
        let words = error.text.map { ServerWords($0) } ?? error["message"]?.words
        self.init(
            code: code, message: "the stream ended with the error \(code)", words: words?.prefix(2000), status: status,
            body: body)
        if isFromNode { history = error["history"]?.text.flatMap { AttemptHistory($0) } }
        // Clients do not get that member, so the event is written anew.
        guard history == nil else { return }
        if type == "response.failed" {
            endsStreamIn = [.responses]
        } else if isFromNode {
            endsStreamIn = type == "error" ? [.anthropic] : [.openAI, .first]
        }
    }

    /// Whether nodes write this code. Any other is a server's text.
    private static func isOwn(code: String) -> Bool {
        breakCodes.contains(code) || RoutingFailure.Kind(rawValue: code) != nil
    }

    private static let breakCodes: Set<String> = [
        StreamErrorCode.refused, "upstream_error", "upstream_lost", "upstream_stalled", "upstream_truncated",
        "upstream_incomplete", "upstream_event_too_large", "certificate_ended", "continuation_unfit",
    ]

    /// The fault without the key of its server. An event that quotes the key is written anew.
    func hidingSecrets(of server: InferenceServer?) -> StreamFault {
        guard let hiddenBody = server?.hidingSecrets(in: body), hiddenBody != body else { return self }
        var hidden = hiddenBody.withUnsafeBytes { StreamFault(body: $0) } ?? .aborted
        hidden.endsStreamIn = []
        return hidden
    }

    /// An event's type and error. Only that is parsed, because a failed response repeats all its output.
    private static func error(in data: UnsafeRawBufferPointer) -> (type: String?, error: WireValue)? {
        guard let root = JSONMembers(data, ["type", "object", "error", "response"]) else { return nil }
        let type = root.text("type")
        let found = (type == "response.failed" ? root.object("response", ["error"]) : root)?.json("error")
        guard found != nil || type == "error" || type == "response.failed" || root.text("object") == "error" else {
            return nil
        }
        return (
            type,
            (try? WireJSON.parse(found ?? data, limits: ParseLimits(bytes: RelayLimits.maxRejectionBytes))) ?? .members([:])
        )
    }

    /// The first error event among complete events, and its range.
    static func first(in events: UnsafeRawBufferPointer) -> (fault: StreamFault, range: Range<Int>)? {
        guard events.contains(text: "\"error\"") else { return nil }
        var rest = EventData(events)
        var start = 0
        while let event = rest.next() {
            if let fault = StreamFault(event) { return (fault, start..<start + event.bytes.count) }
            start += event.bytes.count
        }
        return nil
    }

    /// vLLM and SGLang put the status into `code`. The Messages and Responses APIs have only words for it.
    private static func status(of error: WireValue) -> Int {
        let code = error["code"]?.scalarText
        if let status = code.flatMap({ Int($0) }) ?? error["status"]?.integer, (400..<600).contains(status) { return status }
        return statuses[code ?? ""] ?? statuses[error["type"]?.text ?? ""] ?? 500
    }

    private static let statuses = [
        "invalid_request_error": 400, "BadRequestError": 400, "invalid_prompt": 400, "context_length_exceeded": 400,
        StreamErrorCode.refused: 400, "not_found_error": 404, "NotFoundError": 404, "request_too_large": 413,
        "rate_limit_error": 429, "rate_limit_exceeded": 429, "overloaded_error": 503, "mesh_stream_interrupted": 502,
    ]
}

/// Checks a stream for the faults that its kind of server can produce.
final class StreamValidator {
    let rules: ResponseRules
    private var sawFinishReason = false
    private(set) var fault: StreamFault?

    /// Returns nil if there is nothing to check.
    init?(_ rules: ResponseRules) {
        if rules == .openAI { return nil }
        self.rules = rules
    }

    /// Checks complete events.
    ///
    /// - Returns: the number of valid bytes. If that is less than all, `fault` has the reason.
    func validate(_ events: UnsafeRawBufferPointer) -> Int {
        var rest = EventData(events)
        var validBytes = 0
        while let event = rest.next() {
            fault = find(in: event)
            if fault != nil { break }
            validBytes += event.bytes.count
        }
        return validBytes
    }

    private func find(in event: EventData.Event) -> StreamFault? {
        guard let data = event.data else { return nil }
        if data.elementsEqual("[DONE]".utf8) {
            guard rules.needsFinishReason, !sawFinishReason else { return nil }
            return StreamFault(
                code: "upstream_truncated", message: "the server ended the stream before the answer was finished")
        }
        if rules.hasErrorEvents, let fault = StreamFault(event) { return fault }
        if !sawFinishReason { sawFinishReason = data.hasFinishReason }
        return nil
    }
}

extension UnsafeRawBufferPointer {
    /// Whether any choice of a chunk has a string `finish_reason`. Quotes inside strings are escaped, so a match can only be a member.
    var hasFinishReason: Bool {
        let name: StaticString = "\"finish_reason\":"
        var rest = self
        while let found = rest.offset(of: name) {
            rest = UnsafeRawBufferPointer(rebasing: rest[(found + name.utf8CodeUnitCount)...])
            if rest.first(where: { $0 != 32 }) == UInt8(ascii: "\"") { return true }
        }
        return false
    }
}

/// Extra checks for the responses of one kind of server.
public struct ResponseRules: Sendable, Equatable {
    /// A chat or completion stream that sends `[DONE]` without a preceding `finish_reason` was truncated.
    public var needsFinishReason = false
    /// Errors come as events of a stream with status 200: `{"object":"error",…}`.
    public var hasErrorEvents = false

    /// The rules for servers that end their streams properly.
    public static let openAI = ResponseRules()

    /// A gateway may end a stream as if it were complete after a silence, and report stream errors as events.
    public static let gateway: ResponseRules = {
        var rules = ResponseRules()
        rules.needsFinishReason = true
        rules.hasErrorEvents = true
        return rules
    }()
}

extension InferenceServer {
    var rules: ResponseRules { isGateway ? .gateway : .openAI }
}
