import Base
import Dialects
import Selection
import ServerProfiles
import Transport

/// An error that occurs after the head of a stream was sent. Its status and body become the stream's last event.
struct LateFailure: Equatable {
    /// What the status would have been.
    var status: Int
    var code: ServerWords
    var message: ServerWords
    /// The site that failed, or nil if none was found.
    var site: String?
    var retryAfterSeconds: Int?
    /// Seconds until the model is expected to run, or nil if unknown or not applicable.
    var etaSeconds: Double?

    init(status: Int, code: String, message: String) {
        self.status = status
        self.code = ServerWords(code)
        self.message = ServerWords(message)
    }

    /// A backend's error response, which is final for the request.
    init(status: Int, body: [UInt8], site: String) {
        let upstreamError = ErrorBody(
            status: status, body: body, otherwise: "the server at site \(site) answered \(status)")
        self.status = status
        self.site = site
        code =
            ContextOverflow.isReported(status: status, body)
            ? ServerWords(ContextOverflow.code) : upstreamError.code?.prefix(100) ?? ServerWords(StreamErrorCode.refused)
        message = Self.message(upstreamError)
    }

    private static func message(_ upstreamError: ErrorBody) -> ServerWords { upstreamError.message.prefix(2000) }

    /// - Parameter site: the site that was tried last, if any.
    init(_ failure: RoutingFailure, site: String?) {
        status = failure.status
        code = ServerWords(failure.kind.rawValue)
        message = ServerWords(failure.message)
        if let response = failure.serverResponse {
            status = response.status
            message = Self.message(ErrorBody(status: status, body: response.body, otherwise: failure.message))
        }
        self.site = failure.site ?? site
        retryAfterSeconds = failure.retryAfterSeconds
        etaSeconds = failure.etaSeconds
    }

    /// The standard error event of a broken stream, extended with what the response head and body would have carried.
    func event(_ dialect: Dialect, of stream: BrokenStream = BrokenStream()) -> [UInt8] {
        func number(_ value: Double?) -> String { value.map { "\($0)" } ?? "null" }
        let members =
            #","site":\#(jsonQuoted(site)),"tokensDelivered":0,"#
            + #""status":\#(status),"retryAfterSeconds":\#(retryAfterSeconds.map { "\($0)" } ?? "null"),"#
            + #""eta_seconds":\#(number(etaSeconds))"#
        return dialect.lastEvent(message: dialect.worded(message, code: code), code: code, members: members, of: stream)
    }
}

extension ResponseSink {
    /// Sends the head of a stream before any data is available.
    ///
    /// - Parameter fields: writes this node's own headers.
    func beginStreamEarly(fields: (any ResponseSink) -> Void) {
        startResponse(200)
        field("Content-Type", "text/event-stream")
        field("Cache-Control", "no-cache")
        field("X-Accel-Buffering", "no")
        fields(self)
        endFields(.streamed)
        respondsWithEvents = true
    }
}

extension InferenceRequest {
    /// Ends the stream that this request has opened, when the entry node itself rejects it for the next member of its group.
    package func endStream(status: Int, code: String?, message: String, retryAfterSeconds: Int?) async {
        var failure = LateFailure(status: status, code: code ?? StreamErrorCode.refused, message: message)
        failure.retryAfterSeconds = retryAfterSeconds
        try? await sendError(failure)
    }

    /// Ends a stream that has no data with an error event and no `[DONE]`.
    func sendError(_ failure: LateFailure) async throws(TransportError) {
        let event = failure.event(dialect, of: BrokenStream(requestID: requestID, model: needs.model))
        try await finishStream(with: event)
    }
}

/// Formats event stream comments (WHATWG HTML §9.2.6), each on a single line whatever its text contains.
enum EventComment {
    /// Maximum length of one line, in bytes.
    static let lineBytes = 1000

    static func of(_ lines: [String]) -> String {
        lines.map { ": " + printable($0) + "\n" }.joined() + "\n"
    }

    /// Truncates the text and replaces control characters, because it may come from other nodes and must not end the line.
    private static func printable(_ text: String) -> String {
        var line = String.UnicodeScalarView()
        var bytes = 0
        for scalar in text.unicodeScalars {
            bytes += UTF8.width(scalar)
            guard bytes <= lineBytes else { break }
            line.append(scalar.value < 32 || scalar.value == 127 ? " " : scalar)
        }
        return String(line)
    }
}
