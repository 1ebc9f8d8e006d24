import Base
import Gossip
import LocalModels
import Transport

/// Runs the requests under which a server has died one at a time, so that the next crash points to one of them.
extension LocalRunner {
    /// How long the suspects at a server take turns, in nanoseconds.
    private static let interactivePatience: UInt64 = 20_000_000_000
    private static let batchPatience: UInt64 = 120_000_000_000

    /// Runs a suspect at a server. Returns `refused` if it is another suspect's turn.
    @inline(never)
    func callApart(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let fingerprint = await crashes.fingerprint(of: request)
        // A copy of the request may have been running meanwhile.
        request.history.crashes.merge(crashes.log.record(of: fingerprint, now: request.loop.now))
        let record = request.history.crashes
        if record.isProven { return .failed(.crashedServers(record)) }
        let patience = request.priority == .batch ? Self.batchPatience : Self.interactivePatience
        let now = request.loop.now
        guard server.suspects.withLock({ $0.admit(fingerprint, record, patience: patience, now: now) }) else {
            return .refused(retryAfterSeconds: 1)
        }
        defer { server.suspects.withLock { $0.remove(fingerprint) } }
        // A server that is dead already must not count against the request.
        guard await server.isUp(for: model, asking: request.cancellation) else {
            if request.cancellation.reason != nil { return request.inFlight.cancelledAttempt() }
            var failure = RoutingFailure.serverDoesNotAnswer(at: state.me.site)
            failure.isUnreached = true
            return .failed(failure)
        }
        server.suspects.withLock { $0.didSend(fingerprint, now: request.loop.now) }
        let attempt = await callAndReview(server, of: model, request, fields: fields)
        if case .answered = attempt { crashes.clearSuspicion(of: request) }
        return attempt
    }

    /// Runs a request at a model's only server, once that is no longer occupied by a suspect.
    @inline(never)
    func callInTurn(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let since = request.loop.now
        while true {
            if let end = await awaitTurn(of: request, queues: true, since: since) { return end }
            let attempt = await call(server, of: model, request, fields: fields)
            guard case .refused = attempt else { return attempt }
        }
    }

    /// Waits briefly for a suspect's turn to end. Returns the end of the attempt if the request is to wait no longer.
    ///
    /// - Parameter since: when the request first found a server occupied, in monotonic nanoseconds.
    func awaitTurn(of request: InferenceRequest, queues: Bool, since: UInt64) async -> Attempt? {
        guard queues, request.loop.now < min(since &+ state.timeouts.queue, request.deadline) else {
            return .refused(retryAfterSeconds: 1)
        }
        return await request.pause()
    }
}
