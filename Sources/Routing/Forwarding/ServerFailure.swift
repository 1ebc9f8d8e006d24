import Transport

/// The cause of an inference server's 429 or 5xx: servers use them for more than their own failures.
enum ServerFailure: Equatable {
    /// The prompt is longer than this variant takes.
    case promptTooLong
    /// The request asks for what the model cannot do, or cannot be read. It would fail at every site.
    case badRequest
    /// Its queue is full, or it is not ready yet: another site may have room, and the server is well.
    case busy
    case broken

    /// What llama.cpp says, with status 500, of images and sound for a model that takes text alone, and of tools and messages that it cannot read.
    private static let faults: [StaticString] = ["input is not supported", "Failed to parse "]

    init(status: Int, _ body: UnsafeRawBufferPointer) {
        switch status {
        // vLLM and SGLang say so when their queue is full, TGI says 429.
        case 429, 503: self = .busy
        case 501: self = .badRequest
        case 500 where ContextRefusal.isOne(status: status, body): self = .promptTooLong
        case 500 where ContextRefusal.holds(body, anyOf: Self.faults): self = .badRequest
        default: self = .broken
        }
    }
}

extension RoutingFailure {
    /// A 429 or 5xx of an inference server, or of another node that passes on one.
    ///
    /// - Parameters:
    ///   - retryAfterSeconds: as it said, where it is busy.
    ///   - isPlaceFault: it is known to be the place's, whatever it says.
    init(
        status: Int, contentType: String, body: [UInt8], retryAfterSeconds: Int?, site: String, isPlaceFault: Bool = false
    ) {
        let fault = isPlaceFault ? .broken : body.withUnsafeBytes { ServerFailure(status: status, $0) }
        switch fault {
        case .promptTooLong:
            self = body.withUnsafeBytes { ContextRefusal.failure(status: status, $0, site: site) }
        case .badRequest:
            let told = FirstError(status: status, body: body, otherwise: "the server at site \(site) cannot do this")
            self.init(.unsupported, status: 400, told.message)
            let text = Dialect.openAI.error(
                status: 400, type: "invalid_request_error", code: Kind.unsupported.rawValue, parameter: nil,
                message: told.message)
            self.answer = (400, "application/json", Array(text.utf8))
        case .busy, .broken:
            // Operators read a node's own reason, as the user does. A server's text could quote the prompt.
            let general = "the server at site \(site) answered \(status)"
            let told = FirstError(status: status, body: body, otherwise: general)
            let isOfNode = told.code == Kind.overloaded.rawValue || told.code == Kind.noneRunning.rawValue
            self.init(
                fault == .busy ? .overloaded : .unreachable, status: status,
                isOfNode ? String(told.message.prefix(300)) : general, retryAfterSeconds: retryAfterSeconds)
            self.answer = (status, contentType, body)
        }
    }
}
