import Routing
import Storage

/// How to proceed with a batch line after an attempt.
package enum BatchLineOutcome: Equatable, Sendable {
    /// The line succeeded.
    case answered
    /// The line failed permanently.
    case failed
    /// A server that is alive failed the line, which may or may not be the line's fault.
    case broken
    /// No site had a free slot.
    case noCapacity
    /// No site runs the model, or a server, a node or a link was out.
    case outage
    /// None of this user's requests will be accepted for this many seconds.
    case pause(Int)
    /// A server has answered 429, and is to be left alone for this many seconds.
    case rateLimited(Int)

    /// The code of an error that clears once the batch's creator is seen again or their token is configured.
    package static let waitingForCreatorCode = "batch_waits_for_maker"

    /// - Parameters:
    ///   - isFinal: whether the response says not to retry.
    ///   - code: the error code.
    package init(status: Int, code: String?, retryAfterSeconds: Int?, isFinal: Bool) {
        switch (status, code) {
        case (200..<300, _): self = .answered
        case (503, "mesh_overloaded"): self = .noCapacity
        case (503, BatchLineOutcome.waitingForCreatorCode): self = .pause(60)
        // After a restart, nodes discover each other within seconds, and the model was already checked to exist.
        case (503, _), (404, "model_not_found"): self = .outage
        case (429, _): self = retryAfterSeconds.map { .pause(max($0, 1)) } ?? (isFinal ? .failed : .broken)
        case (408, _), (500..., _): self = .broken
        default: self = .failed
        }
    }

    init(_ failure: RoutingFailure) {
        if failure.isOutage {
            self = .outage
            return
        }
        if failure.kind == .overloaded, failure.upstreamResponse?.status == 429 {
            self = .rateLimited(max(failure.retryAfterSeconds ?? 1, 1))
            return
        }
        self.init(
            status: failure.upstreamResponse?.status ?? failure.status, code: failure.kind.rawValue,
            retryAfterSeconds: failure.retryAfterSeconds, isFinal: failure.kind == .quotaSpent)
    }
}

/// One attempt of a batch's line: what its batch allows it, and how the router has ended it. Confined to its worker.
package final class BatchLineAttempt {
    /// Whether the line is queued if no slot is free. Otherwise it is rejected, and sent again later.
    package var mayQueue = false
    /// Whether its batch's creator may still run it.
    package var areTermsValid: (() -> Bool)?
    /// The label of the stored responses that the line continues or refers to. Its result has that label too.
    package internal(set) var inheritedLabel = DataLabel()
    /// The defaults of a model group that were added to the line, as a JSON object.
    package internal(set) var addedDefaults = "{}"
    /// Nil if the line may go to any variant.
    package var variants: (any BatchVariants)?
    /// The name of the line's model and what it stood for, if its batch keeps one variant.
    var target: (name: String, routes: ModelRoutes)?
    /// What has answered, as in the response's headers.
    var origin: (site: String, variant: String)?
    /// Whether servers have failed any of the batch's attempts in this run.
    package var followsFailure = false
    /// What the router begins with.
    private(set) var history = AttemptHistory.initial
    private let attemptsLeft: Int
    private let mayFail: Bool
    private let hasAnswers: Bool
    /// Nil unless the router has failed the line.
    package private(set) var outcome: BatchLineOutcome?
    /// The router's reason. It never quotes the line.
    package private(set) var reason: String?
    /// How often servers have failed the line in this attempt, if it is `broken`.
    package private(set) var failures = 1
    /// Whether the attempt has ended with its server's death.
    package private(set) var didCrashServer = false

    /// - Parameters:
    ///   - attemptsLeft: how often servers may still fail the line.
    ///   - mayFail: false while so many lines fail that it is hardly their fault.
    ///   - hasAnswers: whether any line of the batch has been answered.
    ///   - didBothCopiesCrash: whether the line was sent twice at once, and a server died under each copy.
    package init(attemptsLeft: Int, mayFail: Bool, hasAnswers: Bool, didBothCopiesCrash: Bool) {
        history.attemptsLeft = min(max(attemptsLeft, 1), AttemptHistory.maxAttempts)
        history.stopsAtCrash = true
        if didBothCopiesCrash { history.recordCrashesOfBothCopies() }
        self.attemptsLeft = attemptsLeft
        self.mayFail = mayFail
        self.hasAnswers = hasAnswers
    }

    /// Whether the line's last attempt has failed, if it is `broken`.
    package var isExhausted: Bool { mayFail && failures >= attemptsLeft }

    /// Has the line sent again, although it was answered.
    func discardAnswer(because reason: String) {
        outcome = .noCapacity
        self.reason = reason
    }

    /// Returns whether the line is sent again.
    func record(_ failure: RoutingFailure, _ history: AttemptHistory) -> Bool {
        failures = max(self.history.attemptsLeft - history.attemptsLeft, 1)
        reason = failure.message
        // The sites that the batch allows did have the model.
        let found = failure.kind == .notAllowed && hasAnswers ? .outage : BatchLineOutcome(failure)
        outcome = found
        didCrashServer = found == .outage && history.hasCrashes
        return found != .failed && !(found == .broken && isExhausted)
    }
}
