import Base

/// A server's or a gateway's error, parsed from any of its shapes: `{"error":{"code","message","info"}}`, nginx's
/// `{"error":"…","message","retry_after"}`, `{"detail":"…"}`, `{"detail":[{"type","loc","msg"}]}`, a web page or a line of text.
package struct ErrorBody: Equatable {
    package var status: Int
    /// Its own error code, such as `cluster_not_found`.
    package var code: ServerWords?
    package var message: ServerWords
    /// The invalid field of the request.
    package var parameter: ServerWords?
    package var retryAfterSeconds: Int?
    /// A gateway's details.
    package var info: WireValue?

    package init(status: Int, code: ServerWords? = nil, message: ServerWords) {
        self.status = status
        self.code = code
        self.message = message
    }

    /// - Parameter otherwise: The message to use if the body has none.
    package init(status: Int, body: [UInt8], otherwise: String? = nil) {
        self.init(status: status, message: ServerWords(otherwise ?? "the server answered \(status)"))
        guard let parsed = try? WireJSON.parse(body) else { return }
        // Gemini wraps its error in a list.
        let root = parsed.items?.first ?? parsed
        switch root["error"] {
        case .some(let error) where error.pairs != nil:
            code = error["code"]?.words
            message = error["message"]?.words ?? message
            info = error["info"]?.detached
            addFields(error["info"]?["errors"], pathKey: "field", messageKey: "message")
        case .string(let text):
            message = root["message"]?.words ?? ServerWords(text)
            retryAfterSeconds = root["retry_after"]?.scalarText?.split(separator: " ").first.flatMap { Int($0) }
        default:
            // SGLang, and vLLM before 0.10, have the message at the top.
            if let detail = root["detail"]?.words ?? root["message"]?.words {
                message = detail
                code = root["code"]?.words
                parameter = root["param"]?.words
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
        let code = error["code"]?.words
        let status = error["code"]?.integer ?? error["status"]?.integer ?? 500
        self.init(
            status: (400..<600).contains(status) ? status : 500, code: Int(code?.text ?? "") == nil ? code : nil,
            message: error["message"]?.words ?? "the server reported an error")
    }

    /// The message of an error in response to a request of the node itself, such as a poll, a probe or a start. It holds no user's text.
    package static func messageForOwnRequest(status: Int, body: [UInt8], otherwise: String? = nil) -> String {
        ErrorBody(status: status, body: body, otherwise: otherwise).message.text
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
        parameter = found.first.map { ServerWords($0.0) }
        let problems: String = found.map { $0.isEmpty ? $1 : "\($0): \($1)" }.joined(separator: "; ")
        message = "\(message): \(problems)"
    }
}

extension WireValue {
    /// A string, or a number formatted as text. Codes, times and locations may come as either.
    package var scalarText: String? { text ?? integer.map { "\($0)" } ?? number.map { "\($0)" } }

    /// The same, for a member of a server's error.
    package var words: ServerWords? { scalarText.map { ServerWords($0) } }
}

/// An `{"error":{…}}` body in OpenAI's format.
package func openAIError(message: String, type: String, parameter: String? = nil, code: String?) -> String {
    #"{"error":{"message":"# + jsonQuoted(message) + #","type":"# + jsonQuoted(type) + #","param":"#
        + jsonQuoted(parameter)
        + #","code":"# + jsonQuoted(code) + "}}"
}
