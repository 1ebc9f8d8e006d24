import Base
import Dialects
import ServerProfiles

/// Classifies a gateway's error: either the request is at fault and the client gets the error, or the site is and another site may be
/// tried.
enum GatewayErrorAction {
    /// The final response to the request, with a body in OpenAI's format.
    case respond(status: Int, body: [UInt8])
    /// Another site may succeed. `operatorMessage` is for this site's operators.
    case failure(RoutingFailure, operatorMessage: String?)

    init(_ error: ErrorBody, of gateway: any GatewayProfile, retryAfterSeconds: Int?, site: String) {
        let summary = "the \(gateway.name) of site \(site) answered \(error.status)"
        func quoting(_ kind: RoutingFailure.Kind, _ status: Int, _ message: String, retry: Int? = nil) -> RoutingFailure {
            var failure = RoutingFailure(kind, status: status, message, retryAfterSeconds: retry)
            failure.words = error.message
            return failure
        }
        let seconds = retryAfterSeconds ?? error.retryAfterSeconds ?? GatewayError.retryAfterSeconds
        switch gateway.meaning(of: error) {
        case .relayed(let status, let body):
            self = .relaying(
                status: status, body: body,
                summary: "the inference server behind the \(gateway.name) of site \(site) answered \(status)")
        case .accountRefused:
            let message = "the \(gateway.name) refuses site \(site)'s own account for this model"
            self = .failure(quoting(.unreachable, 502, message), operatorMessage: message)
        case .misconfigured: self = .failure(quoting(.unreachable, 502, summary), operatorMessage: summary)
        case .overAccountLimit:
            let body = ErrorBody(
                status: 413, code: "request_too_large", message: ServerWords(summary, quoting: error.message)
            )
            .openAI(type: "invalid_request_error")
            self = .failure(
                RoutingFailure(ServerError(status: 413, body: body), .tooLargeForSite, site: site), operatorMessage: nil)
        case .timedOut: self = .failure(quoting(.deadline, 504, summary), operatorMessage: nil)
        case .rateLimited:
            var failure = RoutingFailure(.overloaded, status: 429, summary, retryAfterSeconds: seconds)
            // A failure that carries a body does not end the search for another site.
            failure.upstreamResponse = (429, "application/json", error.openAI(type: "rate_limit_error"))
            self = .failure(failure, operatorMessage: nil)
        case .unavailable: self = .failure(quoting(.noneRunning, 503, summary, retry: seconds), operatorMessage: nil)
        case .badRequest: self = .respond(status: error.status, body: error.openAI(type: "invalid_request_error"))
        case .broken:
            let status = (500..<600).contains(error.status) ? error.status : 502
            self = .failure(quoting(.unreachable, status, summary), operatorMessage: nil)
        }
    }

    /// Classifies an inference server's response as if no gateway were in between.
    private static func relaying(status: Int, body: [UInt8], summary: String) -> Self {
        var failure: RoutingFailure
        switch status {
        case 401, 403: return .failure(RoutingFailure(.unreachable, status: 502, summary), operatorMessage: summary)
        case 429:
            failure = RoutingFailure(.overloaded, status: 429, summary, retryAfterSeconds: GatewayError.retryAfterSeconds)
        case 400..<500: return .respond(status: status, body: body)
        default: failure = RoutingFailure(.unreachable, status: status, summary)
        }
        failure.upstreamResponse = (status, "application/json", body)
        return .failure(failure, operatorMessage: nil)
    }
}
