import Dialects
import LocalModels
import ServerProfiles
import Transport

/// An error that an inference server returned instead of a response, directly or through another node.
package struct ServerError {
    /// Servers use their statuses for more than their own failures, so the cause also depends on the text.
    package enum Cause: Equatable {
        /// The prompt exceeds this variant's context length.
        case promptTooLong
        /// The request is malformed or needs something that the model cannot do. It would fail at every site.
        case badRequest
        /// The server does not have the model, or no longer. Another site's may.
        case lacksModel
        /// The server was started without a parser for tool calls. Another site's may have one.
        case lacksTools
        /// The request exceeds a limit of the server, of a proxy before it, or of the site's account there.
        case tooLargeForSite
        /// The server is healthy, but its queue is full or it is not ready yet. Another site may have room.
        case busy
        case broken
    }

    var status: Int
    var contentType: String
    var body: [UInt8]
    /// The server's retry delay, if it is busy.
    var retryAfterSeconds: Int?
    /// Whether the site is known to be at fault, whatever the response says.
    var isEndpointFault: Bool

    package init(
        status: Int, contentType: String = "application/json", body: [UInt8], retryAfterSeconds: Int? = nil,
        isEndpointFault: Bool = false
    ) {
        self.status = status
        self.contentType = contentType
        self.body = body
        self.retryAfterSeconds = retryAfterSeconds
        self.isEndpointFault = isEndpointFault
    }

    /// Makes a refusal of the node's certificate an outage of the site. Its status would blame the request.
    mutating func blameSite(_ site: String, for refusal: CertificateRefusal) {
        let message = "the server of site \(site) \(refusal.description)"
        self = ServerError(
            status: 502, body: Array(openAIError(message: message, type: "server_error", code: nil).utf8),
            isEndpointFault: true)
    }

    package var cause: Cause {
        let words = ErrorWords.all
        if isEndpointFault || words.failureStatuses.contains(status) { return .broken }
        switch status {
        case 429, 503: return .busy
        case 400 where message.satisfies(words.lacksToolParser), 500 where message.satisfies(words.lacksToolParser):
            return .lacksTools
        case 400 where message.satisfies(words.lacksModel), 404 where message.satisfies(words.lacksModel): return .lacksModel
        case _ where ContextOverflow.isReported(status: status, body): return .promptTooLong
        case 413: return .tooLargeForSite
        case ..<500, 501: return .badRequest
        case 500 where contains(anyOf: words.badRequest): return .badRequest
        default: return .broken
        }
    }

    /// Makes an error of the beginning of a body that was too long to read.
    mutating func shorten() {
        let start = body.withUnsafeBytes { $0.offset(of: "\"message\":") }.map { $0 + "\"message\":".utf8.count } ?? 0
        let text = String(decoding: body[start...].drop { $0 == 32 || $0 == 34 }.prefix(2000), as: UTF8.self) + "…"
        body = Array(
            openAIError(message: text, type: status < 500 ? "invalid_request_error" : "server_error", code: nil).utf8)
        contentType = "application/json"
    }

    private var message: ServerWords { ErrorBody(status: status, body: body, otherwise: "").message }

    private func contains(anyOf phrases: [StaticString]) -> Bool {
        body.withUnsafeBytes { phrases.contains(where: $0.contains(text:)) }
    }
}

extension RoutingFailure {
    /// The failure for a server's error. It carries the response, which the client gets if no other candidate does better.
    init(_ error: ServerError, _ cause: ServerError.Cause, site: String) {
        let general = "the server at site \(site) answered \(error.status)"
        var response = (status: error.status, contentType: error.contentType, body: error.body)
        switch cause {
        case .promptTooLong:
            // Some servers say so with 500 or 422.
            response.status = 400
            self.init(.contextTooShort, status: response.status, "the prompt is too long for the variant at site \(site)")
        case .badRequest where error.status >= 500:
            let message = "the server at site \(site) cannot do this"
            self.init(.unsupported, status: 400, message)
            let words = ErrorBody(status: error.status, body: error.body, otherwise: message).message
            let rejection = ErrorBody(status: 400, code: ServerWords(Kind.unsupported.rawValue), message: words)
            response = (400, "application/json", rejection.openAI(type: "invalid_request_error"))
        case .badRequest: self.init(.unsupported, status: error.status, general)
        case .lacksModel, .lacksTools:
            let lacks = cause == .lacksModel ? "does not have the model" : "has no parser for tool calls"
            if response.status >= 500 { response.status = 400 }
            self.init(.unsupported, status: response.status, "the server at site \(site) \(lacks)")
            self.isSpecificToSite = true
        case .tooLargeForSite:
            self.init(.unsupported, status: error.status, "the request is too large for site \(site)")
            self.isSpecificToSite = true
        case .busy, .broken:
            if ErrorWords.all.failureStatuses.contains(error.status) { response.status = 502 }
            // Another node's message may quote its server, so only its code is taken.
            let code = ErrorBody(status: error.status, body: error.body).code
            let message =
                switch code {
                case ServerWords(Kind.overloaded.rawValue): "site \(site) is at capacity: no slot became free in time"
                case ServerWords(Kind.noneRunning.rawValue): "the model is not running at site \(site)"
                default: general
                }
            self.init(
                cause == .busy ? .overloaded : .unreachable, status: response.status, message,
                retryAfterSeconds: error.retryAfterSeconds)
            if error.isEndpointFault { self.isServerDown = true }
        }
        self.upstreamResponse = response
    }
}

extension ServerError {
    /// The cause of a task's error. Only the status counts, because the words of language models' servers mean nothing here.
    var causeOfTask: Cause {
        switch status {
        case _ where isEndpointFault: .broken
        case 429, 503: .busy
        case ..<500: .badRequest
        default: .broken
        }
    }
}
