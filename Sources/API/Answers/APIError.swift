import Base
public import Routing
public import Transport

/// An error as its client gets it, in OpenAI's shape. It is one reference, because each `try` of an async function keeps room for one in
/// the task's frames.
@dynamicMemberLookup
public struct APIError: Error, Sendable {
    public struct Facts: Sendable {
        public var status: Int
        public var type: String
        public var code: String?
        public var parameter: String?
        public var message: String
        public var retryAfterSeconds: Int?
        /// The same more finely, where it is known so.
        public var retryAfterMilliseconds: Int?
        /// Whether the response asks clients not to retry.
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
    }

    private final class Box: Sendable {
        let facts: Facts
        init(_ facts: Facts) { self.facts = facts }
    }

    private var box: Box

    public subscript<Value>(dynamicMember fact: WritableKeyPath<Facts, Value>) -> Value {
        get { box.facts[keyPath: fact] }
        set {
            var facts = box.facts
            facts[keyPath: fact] = newValue
            box = Box(facts)
        }
    }

    public init(
        _ status: Int, type: String = "invalid_request_error", code: String?, parameter: String? = nil, _ message: String,
        retryAfterSeconds: Int? = nil, allow: String? = nil
    ) {
        box = Box(
            Facts(
                status: status, type: type, code: code, parameter: parameter, message: message,
                retryAfterSeconds: retryAfterSeconds, allow: allow))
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
        self.etaSeconds = failure.etaSeconds
        self.tellsEta = failure.kind == .noneRunning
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
        guard let loginRequirements = self.loginRequirements else { return plainBody(dialect) }
        return "\(plainBody(dialect).dropLast()),\(loginRequirements.dropFirst())"
    }

    private func plainBody(_ dialect: Dialect) -> String {
        if dialect == .first { return firstBody }
        let facts = box.facts
        let eta = facts.tellsEta ? #","eta_seconds":\#(facts.etaSeconds.map(JSONWriter.number) ?? "null")"# : ""
        return dialect.error(
            status: facts.status, type: facts.type, code: facts.code, parameter: facts.parameter, message: facts.message,
            more: eta)
    }

    /// Answers with this error.
    @inline(never)
    public func send(_ sink: any ResponseSink, _ dialect: Dialect, fields: (any ResponseSink) -> Void) async {
        let facts = box.facts
        await sink.respond(status: facts.status, contentType: "application/json", body: body(dialect)) {
            if let seconds = facts.retryAfterSeconds { $0.field("Retry-After", seconds) }
            if let milliseconds = facts.retryAfterMilliseconds { $0.field("Retry-After-Ms", milliseconds) }
            if facts.isFinal { $0.field("X-Should-Retry", "false") }
            if let allow = facts.allow { $0.field("Allow", allow) }
            // RFC 9110 §12.5.3.
            if facts.status == 415 { $0.field("Accept-Encoding", "identity") }
            if let challenge = facts.challenge {
                $0.field("WWW-Authenticate", challenge)
            } else if facts.status == 401 {
                $0.field("WWW-Authenticate", "Bearer")
            }
            fields($0)
        }
    }
}
