import Base

/// A FIRST gateway's error, parsed from any of its shapes: `{"error":{"code","message","info"}}`, nginx's
/// `{"error":"…","message","retry_after"}`, `{"detail":"…"}`, `{"detail":[{"type","loc","msg"}]}`, a web page or a line of text.
package struct FirstError: Equatable {
    var status: Int
    /// FIRST's own error code, such as `cluster_not_found`.
    var code: String?
    package var message: String
    /// The invalid field of the request.
    var parameter: String?
    var retryAfterSeconds: Int?

    init(status: Int, code: String? = nil, message: String) {
        self.status = status
        self.code = code
        self.message = message
    }

    /// - Parameter otherwise: The message to use if the body has none.
    package init(status: Int, body: [UInt8], otherwise: String? = nil) {
        self.init(status: status, message: otherwise ?? "the FIRST gateway answered \(status)")
        guard let root = try? WireJSON.parse(body) else { return }
        switch root["error"] {
        case .some(let error) where error.pairs != nil:
            code = error["code"]?.scalarText
            message = error["message"]?.scalarText ?? message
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
            } else if let detail = root["detail"] {
                message = "the FIRST gateway rejected the request as invalid"
                addFields(detail, pathKey: "loc", messageKey: "msg")
            }
        }
    }

    /// Parses an error event of a stream: `{"object":"error","message",…,"code"}`, or an inference server's own `{"error":{…}}`. nil if the event
    /// is not an error.
    init?(event: WireValue) {
        let error: WireValue
        if event["object"]?.text == "error" {
            error = event
        } else if let inner = event["error"], inner.pairs != nil {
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
    var scalarText: String? { text ?? integer.map { "\($0)" } ?? number.map { "\($0)" } }
}

/// Classifies a FIRST gateway's error: either the request is at fault and the client gets the error, or the site is and another site may be
/// tried.
enum GatewayErrorAction {
    /// The final response to the request, with a body in OpenAI's format.
    case respond(status: Int, body: String)
    /// Another site may succeed. `operatorMessage` is for this site's operators.
    case failure(RoutingFailure, operatorMessage: String?)

    /// The wait in seconds when an overloaded gateway gives none.
    static let retryAfterSeconds = 5

    init(_ error: FirstError, retryAfterSeconds: Int?, site: String) {
        // The inference server's own response, if the gateway wrapped it in its message.
        if let upstream = UpstreamRefusal(inText: error.message) {
            self.init(upstream, site: site)
            return
        }
        let summary = "the FIRST gateway of site \(site): \(error.message)"
        switch error.status {
        case 401, 403:
            let message = "the FIRST gateway refuses site \(site)'s own account for this model: \(error.message)"
            self = .failure(RoutingFailure(.unreachable, status: 502, message), operatorMessage: message)
        case 404, 405, 501:
            self = .failure(RoutingFailure(.unreachable, status: 502, summary), operatorMessage: summary)
        case 400 where error.code == "unsupported_framework":
            self = .failure(RoutingFailure(.unreachable, status: 502, summary), operatorMessage: summary)
        case 408:
            self = .failure(RoutingFailure(.deadline, status: 504, summary), operatorMessage: nil)
        case 429:
            let seconds = retryAfterSeconds ?? error.retryAfterSeconds ?? Self.retryAfterSeconds
            var failure = RoutingFailure(.overloaded, status: 429, summary, retryAfterSeconds: seconds)
            // A failure that carries a body does not end the search for another site.
            failure.upstreamResponse = (429, "application/json", Array(Self.body(error, type: "rate_limit_error").utf8))
            self = .failure(failure, operatorMessage: nil)
        case 503:
            self = .failure(
                RoutingFailure(
                    .noneRunning, status: 503, summary, retryAfterSeconds: retryAfterSeconds ?? Self.retryAfterSeconds),
                operatorMessage: nil)
        case 400..<500:
            self = .respond(status: error.status, body: Self.body(error, type: "invalid_request_error"))
        default:
            let status = (500..<600).contains(error.status) ? error.status : 502
            self = .failure(RoutingFailure(.unreachable, status: status, summary), operatorMessage: nil)
        }
    }

    /// Classifies an inference server's response as if no gateway were in between.
    private init(_ upstream: UpstreamRefusal, site: String) {
        let summary = "the inference server behind the FIRST gateway of site \(site) answered \(upstream.status)"
        switch upstream.status {
        case 401, 403:
            self = .failure(RoutingFailure(.unreachable, status: 502, summary), operatorMessage: summary)
        case 429:
            var failure = RoutingFailure(.overloaded, status: 429, summary, retryAfterSeconds: Self.retryAfterSeconds)
            failure.upstreamResponse = (429, "application/json", Array(upstream.body.utf8))
            self = .failure(failure, operatorMessage: nil)
        case 400..<500:
            self = .respond(status: upstream.status, body: upstream.body)
        default:
            var failure = RoutingFailure(.unreachable, status: upstream.status, summary)
            failure.upstreamResponse = (upstream.status, "application/json", Array(upstream.body.utf8))
            self = .failure(failure, operatorMessage: nil)
        }
    }

    private static func body(_ error: FirstError, type: String) -> String {
        openAIError(message: error.message, type: type, parameter: error.parameter, code: error.code)
    }
}

/// An `{"error":{…}}` body in OpenAI's format.
func openAIError(message: String, type: String, parameter: String? = nil, code: String?) -> String {
    #"{"error":{"message":"# + jsonQuoted(message) + #","type":"# + jsonQuoted(type) + #","param":"#
        + jsonQuoted(parameter)
        + #","code":"# + jsonQuoted(code) + "}}"
}

/// An inference server's error response, recovered from the exception text of FIRST's function: `API request failed with status code: 400`, then
/// lines with `Response text: {…}` and `Response headers: {…}`.
struct UpstreamRefusal: Equatable {
    var status: Int
    /// The body in OpenAI's format; unchanged if it already had that format.
    var body: String

    init?(inText text: String) {
        guard let response = UpstreamErrorResponse(message: PythonException(text: text).message), response.status >= 400
        else { return nil }
        status = response.status
        body = Self.openAIBody(response.body ?? "", status: status)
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
