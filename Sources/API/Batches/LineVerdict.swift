import Routing

/// What is to be done about a line of a batch that has come back.
enum LineVerdict: Equatable, Sendable {
    /// It has its answer.
    case answered
    /// It will never have another one.
    case failed
    /// Something broke: it is worth another try.
    case broken
    /// No place had room for it, or none is there yet: that is no failure, however often it happens.
    case notNow
    /// Nothing of this user has room for so many seconds.
    case pause(Int)

    /// - Parameters:
    ///   - isFinal: the answer says that to come again is in vain.
    ///   - code: of the error.
    init(status: Int, code: String?, retryAfterSeconds: Int?, isFinal: Bool) {
        switch (status, code) {
        case (200..<300, _): self = .answered
        // After a start, nodes hear of each other within seconds; that there was such a model was looked at before.
        case (503, "mesh_overloaded"), (503, "model_not_running"), (404, "model_not_found"): self = .notNow
        case (503, BatchJob.waitsForMaker): self = .pause(60)
        case (429, _): self = retryAfterSeconds.map { .pause(max($0, 1)) } ?? (isFinal ? .failed : .broken)
        case (408, _), (500..., _): self = .broken
        default: self = .failed
        }
    }

    init(_ failure: RoutingFailure) {
        self.init(
            status: failure.answer?.status ?? failure.status, code: failure.kind.rawValue,
            retryAfterSeconds: failure.retryAfterSeconds, isFinal: failure.kind == .quotaSpent)
    }

    /// Whether the line is sent again.
    func retries(isLastTry: Bool) -> Bool {
        switch self {
        case .answered, .failed: false
        case .broken: !isLastTry
        case .notNow, .pause: true
        }
    }
}
