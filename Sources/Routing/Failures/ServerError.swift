import Dialects
import LocalModels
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
        if isEndpointFault { return .broken }
        switch status {
        // With a full queue, vLLM and SGLang return 503 and TGI returns 429.
        case 429, 503: return .busy
        case 400 where Self.isAboutToolParser(message): return .lacksTools
        case 400 where Self.isAboutModel(message), 404 where Self.isAboutModel(message): return .lacksModel
        case _ where ContextOverflow.isReported(status: status, body): return .promptTooLong
        case ..<500, 501: return .badRequest
        case 500 where contains(anyOf: Self.requestPhrases): return .badRequest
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

    private var message: String { FirstError(status: status, body: body, otherwise: "").message }

    private func contains(anyOf phrases: [StaticString]) -> Bool {
        body.withUnsafeBytes { phrases.contains(where: $0.contains(text:)) }
    }

    /// Phrases in llama.cpp's 500 responses to images or audio for a text-only model, and to tools or messages that it cannot parse.
    private static let requestPhrases: [StaticString] = ["input is not supported", "Failed to parse "]

    // What a server lacks is remembered for all users. Other errors quote the request, so these two match a message from its start.

    /// The words of vLLM, and of llama.cpp.
    private static func isAboutToolParser(_ message: String) -> Bool {
        message.hasPrefix("\"auto\" tool choice requires --enable-auto-tool-choice")
            || message.hasPrefix("tool_choice=") && message.hasSuffix("requires --tool-call-parser to be set")
            || message.hasPrefix("tools param requires --jinja")
    }

    /// The words of vLLM and SGLang, of Ollama and llama.cpp's router, and of LiteLLM.
    private static func isAboutModel(_ message: String) -> Bool {
        message.hasPrefix("The model ") && message.contains(" does not exist")
            || (message.hasPrefix("model '") || message.hasPrefix("model \"")) && message.contains(" not found")
            || message.drop { $0 != " " }.hasPrefix(" Invalid model name passed in model=")
    }
}

extension RoutingFailure {
    /// The failure for a server's error. It carries the response, which the client gets if no other candidate does better.
    init(_ error: ServerError, _ cause: ServerError.Cause, site: String) {
        // Show operators the server's message only if it comes from a node. A server's message could quote the prompt.
        let general = "the server at site \(site) answered \(error.status)"
        var response = (status: error.status, contentType: error.contentType, body: error.body)
        switch cause {
        case .promptTooLong:
            // llama.cpp may return 500 here, and TGI 422.
            response.status = 400
            self.init(.contextTooShort, status: response.status, "the prompt is too long for the variant at site \(site)")
        case .badRequest where error.status >= 500:
            let message = FirstError(
                status: error.status, body: error.body, otherwise: "the server at site \(site) cannot do this"
            ).message
            self.init(.unsupported, status: 400, message)
            let text = Dialect.openAI.error(
                status: 400, type: "invalid_request_error", code: Kind.unsupported.rawValue, parameter: nil, message: message
            )
            response = (400, "application/json", Array(text.utf8))
        case .badRequest: self.init(.unsupported, status: error.status, general)
        case .lacksModel, .lacksTools:
            let lacks = cause == .lacksModel ? "does not have the model" : "has no parser for tool calls"
            self.init(.unsupported, status: error.status, "the server at site \(site) \(lacks)")
            self.isSpecificToSite = true
        case .busy, .broken:
            let parsed = FirstError(status: error.status, body: error.body, otherwise: general)
            let isFromNode = parsed.code == Kind.overloaded.rawValue || parsed.code == Kind.noneRunning.rawValue
            self.init(
                cause == .busy ? .overloaded : .unreachable, status: error.status,
                isFromNode ? String(parsed.message.prefix(300)) : general, retryAfterSeconds: error.retryAfterSeconds)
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
