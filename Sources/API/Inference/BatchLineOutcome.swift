import Routing

/// How to proceed with a batch line after an attempt.
package enum BatchLineOutcome: Equatable, Sendable {
    /// The line succeeded.
    case answered
    /// The line failed permanently.
    case failed
    /// The line failed transiently and can be retried.
    case broken
    /// No site had capacity, or none is available yet. This never counts as a failed attempt.
    case noCapacity
    /// None of this user's requests will be accepted for this many seconds.
    case pause(Int)

    /// - Parameters:
    ///   - isFinal: whether the response says not to retry.
    ///   - code: the error code.
    package init(status: Int, code: String?, retryAfterSeconds: Int?, isFinal: Bool) {
        switch (status, code) {
        case (200..<300, _): self = .answered
        // After a restart, nodes discover each other within seconds, and the model was already checked to exist.
        case (503, "mesh_overloaded"), (503, "model_not_running"), (404, "model_not_found"): self = .noCapacity
        case (503, BatchLineOutcome.waitingForCreatorCode): self = .pause(60)
        case (429, _): self = retryAfterSeconds.map { .pause(max($0, 1)) } ?? (isFinal ? .failed : .broken)
        case (408, _), (500..., _): self = .broken
        default: self = .failed
        }
    }

    package init(_ failure: RoutingFailure) {
        self.init(
            status: failure.upstreamResponse?.status ?? failure.status, code: failure.kind.rawValue,
            retryAfterSeconds: failure.retryAfterSeconds, isFinal: failure.kind == .quotaSpent)
    }

    /// Whether the line is sent again.
    func retries(isLastTry: Bool) -> Bool {
        switch self {
        case .answered, .failed: false
        case .broken: !isLastTry
        case .noCapacity, .pause: true
        }
    }
}

extension BatchLineOutcome {
    /// The code of an error that clears once the batch's creator is seen again or their token is configured.
    package static let waitingForCreatorCode = "batch_waits_for_maker"

}
