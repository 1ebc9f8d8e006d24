import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Runs requests at the servers of a pool. One that fails before its response has begun costs a retry inside the site.
extension LocalRunner {
    /// Servers of one pool that may receive a request. That leaves an attempt for another site.
    private static let maxServersOfPool = AttemptHistory.maxAttempts - 1
    /// A client that leaves after this long without a sign from the server counts as a failure of it, in nanoseconds. Entry nodes leave after 2 s.
    private static let noticeableSilence: UInt64 = 1_500_000_000

    /// One request's way through a pool.
    private struct Visit {
        /// The servers that have failed the request, and how many of them had received it.
        var failed: [InferenceServer] = []
        var receivedBy = 0
        var lastFailure: RoutingFailure?
        /// The servers at which it is a suspect's turn, and since when the request has waited for such.
        var occupied: [InferenceServer] = []
        var waitingSince: UInt64?
    }

    /// - Parameter queues: whether the request may wait for a server.
    @inline(never)
    func call(
        _ pool: ServerPool, of model: LocalModel, _ slot: consuming Slot, _ request: InferenceRequest, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.holdSlot(slot)
        if request.inFlight.peer != nil { state.retries.recordStart() }
        let preemption = BatchPreemption.of(request, at: model.gate)
        let attempt = await tryServers(of: pool, model, request, queues: queues, fields: fields)
        request.inFlight.releaseSlot()
        return preemption?.end(attempt) ?? attempt
    }

    private func tryServers(
        of pool: ServerPool, _ model: LocalModel, _ request: InferenceRequest, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        var wanted = admissionRequest(of: request, at: model, queues: queues).dispatch
        let patience = min(request.deadline, request.loop.now &+ state.timeouts.start)
        var visit = Visit()
        while true {
            let grant = request.admission?.grant ?? model.gate.preferredServer(for: wanted)
            switch pool.take(grant, for: wanted.needs, now: request.loop.now) {
            case .server(let server, let cache, let hasOther, let isTest):
                if isTest, let admission = request.admission { model.gate.leaveServer(admission) }
                request.inFlight.setServer(server, of: pool)
                request.attempt.requestName = nil
                request.attempt.poolCache = cache
                let mayMove = request.history.attemptsLeft > 1 && visit.receivedBy + 1 < Self.maxServersOfPool
                request.attempt.hasOtherServer = mayMove && hasOther
                request.attempt.failedServers = mayMove && !hasOther ? visit.failed : nil
                let startedAt = request.loop.now
                let attempt = await call(server, of: model, request, fields: fields)
                request.inFlight.leaveServer()
                judge(server, of: pool, by: attempt, startedAt: startedAt, request, visit)
                guard triesAnother(after: attempt, at: server, of: model, request, &visit) else { return attempt }
            case .askAgain: break
            case .endsTooSoon:
                if let end = await awaitYoungerServer(of: model, request, until: queues ? patience : 0) { return end }
            case .failedProbe(let fault):
                return .failed(visit.lastFailure ?? RoutingFailure(fault, of: model, at: state.me.site))
            case .none where !visit.occupied.isEmpty:
                let since = visit.waitingSince ?? request.loop.now
                visit.waitingSince = since
                visit.occupied = []
                if let end = await awaitTurn(of: request, queues: queues, since: since) { return end }
            case .none:
                // Without a server the model is not running, and the request may wait for the next.
                if let failure = visit.lastFailure, pool.supplier == nil || pool.hasUsableServer { return .failed(failure) }
                return .failed(.stale("site \(state.me.site) has no server for \(model.id) now"))
            }
            wanted.needs.excluded = (visit.failed + visit.occupied).map(\.id)
            if request.admission != nil, !request.inFlight.holdsSlot {
                request.admission = model.gate.readmit(wanted)
                request.inFlight.holdSlot(Slot(of: model.gate, request.admission))
            }
            if let end = await requeue(request, at: model, queues: queues, needs: wanted.needs) { return end }
        }
    }

    /// Counts the end of an attempt for or against the servers that had the request.
    private func judge(
        _ server: InferenceServer, of pool: ServerPool, by attempt: Attempt, startedAt: UInt64, _ request: InferenceRequest,
        _ visit: borrowing Visit
    ) {
        let now = request.loop.now
        switch attempt {
        case .answered where request.isAnsweredWithSuccess:
            pool.recordAnswer(by: server, nanoseconds: now - startedAt, now: now)
            // Only this shows that the request was not at fault. One that fails everywhere must not eject servers.
            for failed in visit.failed { pool.recordFailure(of: failed, now: now) }
        case .interrupted(let broken), .broken(let broken):
            if broken.isFaultOfSite, !request.inFlight.isBlocked { pool.recordFailure(of: server, now: now) }
        case .clientGone where server.progressAt < startedAt && now - startedAt >= Self.noticeableSilence:
            pool.recordFailure(of: server, now: now)
        default: break
        }
    }

    private func triesAnother(
        after attempt: Attempt, at server: InferenceServer, of model: LocalModel, _ request: InferenceRequest,
        _ visit: inout Visit
    ) -> Bool {
        if case .refused = attempt {
            visit.occupied.append(server)
            return true
        }
        guard case .failed(let failure) = attempt, failure.isFaultOfServer, request.cancellation.reason == nil else {
            return false
        }
        let now = request.loop.now
        let verdict = Verdict.of(
            attempt,
            Verdict.Circumstances(isPastDeadline: now >= request.deadline, isLastAttempt: request.history.attemptsLeft == 0))
        guard verdict.reply != .deadline else { return false }
        if failure.isUnreached {
            model.didLose(server)
        } else {
            model.pool?.avoid(server, now: now)
            visit.receivedBy += 1
        }
        visit.failed.append(server)
        visit.lastFailure = failure
        guard verdict.next != .end, visit.receivedBy < Self.maxServersOfPool else { return false }
        // Without another server there is no retry to pay for.
        return verdict.next == .tryAnother || !request.attempt.hasOtherServer || state.retries.take(now: now)
    }

    /// Waits briefly. Returns the end of the attempt if it is to wait no longer.
    private func awaitYoungerServer(of model: LocalModel, _ request: InferenceRequest, until limit: UInt64) async -> Attempt?
    {
        guard limit > 0 else { return .refused(retryAfterSeconds: 10) }
        guard request.loop.now < limit else {
            let message =
                "the job of \(model.id) at site \(state.me.site) ends before this request would, and the next is late"
            return .failed(RoutingFailure(.overloaded, status: 503, message, retryAfterSeconds: 30))
        }
        return await request.pause()
    }
}

extension RoutingFailure {
    /// Whether another server of the same model may do better.
    fileprivate var isFaultOfServer: Bool {
        self.kind == .unreachable || self.isStale || self.isSpecificToSite
            || self.kind == .overloaded && self.upstreamResponse != nil
    }
}
