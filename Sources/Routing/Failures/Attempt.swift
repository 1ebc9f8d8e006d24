import Selection

/// The outcome of one attempt at one candidate. It is kept small because it passes through many async functions.
enum Attempt {
    /// The client received the complete response.
    case answered
    /// The target rejected the request without queueing it, and reported its load and a retry delay.
    case refused(retryAfterSeconds: Int)
    /// Nothing was sent to the client, so another candidate may be tried.
    case failed(RoutingFailure)
    /// The response broke after its first byte, and the client was notified.
    indirect case interrupted(StreamBreak)
    /// The response broke after its first byte, and the client was not notified yet, so another site may continue it.
    indirect case broken(StreamBreak)
    case clientGone
}

extension Attempt {
    /// Whether the client has got any of a response.
    var hasResponded: Bool {
        switch self {
        case .answered, .interrupted, .broken: true
        case .refused, .failed, .clientGone: false
        }
    }

    var isAdapted: Bool { if case .failed(let failure) = self { failure.isAdapted } else { false } }
}

extension ReceiptTrail.End {
    init(_ attempt: Attempt) {
        switch attempt {
        case .answered: self = .answered
        case .refused: self = .refused
        case .clientGone: self = .clientGone
        case .failed(let failure): self = .failed(failure.message)
        case .interrupted(let broken), .broken(let broken): self = .interrupted(broken.message)
        }
    }
}
