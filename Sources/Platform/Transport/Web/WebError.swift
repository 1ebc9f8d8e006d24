import Base
import CCurl

/// Why a call produced no response. It never contains secrets.
public struct WebError: Error, Sendable, CustomStringConvertible {
    /// The machine-readable kind of failure.
    public enum Code: Sendable {
        /// The URL is invalid or not http or https, or a header cannot be sent.
        case badURL
        /// Connecting failed: DNS, network or proxy.
        case unreachable
        /// The TLS handshake failed: a bad certificate or no parameters in common.
        case tls
        /// `WebRequest.timeoutSeconds` or the connect timeout passed.
        case timedOut
        /// The response exceeds the size limit.
        case tooLarge
        /// The connection broke, or the response is not HTTP.
        case broken
        /// The calling task was cancelled.
        case cancelled
        /// More calls at once than `WebClientSettings.maxCalls`.
        case tooManyCalls
    }

    public let code: Code
    public let message: String
    /// False when it is certain that the server has seen nothing of the request, so that it may be sent again.
    public let mayHaveArrived: Bool

    public init(_ code: Code, _ message: String, mayHaveArrived: Bool) {
        self.code = code
        self.message = message
        self.mayHaveArrived = mayHaveArrived
    }

    public var description: String { message }
}

extension WebError {
    static func cancelled(mayHaveArrived: Bool) -> WebError {
        WebError(.cancelled, "the call was cancelled", mayHaveArrived: mayHaveArrived)
    }

    static func unsendable(_ what: String) -> WebError {
        WebError(.badURL, "a call to another service cannot be made: \(what)", mayHaveArrived: false)
    }

    static let noMemory = WebError(.unreachable, "no memory for a call to another service", mayHaveArrived: false)

    /// Converts a libcurl result to an error.
    ///
    /// - Parameters:
    ///   - name: host and port.
    ///   - hasSent: whether any byte of the request was sent.
    ///   - reason: libcurl's message. It is only used for failures before the request, when it cannot contain secrets.
    static func of(
        _ result: CURLcode, _ refusal: WebResponseReader.Refusal?, _ name: String, hasSent: Bool, reason: String
    ) -> WebError {
        switch refusal {
        case .tooLarge: return WebError(.tooLarge, "the response from \(name) is longer than allowed", mayHaveArrived: true)
        case .headTooLarge:
            return WebError(.tooLarge, "the response from \(name) has more header fields than allowed", mayHaveArrived: true)
        case nil: break
        }
        let detail =
            reason.isEmpty
            ? String(cString: curl_easy_strerror(result)) : printable(reason.utf8, limit: WebLimits.maxReasonCharacters)
        switch result {
        // libcurl also uses these codes for a response that is not HTTP.
        case CURLE_URL_MALFORMAT where !hasSent, CURLE_UNSUPPORTED_PROTOCOL where !hasSent:
            return WebError(.badURL, "\(name): \(String(cString: curl_easy_strerror(result)))", mayHaveArrived: false)
        case CURLE_COULDNT_RESOLVE_HOST, CURLE_COULDNT_RESOLVE_PROXY, CURLE_COULDNT_CONNECT, CURLE_PROXY:
            return WebError(.unreachable, "cannot connect to \(name): \(detail)", mayHaveArrived: false)
        case CURLE_SSL_CONNECT_ERROR, CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE, CURLE_SSL_CERTPROBLEM,
            CURLE_SSL_CIPHER, CURLE_SSL_ISSUER_ERROR, CURLE_SSL_ENGINE_INITFAILED:
            return WebError(.tls, "no TLS with \(name): \(detail)", mayHaveArrived: hasSent)
        case CURLE_OPERATION_TIMEDOUT where hasSent:
            return WebError(.timedOut, "\(name) sent no data for too long", mayHaveArrived: true)
        case CURLE_OPERATION_TIMEDOUT:
            // The whole call has its own deadline; libcurl's covers only the connection.
            return WebError(.timedOut, "no connection to \(name) in time", mayHaveArrived: false)
        case CURLE_RECV_ERROR where !hasSent:
            return WebError(.unreachable, "cannot connect to \(name): \(detail)", mayHaveArrived: false)
        default:
            return WebError(
                .broken, "the connection to \(name) broke: \(String(cString: curl_easy_strerror(result)))",
                mayHaveArrived: true)
        }
    }

    /// Adds the proxy's name and advice to an error that the proxy may have caused.
    func addingProxy(_ proxy: String?, hasSent: Bool, reason: String) -> WebError {
        guard let proxy, !hasSent else { return self }
        let hint =
            if reason.contains("response 407") {
                "it requires credentials: set proxy.userFile and proxy.passwordFile"
            } else if reason.contains("response 403") {
                "it refuses that host: ask its administrator to allow CONNECT to that host"
            } else if code == .tls {
                "if it inspects TLS, ask the network team to exempt that host and port"
            } else {
                "is the proxy up, and may it connect there?"
            }
        return WebError(code, "\(message) (through proxy \(proxy); \(hint))", mayHaveArrived: mayHaveArrived)
    }
}
