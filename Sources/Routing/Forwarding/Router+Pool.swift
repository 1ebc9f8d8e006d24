import Gossip
import Transport

/// Runs requests at the servers of a pool. One that fails before its response has begun costs a retry inside the site.
extension Router {
    /// - Parameter queues: whether the request may wait for a server.
    @inline(never)
    func call(
        _ pool: ServerPool, of model: LocalModel, _ slot: consuming Slot, _ request: InferenceRequest, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.holdSlot(slot)
        let preemption = BatchPreemption.of(request, at: model.gate)
        let attempt = await tryServers(of: pool, model, request, queues: queues, fields: fields)
        request.inFlight.releaseSlot()
        return preemption?.end(attempt) ?? attempt
    }

    private func tryServers(
        of pool: ServerPool, _ model: LocalModel, _ request: InferenceRequest, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let seconds = choice.secondsToFinish(request.needs, at: model.gate.load.sample())
        // Requests share a cached prompt only if their salts are equal.
        let affinity = request.needs.affinity
        let key = affinity == 0 ? 0 : request.attempt.form.salt.map { AffinityKey.hash($0, affinity) | 1 << 63 } ?? affinity
        let patience = min(request.deadline, request.loop.now &+ timeouts.start)
        var tried: [ObjectIdentifier] = []
        var lastFailure: RoutingFailure?
        while true {
            switch pool.take(for: key, seconds: seconds, excluding: tried, now: request.loop.now) {
            case .server(let server):
                request.inFlight.setServer(server, of: pool)
                let attempt = await call(server, of: model, request, fields: fields)
                guard case .failed(let failure) = attempt, failure.isFaultOfServer, !request.inFlight.isBlocked,
                    request.loop.now < request.deadline
                else { return attempt }
                request.inFlight.leaveServer()
                if failure.isUnreached { model.didLose(server) } else { pool.avoid(server, now: request.loop.now) }
                tried.append(ObjectIdentifier(server))
                lastFailure = failure
            case .endsTooSoon:
                if let end = await awaitYoungerServer(of: model, request, until: queues ? patience : 0) { return end }
            case .none:
                // Without a server the model is not running, and the request may wait for the next.
                if let lastFailure, pool.supplier == nil || !pool.usableServers.isEmpty { return .failed(lastFailure) }
                return .failed(.stale("site \(me.site) has no server for \(model.id) now"))
            }
        }
    }

    /// Waits briefly. Returns the end of the attempt if it is to wait no longer.
    private func awaitYoungerServer(of model: LocalModel, _ request: InferenceRequest, until limit: UInt64) async -> Attempt?
    {
        guard limit > 0 else { return .refused(retryAfterSeconds: 10) }
        guard request.loop.now < limit else {
            let message = "the job of \(model.id) at site \(me.site) ends before this request would, and the next is late"
            return .failed(RoutingFailure(.overloaded, status: 503, message, retryAfterSeconds: 30))
        }
        let outcome = await OneShotWaiter().wait(for: request.cancellation, deadline: request.loop.now &+ 200_000_000)
        return outcome == .clientGone ? cancelledAttempt(request.inFlight) : nil
    }
}

extension RoutingFailure {
    /// Whether another server of the same model may do better.
    fileprivate var isFaultOfServer: Bool {
        self.kind == .unreachable || self.isStale || self.isSpecificToSite
            || self.kind == .overloaded && self.upstreamResponse != nil
    }
}
