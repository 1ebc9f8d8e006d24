import Base

/// In whose words a client is told what went wrong.
public enum Dialect: Sendable {
    case openAI, anthropic
    /// OpenAI's responses, whose streams end with an event of their own.
    case responses
    /// Of the gateway that facilities have had before.
    case first

    /// An error that ends an answer without a stream.
    ///
    /// - Parameters:
    ///   - status: HTTP's.
    ///   - more: members after the others, each with a comma before it.
    public func error(
        status: Int, type: String, code: String?, parameter: String?, message: String, more: String = ""
    ) -> String {
        switch self {
        case .openAI, .responses:
            return
                #"{"error":{"message":\#(jsonQuoted(message)),"type":\#(jsonQuoted(type)),"param":\#(jsonQuoted(parameter)),"#
                + #""code":\#(jsonQuoted(code))\#(more)}}"#
        case .anthropic:
            // Their SDKs look for the code in the details, nodes where all have it.
            let details = code == nil ? "" : #","details":{"error_code":\#(jsonQuoted(code))}"#
            return #"{"type":"error","error":{"type":"\#(Self.anthropicType(status))","message":\#(jsonQuoted(message)),"#
                + #""code":\#(jsonQuoted(code))\#(details)\#(more)}}"#
        case .first:
            return #"{"error":{"code":\#(jsonQuoted(code)),"message":\#(jsonQuoted(message)),"info":{}\#(more)}}"#
        }
    }

    /// The type that Anthropic's API gives an error of a status; their SDKs go by the status.
    static func anthropicType(_ status: Int) -> String {
        switch status {
        case 401: "authentication_error"
        case 403: "permission_error"
        case 404: "not_found_error"
        case 413: "request_too_large"
        case 429: "rate_limit_error"
        case 503, 529: "overloaded_error"
        case 504: "timeout_error"
        case 500...: "api_error"
        default: "invalid_request_error"
        }
    }

    private static func openAIType(_ status: Int) -> String {
        switch status {
        case 429: "rate_limit_error"
        case 500...: "server_error"
        default: "invalid_request_error"
        }
    }

    /// A server's or another node's own error in this dialect; what has the shape already stays as it is.
    public func reshaped(_ body: [UInt8], status: Int) -> [UInt8] {
        let root = try? WireJSON.parse(body)
        var told = FirstError(status: status, body: body, otherwise: "the inference server answered \(status)")
        switch self {
        // SGLang, TGI and FastAPI have shapes of their own, of which OpenAI's SDKs show no more than the status.
        case .openAI, .responses:
            if root?["error"]?["message"]?.text != nil { return body }
            let type = root?["error_type"]?.text ?? root?["type"]?.text ?? Self.openAIType(status)
            return Array(
                error(status: status, type: type, code: told.code, parameter: told.parameter, message: told.message).utf8)
        case .anthropic where root?["type"]?.text == "error": return body
        case .first where root?["error"]?["info"] != nil: return body
        // vLLM's code is the status again; this is FIRST's for whatever a server says.
        case .first where told.code.flatMap({ Int($0) }) != nil || told.code == nil: told.code = "internal_endpoint_error"
        default: break
        }
        // llama.cpp's code is the status once more: what went wrong is in its type.
        let code = told.code.flatMap { Int($0) == nil ? $0 : nil } ?? root?["error"]?["type"]?.text
        return Array(
            error(status: status, type: "", code: code, parameter: told.parameter, message: told.message).utf8)
    }

    /// The event that ends a stream which cannot go on: never a silent cut, never a false end.
    ///
    /// - Parameters:
    ///   - error: the members of the error object, in OpenAI's order, without its braces.
    ///   - stream: what the client has of it.
    func lastEvent(_ error: String, of stream: BrokenStream = BrokenStream()) -> String {
        switch self {
        case .openAI, .first: "data: {\"error\":{\(error)}}\n\n"
        case .anthropic: "event: error\ndata: {\"type\":\"error\",\"error\":{\(error)}}\n\n"
        case .responses: stream.failed(error)
        }
    }
}

/// What the event must name that says that a response has failed.
struct BrokenStream {
    var requestID = ""
    var model = ""
    /// Events that the client has.
    var events = 0

    /// OpenAI's codes for a failed response. Clients such as Codex try again after any that they do not know.
    private static let codes: Set<String> = [
        "server_error", "rate_limit_exceeded", "invalid_prompt", "context_length_exceeded", "insufficient_quota",
    ]

    static func code(_ code: String?) -> String { code.flatMap { codes.contains($0) ? $0 : nil } ?? "server_error" }

    fileprivate func failed(_ members: String) -> String {
        var error = (try? WireJSON.parse("{\(members)}")) ?? .members([:])
        let reason = error["code"] ?? .null
        error = error.with("code", .string(Self.code(reason.text))).with("reason", reason)
        let frame = ResponseFrame(request: .members([:]), name: String(requestID.dropFirst(4)), createdAt: 0)
        let event = WireValue.members([
            "type": .string("response.failed"), "sequence_number": .integer(Int64(events)),
            "response": frame.object(.failed, model: model, error: error),
        ])
        return "event: response.failed\ndata: \(String(decoding: event.json, as: UTF8.self))\n\n"
    }
}
