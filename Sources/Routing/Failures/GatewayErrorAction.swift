import Base
import Dialects
import LocalModels

/// Classifies a FIRST gateway's error: either the request is at fault and the client gets the error, or the site is and another site may be
/// tried.
enum GatewayErrorAction {
    /// The final response to the request, with a body in OpenAI's format.
    case respond(status: Int, body: String)
    /// Another site may succeed. `operatorMessage` is for this site's operators.
    case failure(RoutingFailure, operatorMessage: String?)

    init(_ error: FirstError, retryAfterSeconds: Int?, site: String) {
        // The inference server's own response, if the gateway wrapped it in its message.
        if let upstream = UpstreamRefusal(inText: error.message) ?? UpstreamRefusal(relayedIn: error) {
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
        case 400 where error.code == "unsupported_framework" || error.code == "resource_spec_invalid":
            self = .failure(RoutingFailure(.unreachable, status: 502, summary), operatorMessage: summary)
        case 408:
            self = .failure(RoutingFailure(.deadline, status: 504, summary), operatorMessage: nil)
        case 429:
            let seconds = retryAfterSeconds ?? error.retryAfterSeconds ?? FirstGateway.retryAfterSeconds
            var failure = RoutingFailure(.overloaded, status: 429, summary, retryAfterSeconds: seconds)
            // A failure that carries a body does not end the search for another site.
            failure.upstreamResponse = (429, "application/json", Array(Self.body(error, type: "rate_limit_error").utf8))
            self = .failure(failure, operatorMessage: nil)
        case 503:
            self = .failure(
                RoutingFailure(
                    .noneRunning, status: 503, summary,
                    retryAfterSeconds: retryAfterSeconds ?? FirstGateway.retryAfterSeconds),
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
            var failure = RoutingFailure(
                .overloaded, status: 429, summary, retryAfterSeconds: FirstGateway.retryAfterSeconds)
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

    /// A gateway of version 2 passes a server's rejection on with its status, and with its body as the message.
    init?(relayedIn error: FirstError) {
        guard error.code == "internal_error", (400..<500).contains(error.status) else { return nil }
        status = error.status
        body = Self.openAIBody(error.message, status: status)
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
