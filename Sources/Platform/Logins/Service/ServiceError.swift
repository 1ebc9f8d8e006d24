import Base
import Transport

/// Why a call to an identity provider or to Globus failed. Contains no secret and no token.
public struct ServiceError: Error, Sendable, Equatable, CustomStringConvertible {
    public enum Code: Sendable, Equatable {
        /// The connection failed or broke; the outcome is unknown.
        case unreachable
        /// 401: the credentials are wrong, or the token is no longer valid.
        case unauthorized
        /// 403, or a specific kind of login is required.
        case forbidden
        case notFound
        /// 429.
        case rateLimited
        /// Other 4xx.
        case badRequest
        /// 5xx.
        case unavailable
        /// The response is invalid.
        case protocolViolation
        /// A local problem, such as a secret that cannot be read.
        case configuration
    }

    public var code: Code
    /// One human-readable line: the service, the request and the outcome.
    public var message: String
    public var status: Int?
    public var retryAfterSeconds: Int?
    /// The service's own error code, such as `invalid_grant`.
    public var name: String?

    public init(_ code: Code, _ message: String, status: Int? = nil, retryAfterSeconds: Int? = nil, name: String? = nil) {
        self.code = code
        self.message = message
        self.status = status
        self.retryAfterSeconds = retryAfterSeconds
        self.name = name
    }

    public var description: String { message }

    /// Whether the same call may succeed later without intervention.
    public var isTransient: Bool {
        switch code {
        case .unreachable, .rateLimited, .unavailable, .protocolViolation: true
        default: false
        }
    }
}

extension ServiceError {
    package init(_ error: WebError, _ service: String) {
        self.init(.unreachable, "\(service): \(error.message)")
    }

    /// Builds the error from a non-2xx response.
    public init(_ response: WebResponse, _ service: String) {
        let body = WireValue.parseClaims(response.body)
        let first = body?["errors"]?.items?.first
        let name = [body?["code"], body?["error"], first?["code"]].lazy.compactMap { $0?.text }.first
        let details = [
            body?["message"], body?["reason"], body?["detail"], body?["error_description"], first?["detail"],
            first?["title"],
            first?["message"],
        ].lazy.compactMap { $0?.text }.first
        let code: Code =
            switch response.status {
            case _ where body?["authorization_parameters"]?.pairs != nil: .forbidden
            case 401: .unauthorized
            case 403: .forbidden
            case 404: .notFound
            case 429: .rateLimited
            case 400..<500: .badRequest
            case 500...: .unavailable
            default: .protocolViolation
            }
        let detail = [name, details].compactMap { $0 }.joined(separator: ": ")
        let excerpt = String(detail.unicodeScalars.prefix(Self.maxMessageCharacters)).withoutControlCharacters
        self.init(
            code, "\(service) answered \(response.status)\(detail.isEmpty ? "" : " (\(excerpt))")",
            status: response.status, retryAfterSeconds: Self.seconds(response.field("retry-after")), name: name)
    }

    /// Maximum number of characters passed on from a service's error text.
    private static let maxMessageCharacters = 200

    private static func seconds(_ text: String?) -> Int? {
        text.flatMap { Int($0) }.flatMap { (0...86_400).contains($0) ? $0 : nil }
    }
}
