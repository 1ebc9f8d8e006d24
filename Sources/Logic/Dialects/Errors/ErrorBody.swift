import Base

/// A server's or a gateway's error, parsed from any of its shapes: `{"error":{"code","message","info"}}`, nginx's
/// `{"error":"…","message","retry_after"}`, `{"detail":"…"}`, `{"detail":[{"type","loc","msg"}]}`, a web page or a line of text.
package struct ErrorBody: Equatable {
    package var status: Int
    /// Its own error code, such as `cluster_not_found`.
    package var code: String?
    package var message: String
    /// The invalid field of the request.
    package var parameter: String?
    package var retryAfterSeconds: Int?
    /// A gateway's details.
    package var info: WireValue?

    package init(status: Int, code: String? = nil, message: String) {
        self.status = status
        self.code = code
        self.message = message
    }

    /// - Parameter otherwise: The message to use if the body has none.
    package init(status: Int, body: [UInt8], otherwise: String? = nil) {
        self.init(status: status, message: otherwise ?? "the server answered \(status)")
        guard let parsed = try? WireJSON.parse(body) else { return }
        // Gemini wraps its error in a list.
        let root = parsed.items?.first ?? parsed
        switch root["error"] {
        case .some(let error) where error.pairs != nil:
            code = error["code"]?.scalarText
            message = error["message"]?.scalarText ?? message
            info = error["info"]?.detached
            addFields(error["info"]?["errors"], pathKey: "field", messageKey: "message")
        case .string(let text):
            message = root["message"]?.scalarText ?? text
            retryAfterSeconds = root["retry_after"]?.scalarText?.split(separator: " ").first.flatMap { Int($0) }
        default:
            // SGLang, and vLLM before 0.10, have the message at the top.
            if let detail = root["detail"]?.scalarText ?? root["message"]?.scalarText {
                message = detail
                code = root["code"]?.scalarText
                parameter = root["param"]?.scalarText
            } else if let detail = root["detail"] ?? root["message"]?["detail"] {
                message = "the server rejected the request as invalid"
                addFields(detail, pathKey: "loc", messageKey: "msg")
            }
        }
    }

    /// Parses an error event of a stream: `{"object":"error","message",…,"code"}`, or an inference server's own `{"error":{…}}`. nil if the event
    /// is not an error.
    package init?(event: WireValue) {
        let error: WireValue
        if event["object"]?.text == "error" {
            error = event
        } else if let inner = event["error"], inner.isObject {
            error = inner
        } else {
            return nil
        }
        let code = error["code"]?.scalarText
        let status = error["code"]?.integer ?? error["status"]?.integer ?? 500
        self.init(
            status: (400..<600).contains(status) ? status : 500, code: Int(code ?? "") == nil ? code : nil,
            message: error["message"]?.scalarText ?? "the server reported an error")
    }

    /// Appends the first few field errors to the message.
    private mutating func addFields(_ errors: WireValue?, pathKey: String, messageKey: String) {
        let found = (errors?.items ?? []).prefix(5).compactMap { error -> (String, String)? in
            guard let problem = error[messageKey]?.scalarText else { return nil }
            // FastAPI's `loc` begins with where the field is, and Ninja adds the name of its own argument.
            let path =
                error[pathKey]?.scalarText
                ?? (error[pathKey]?.items ?? []).compactMap(\.scalarText)
                .filter { $0 != "body" && $0 != "payload" }.joined(separator: ".")
            return (path, problem)
        }
        guard !found.isEmpty else { return }
        parameter = found.first?.0
        message += ": " + found.map { $0.isEmpty ? $1 : "\($0): \($1)" }.joined(separator: "; ")
    }
}

extension WireValue {
    /// A string, or a number formatted as text. Codes, times and locations may come as either.
    package var scalarText: String? { text ?? integer.map { "\($0)" } ?? number.map { "\($0)" } }
}

/// An `{"error":{…}}` body in OpenAI's format.
package func openAIError(message: String, type: String, parameter: String? = nil, code: String?) -> String {
    #"{"error":{"message":"# + jsonQuoted(message) + #","type":"# + jsonQuoted(type) + #","param":"#
        + jsonQuoted(parameter)
        + #","code":"# + jsonQuoted(code) + "}}"
}
