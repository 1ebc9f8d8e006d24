public import Routing
public import Transport

/// An error as a client is told of it, in OpenAI's shape.
public struct APIError: Error, Sendable {
    public var status: Int
    public var type: String
    public var code: String?
    public var parameter: String?
    public var message: String
    public var retryAfterSeconds: Int?
    /// The same more finely, where it is known so.
    public var retryAfterMilliseconds: Int?
    /// Clients that try again by themselves are told not to.
    public var isFinal = false
    /// When the model is expected to run; nil: nobody has told.
    public var etaSeconds: Double?
    /// No site runs the model: when one will is part of the answer, known or not.
    public var tellsEta = false
    /// A JSON object of what else there is to say, for which FIRST's shape has a place.
    public var info = "{}"
    /// Methods that the route has, for 405.
    public var allow: String?
    /// What `WWW-Authenticate` says (RFC 6750 §3, RFC 9728 §5.1); nil: `Bearer` for a 401, nothing for others.
    public var challenge: String?
    /// A JSON object whose members stand beside `error`: Globus's form of what a new login must bring.
    var loginRequirements: String?

    public init(
        _ status: Int, type: String = "invalid_request_error", code: String?, parameter: String? = nil, _ message: String,
        retryAfterSeconds: Int? = nil, allow: String? = nil
    ) {
        self.status = status
        self.type = type
        self.code = code
        self.parameter = parameter
        self.message = message
        self.retryAfterSeconds = retryAfterSeconds
        self.allow = allow
    }

    init(_ failure: RoutingFailure) {
        let type: String
        switch failure.status {
        case 400, 404: type = "invalid_request_error"
        case 403: type = "permission_error"
        case 429: type = "rate_limit_error"
        default: type = "server_error"
        }
        self.init(
            failure.status, type: type, code: failure.kind.rawValue, parameter: failure.status < 500 ? "model" : nil,
            failure.message,
            retryAfterSeconds: failure.retryAfterSeconds)
        etaSeconds = failure.etaSeconds
        tellsEta = failure.kind == .noneRunning
        if failure.kind.isQuota { isOfQuota(failure) }
    }

    public init(_ error: HTTPSyntaxError) {
        switch error.status {
        case 413: self.init(413, code: "request_too_large", error.reason)
        case 503: self.init(503, type: "server_error", code: "mesh_overloaded", error.reason, retryAfterSeconds: 2)
        default: self.init(error.status, code: "bad_http", error.reason)
        }
    }

    /// A body that is no inference request.
    init(_ error: JSONSyntaxError) {
        self.init(
            400, code: error.field == nil ? "invalid_json" : "invalid_value", parameter: error.field,
            "the body is not a request: \(error.reason) (at byte \(error.offset))")
    }

    init(_ unmet: UnmetDemand) {
        self.init(
            400, code: unmet.isMissing ? "missing_required_parameter" : "invalid_type", parameter: unmet.field, unmet.message
        )
    }

    /// As OpenAI's API says it.
    var body: String { body(.openAI) }

    func body(_ dialect: Dialect) -> String {
        guard let loginRequirements else { return plainBody(dialect) }
        return "\(plainBody(dialect).dropLast()),\(loginRequirements.dropFirst())"
    }

    private func plainBody(_ dialect: Dialect) -> String {
        if dialect == .first { return firstBody }
        let eta = tellsEta ? #","eta_seconds":\#(etaSeconds.map(JSONWriter.number) ?? "null")"# : ""
        return dialect.error(
            status: status, type: type, code: code, parameter: parameter, message: message, more: eta)
    }

    /// Answers with this error.
    public func send(_ sink: any ResponseSink, _ dialect: Dialect, fields: (any ResponseSink) -> Void) async {
        await sink.respond(status: status, contentType: "application/json", body: body(dialect)) {
            if let retryAfterSeconds { $0.field("Retry-After", retryAfterSeconds) }
            if let retryAfterMilliseconds { $0.field("Retry-After-Ms", retryAfterMilliseconds) }
            if isFinal { $0.field("X-Should-Retry", "false") }
            if let allow { $0.field("Allow", allow) }
            // RFC 9110 §12.5.3.
            if status == 415 { $0.field("Accept-Encoding", "identity") }
            if let challenge {
                $0.field("WWW-Authenticate", challenge)
            } else if status == 401 {
                $0.field("WWW-Authenticate", "Bearer")
            }
            fields($0)
        }
    }
}
