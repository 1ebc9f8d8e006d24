import Base

/// An inference server's error response, recovered from the exception text of FIRST's function: `API request failed with status code: 400`, then
/// lines with `Response text: {…}` and `Response headers: {…}`.
package struct UpstreamRefusal: Equatable {
    package var status: Int
    /// The body in OpenAI's format; unchanged if it already had that format.
    package var body: [UInt8]

    package init?(in words: ServerWords) {
        guard let response = UpstreamErrorResponse(message: PythonException(text: words.text).message),
            response.status >= 400
        else { return nil }
        status = response.status
        body = Array(Self.openAIBody(response.body ?? "", status: status).utf8)
    }

    /// A gateway of version 2 passes a server's rejection on with its status, and with its body as the message.
    package init?(relayedIn error: ErrorBody) {
        guard error.code == "internal_error", (400..<500).contains(error.status) else { return nil }
        status = error.status
        body = Array(Self.openAIBody(error.message.text, status: status).utf8)
    }

    private static func openAIBody(_ text: String, status: Int) -> String {
        let type = status < 500 ? "invalid_request_error" : "server_error"
        guard let root = try? WireJSON.parse(text), root.pairs != nil else {
            return openAIError(message: text, type: type, code: nil)
        }
        if root["error"]?.pairs != nil { return text }
        // The error format of older vLLM versions.
        return openAIError(
            message: root["message"]?.scalarText ?? root["detail"]?.scalarText ?? text,
            type: root["type"]?.scalarText ?? type,
            parameter: root["param"]?.scalarText, code: root["code"]?.scalarText)
    }
}
