import Base

/// The API format in which errors are reported to a client.
public enum Dialect: Sendable {
    case openAI, anthropic
    /// OpenAI's Responses API, whose streams end with a dedicated event.
    case responses
    /// The FIRST gateway, which facilities already use.
    case first

    /// The error body of a non-streamed response.
    ///
    /// - Parameters:
    ///   - status: The HTTP status.
    ///   - more: Extra JSON members to append, each preceded by a comma.
    public func error(
        status: Int, type: String, code: String?, parameter: String?, message: String, more: String = ""
    ) -> String {
        let message = worded(message, code: code)
        switch self {
        case .openAI, .responses:
            return
                #"{"error":{"message":\#(jsonQuoted(message)),"type":\#(jsonQuoted(type)),"param":\#(jsonQuoted(parameter)),"#
                + #""code":\#(jsonQuoted(code))\#(more)}}"#
        case .anthropic:
            // Anthropic's SDKs read the code from `details`; nodes read it from `code`, as in every dialect.
            let details = code == nil ? "" : #","details":{"error_code":\#(jsonQuoted(code))}"#
            return #"{"type":"error","error":{"type":"\#(Self.anthropicType(status))","message":\#(jsonQuoted(message)),"#
                + #""code":\#(jsonQuoted(code))\#(details)\#(more)}}"#
        case .first:
            return #"{"error":{"code":\#(jsonQuoted(code)),"message":\#(jsonQuoted(message)),"info":{}\#(more)}}"#
        }
    }

    /// An error's message in the words by which this dialect's clients recognize it.
    func worded(_ message: String, code: String?) -> String {
        code == ContextOverflow.code ? ContextOverflow.message(message, in: self) : message
    }

    /// Anthropic's error type for an HTTP status; their SDKs rely on the status.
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

    /// Converts a server's or another node's error to this dialect. A body already in this format is unchanged.
    package func reshaped(_ body: [UInt8], status: Int, overflowPhrases: [StaticString]) -> [UInt8] {
        let root = try? WireJSON.parse(body)
        var parsed = ErrorBody(status: status, body: body, otherwise: "the inference server answered \(status)")
        if self != .first, ContextOverflow.isReported(status: status, body, serverPhrases: overflowPhrases) {
            let text = error(
                status: 400, type: "invalid_request_error", code: ContextOverflow.code,
                parameter: root?["error"]?["param"]?.text ?? parsed.parameter?.text, message: parsed.message.text)
            return Array(text.utf8)
        }
        if self == .anthropic, status == 400, let message = ImageRefusal.anthropicMessage(ofLimit: parsed.message.text) {
            return Array(
                error(status: status, type: "", code: "unsupported_by_model", parameter: nil, message: message).utf8)
        }
        switch self {
        // SGLang, TGI and FastAPI have their own formats, for which OpenAI's SDKs show only the status.
        case .openAI, .responses:
            if root?["error"]?["message"]?.text != nil { return body }
            let type = root?["error_type"]?.text ?? root?["type"]?.text ?? Self.openAIType(status)
            return Array(
                error(
                    status: status, type: type, code: parsed.code?.text, parameter: parsed.parameter?.text,
                    message: parsed.message.text
                )
                .utf8)
        // vLLM's own route has the shape, but Python's names for the types.
        case .anthropic where root?["type"]?.text == "error" && root?["error"]?["type"]?.text?.hasSuffix("Error") != true:
            return body
        case .first where root?["error"]?["info"] != nil: return body
        // vLLM's code only repeats the status; FIRST uses this code for any error from a server.
        case .first
        where parsed.code.flatMap({ Int($0.text) }) != nil || [nil, ContextOverflow.code].contains(parsed.code?.text):
            parsed.code = "internal_endpoint_error"
        default: break
        }
        // llama.cpp's code only repeats the status; the cause is in its type.
        let code = parsed.code.flatMap { Int($0.text) == nil ? $0.text : nil } ?? root?["error"]?["type"]?.text
        return Array(
            error(status: status, type: "", code: code, parameter: parsed.parameter?.text, message: parsed.message.text).utf8
        )
    }

    /// The final event of a stream that cannot continue, so that it is neither cut silently nor looks complete.
    ///
    /// - Parameters:
    ///   - error: The members of the error object, in OpenAI's order, without the braces.
    ///   - stream: What the client has received so far.
    func lastEvent(_ error: String, of stream: BrokenStream = BrokenStream()) -> String {
        switch self {
        case .openAI, .first: "data: {\"error\":{\(error)}}\n\n"
        case .anthropic: "event: error\ndata: {\"type\":\"error\",\"error\":{\(error)}}\n\n"
        case .responses: stream.failed(error)
        }
    }
}

/// The context needed for a `response.failed` event.
package struct BrokenStream {
    private let requestID: String
    private let model: String
    private let events: Int

    /// - Parameter events: The number of events already sent to the client.
    package init(requestID: String = "", model: String = "", events: Int = 0) {
        self.requestID = requestID
        self.model = model
        self.events = events
    }

    /// OpenAI's codes for a failed response. Clients such as Codex retry after any unknown code.
    private static let codes: Set<String> = [
        "server_error", "rate_limit_exceeded", "invalid_prompt", "context_length_exceeded", "insufficient_quota",
    ]

    static func code(_ code: String?) -> String { code.flatMap { codes.contains($0) ? $0 : nil } ?? "server_error" }

    fileprivate func failed(_ members: String) -> String {
        var error = (try? WireJSON.parse("{\(members)}")) ?? .members([:])
        let reason = error["code"] ?? .null
        error = error.with("code", .string(Self.code(reason.text))).with("reason", reason)
        let frame = ResponseFrame(request: .members([:]), name: String(requestID.dropFirst(4)), createdAt: 0)
        let failed = WireValue.members([
            "type": .string("response.failed"), "sequence_number": .integer(Int64(max(events, 1))),
            "response": frame.object(.failed, model: model, error: error),
        ])
        guard events == 0 else { return Self.event(failed) }
        // OpenAI's SDKs raise only this event, and expect no other before `response.created`.
        let raised = WireValue.members([
            "type": .string("error"), "sequence_number": .integer(0), "code": reason, "message": error["message"] ?? .null,
            "param": .null, "error": error.with("code", reason),
        ])
        return Self.event(raised) + Self.event(failed)
    }

    private static func event(_ data: WireValue) -> String {
        "event: \(data["type"]?.text ?? "")\ndata: \(String(decoding: data.json, as: UTF8.self))\n\n"
    }
}

extension ErrorBody {
    /// The code by which clients know the error.
    func clientCode(overflowPhrases: [StaticString]) -> String? {
        ContextOverflow.isReported(status: status, Array(message.text.utf8), serverPhrases: overflowPhrases)
            ? ContextOverflow.code : code?.text
    }
}

/// A node's code for an error that a server reports within a stream.
package enum StreamErrorCode {
    /// The server rejected the request.
    package static let refused = "upstream_refused"

    package static func of(status: Int) -> String {
        (400..<500).contains(status) && status != 429 ? refused : "upstream_error"
    }
}
