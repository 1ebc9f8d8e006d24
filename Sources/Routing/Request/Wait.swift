import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// A time in which no server has a request (docs/internals/dispatcher.md).
///
/// The request has used nothing. So it holds no quota, its next attempt is no retry, and the node may take it out of its wait at any moment:
/// to choose a place again, or to answer it. `WaitingRequests` begins, ends and bounds all waits.
struct Wait {
    enum Place {
        /// Other requests hold what is left of its quota.
        case quota
        /// Its model is starting.
        case start
        /// The queue of a model of this node, with the variant that has admitted it.
        case gate(Gate, ServedVariant)
        /// Another node has no connection for it yet.
        case connection
        /// The queue of another node. If that has the body, it may begin the request at any moment.
        case peer(hasBody: Bool)

        /// Whether this node decides when the request starts, so that it can reserve its quota then.
        var releasesQuota: Bool {
            switch self {
            case .start, .gate, .peer(hasBody: false): true
            case .quota, .connection, .peer(hasBody: true): false
            }
        }

        var descriptors: Int { if case .peer = self { 2 } else { 1 } }
    }

    let place: Place
    /// Nil for stored work, which has no connection and limits its own waits.
    let ticket: Int?
}

/// Why a request was taken out of its wait.
enum Recall {
    /// It chooses a place again, under the present settings.
    case again
    case refused(RoutingFailure)
}

extension InferenceRequest {
    var isWaiting: Bool { wait != nil }
    /// Whether it has to reserve its quota before it may start.
    var lacksQuota: Bool { quota?.isReserved == false }

    /// Whether it can go back to the choice of a place. A continuation and a direct submission have theirs.
    var mayChooseAgain: Bool { attempt.endpointSite == nil && partialResponse?.isHeadSent != true }

    /// Interrupts the wait. Its attempt ends, and `takeRecall` then says why.
    func interruptWait(_ reason: Recall) {
        guard recall == nil else { return }
        recall = reason
        // A gate counts the request by this code.
        let code: TransportError.Code =
            switch reason {
            case .again: .moved
            case .refused(let failure): failure.isAtCapacity ? .congested : .cancelled
            }
        cancellation.interrupt(TransportError(code, "the node has ended the request's wait"))
    }

    /// Why its last wait was interrupted; nil if it was not, or if the client has left.
    func takeRecall() -> Recall? {
        guard let recall = recall.take() else { return nil }
        if !inFlight.isBlocked { cancellation.clearInterruption() }
        return isAbandoned ? nil : recall
    }

    /// Records that a server has the request, or will have it without a further decision of this node.
    @inline(__always)
    func didStart() {
        attempt.hasStarted = true
        quota?.leaveLine()
    }

    /// Charges the work that servers did. Call this once, when the request has ended.
    @inline(never)
    public func settleQuota(didRun: Bool = true) {
        let tokens = inFlight.tokenCount
        var used: Int? = tokens.input + tokens.output
        // A server has read the prompt even if the client left before the response.
        if inFlight.parts.isEmpty { used = isAbandoned && attempt.hasStarted ? needs.promptTokens : nil }
        quota?.settle(didRun ? used : nil, cached: tokens.cached)
    }
}

extension RoutingFailure {
    init(_ refusal: QuotaRefusal) {
        let kind = Kind(rawValue: refusal.code) ?? .overQuota
        self.init(kind, status: 429, refusal.message, retryAfterSeconds: refusal.retryAfterSeconds)
    }

    /// The model's last offer has gone while the request waited.
    static func withdrawn(_ model: String) -> RoutingFailure {
        RoutingFailure(
            .noneRunning, status: 503, "no site is currently running \(model): it is no longer offered",
            retryAfterSeconds: noneRunningRetrySeconds.lowerBound)
    }

    /// The request has lost its place to others, or the node is stopping. Another node may serve it at once.
    static func noPlace(_ message: String, retryAfterSeconds: Int) -> RoutingFailure {
        var failure = RoutingFailure(.overloaded, status: 503, message, retryAfterSeconds: retryAfterSeconds)
        failure.isAtCapacity = true
        return failure
    }
}
