import Base
import Dialects
import Transport

/// An error response in OpenAI's format. It is boxed into one reference because every `try` in an async function reserves room for the error in
/// the task's frame.
@dynamicMemberLookup
package struct APIError: Error, Sendable {
    package struct Details: Sendable {
        package var status: Int
        package var type: String
        package var code: String?
        package var parameter: String?
        package var message: String
        package var retryAfterSeconds: Int?
        /// The retry delay in milliseconds, if known that precisely.
        package var retryAfterMilliseconds: Int?
        /// Whether the response asks clients not to retry.
        package var isFinal = false
        /// Estimated time until the model runs; nil if unknown.
        package var etaSeconds: Double?
        /// Whether the body includes `eta_seconds`, even if null. Set when no site runs the model.
        package var includesETA = false
        /// Set if the model is being started.
        package var start: ModelStart?
        /// A JSON object whose members are added to `error`.
        package var members: String?
        /// A JSON object with extra details, for FIRST's error format.
        package var info = "{}"
        /// The route's allowed methods, for a 405.
        package var allow: String?
        /// The `WWW-Authenticate` value (RFC 6750 §3, RFC 9728 §5.1). If nil, a 401 sends `Bearer` and other statuses send none.
        package var challenge: String?
        /// A JSON object whose members are added next to `error`: the requirements for a new login, in Globus's format.
        package var loginRequirements: String?
    }

    private final class Box: Sendable {
        let details: Details
        init(_ details: Details) { self.details = details }
    }

    private var box: Box

    package subscript<Value>(dynamicMember keyPath: WritableKeyPath<Details, Value>) -> Value {
        get { box.details[keyPath: keyPath] }
        set {
            var details = box.details
            details[keyPath: keyPath] = newValue
            box = Box(details)
        }
    }

    package init(
        _ status: Int, type: String = "invalid_request_error", code: String?, parameter: String? = nil, _ message: String,
        retryAfterSeconds: Int? = nil, allow: String? = nil
    ) {
        box = Box(
            Details(
                status: status, type: type, code: code, parameter: parameter, message: message,
                retryAfterSeconds: retryAfterSeconds, allow: allow))
    }

    package init(_ error: HTTPSyntaxError) {
        switch error.status {
        case 413: self.init(413, code: "request_too_large", error.reason)
        case 503: self.init(503, type: "server_error", code: "mesh_overloaded", error.reason, retryAfterSeconds: 2)
        default: self.init(error.status, code: "bad_http", error.reason)
        }
    }

    /// The answer to a request that offers a WebSocket; nil for any other. Codex falls back to HTTP at once only after this status.
    package init?(webSocketOffer exchange: HTTPExchange) {
        guard exchange.texts(named: "upgrade").contains(where: { $0.lowercased().contains("websocket") }) else { return nil }
        self.init(426, code: "websocket_not_supported", "WebSockets are not supported: send the request with POST")
    }

    package init(_ shortage: MemoryShortage) {
        self.init(HTTPSyntaxError(status: shortage.status, reason: shortage.message))
    }

    package static func ifShort<Value>(_ reserve: () throws(MemoryShortage) -> Value) throws(APIError) -> Value {
        do { return try reserve() } catch { throw APIError(error) }
    }

    /// The error for a body that is not a valid inference request.
    package init(_ error: JSONSyntaxError) {
        self.init(
            400, code: error.field == nil ? "invalid_json" : "invalid_value", parameter: error.field,
            "invalid request body: \(error.reason) (at byte \(error.offset))")
    }

    package init(_ error: TranslationError) {
        self.init(400, code: error.code, parameter: error.parameter, error.message)
    }

    package init(_ unmet: UnmetRequirement) {
        self.init(
            400, code: unmet.isMissing ? "missing_required_parameter" : "invalid_type", parameter: unmet.field, unmet.message
        )
    }

    /// The response body in OpenAI's format.
    package var body: String { body(.openAI) }

    package func body(_ dialect: Dialect) -> String {
        guard let loginRequirements = self.loginRequirements else { return plainBody(dialect) }
        return "\(plainBody(dialect).dropLast()),\(loginRequirements.dropFirst())"
    }

    private func plainBody(_ dialect: Dialect) -> String {
        if dialect == .first { return firstBody }
        let details = box.details
        let eta = details.includesETA ? #","eta_seconds":\#(details.etaSeconds.map(JSONWriter.number) ?? "null")"# : ""
        return dialect.error(
            status: details.status, type: details.type, code: details.code, parameter: details.parameter,
            message: details.message,
            more: eta + (details.members.map { ",\($0.dropFirst().dropLast())" } ?? ""))
    }

    /// Sends this error as the response.
    @inline(never)
    package func send(_ sink: any ResponseSink, _ dialect: Dialect, fields: (any ResponseSink) -> Void) async {
        let details = box.details
        await sink.respond(status: details.status, contentType: "application/json", body: body(dialect)) {
            if let seconds = details.retryAfterSeconds { $0.field("Retry-After", seconds) }
            if let milliseconds = details.retryAfterMilliseconds { $0.field("Retry-After-Ms", milliseconds) }
            if details.isFinal { $0.field("X-Should-Retry", "false") }
            if let allow = details.allow { $0.field("Allow", allow) }
            // RFC 9110 §12.5.3.
            if details.status == 415 { $0.field("Accept-Encoding", "identity") }
            // RFC 9110 §15.5.22.
            if details.status == 426 { $0.field("Upgrade", "HTTP/1.1") }
            if let challenge = details.challenge {
                $0.field("WWW-Authenticate", challenge)
            } else if details.status == 401 {
                $0.field("WWW-Authenticate", "Bearer")
            }
            fields($0)
        }
    }

    /// The response body in FIRST's format.
    var firstBody: String {
        let (code, message, info) = (self.code, self.message, self.info)
        guard code != "missing_token" else {
            return JSONWriter.object {
                $0.field("detail", "Error: Missing ('Authorization': 'Bearer <your-access-token>') in request headers.")
            }
        }
        return
            #"{"error":{"code":"\#(jsonEscaped(code ?? "internal_error"))","message":"\#(jsonEscaped(message))","info":\#(info)}}"#
    }

    package static func invalidParameter(_ name: String, _ message: String) -> APIError {
        APIError(400, code: "invalid_parameter", parameter: name, message)
    }

    package init(unwritable what: String) {
        self.init(500, type: "server_error", code: "internal_error", "\(what) contains a number that JSON cannot represent")
    }
}

public struct ModelStart: Sendable {
    /// How long a whole start of the model takes; nil if unknown.
    public var typicalSeconds: Double?

    public init(typicalSeconds: Double? = nil) { self.typicalSeconds = typicalSeconds }
}
