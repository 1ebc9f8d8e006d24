import Base
import Gossip
import LocalModels
import Selection
import Transport

/// Hedged requests: a second attempt is sent when the first byte takes longer than nearly all recent ones, and the first to respond wins.
extension Forwarder {
    /// The hedging state for an attempt; nil if hedging is off or does not apply.
    ///
    /// It applies only to short requests that go over HTTP to a candidate that runs the model, and that are not queued there. A queued request
    /// would not find a shorter queue elsewhere.
    func hedge(
        _ request: InferenceRequest, _ step: AttemptPlan.Step, _ routes: ModelRoutes, _ attemptPlan: AttemptPlan
    ) -> Hedge? {
        guard let rule = state.policies.hedge, !step.queues, routes.candidates.count > 1, !request.history.crashes.isSuspect,
            (1...rule.promptTokens).contains(request.needs.promptTokens), request.form.generatedBody == nil,
            request.body.count < RequestWriter.expectAbove / 2,
            routes.candidates[step.index].variant.state == .running
        else { return nil }
        let time: FirstByteTime
        switch routes.targets[step.index] {
        case .peer: time = routes.candidates[step.index].load.firstByte
        case .local(let model):
            guard case .server = model.backend else { return nil }
            time = model.gate.load.firstByte
        }
        let typical = time.quantile(HedgeRule.quantile, isStream: request.isStream, promptTokens: rule.promptTokens)
        guard let typical else { return nil }
        let delay = max(UInt64(min(typical, 3600) * 1e9), HedgeRule.minDelay)
        return Hedge(rule: rule, routes: routes, step: step, delay: delay, attemptPlan: attemptPlan)
    }

    /// Which attempt won.
    enum Race {
        /// The first attempt, with this status.
        case first(Int)
        /// The second attempt, whose response is ready to be read.
        case second(Hedge.Flight)
    }

    /// Waits for the first byte from a request that was sent or, if it is late, from a second attempt.
    ///
    /// One task waits on both connections. The loser is closed, which frees its slot because its server sees the client disconnect.
    @inline(never)
    func race(
        _ request: InferenceRequest, _ connection: HTTPClientConnection,
        _ wait: FirstByteWait, _ hedge: Hedge
    ) async throws(TransportError) -> Race {
        let loop = request.loop
        let due = wait.startedAt &+ hedge.delay
        var limit = wait.deadline
        var second: Hedge.Flight?
        while true {
            do throws(TransportError) {
                if let status = try connection.firstByteNow() {
                    if let second {
                        if let history = connection.attemptHistory { await crashes.adopt(history, for: request) }
                        if let end = failure(status, connection, hedge.routes.candidates[hedge.step.index]) {
                            abandonFirstAttempt(connection, wait, end, to: second, request, hedge)
                            return .second(second)
                        }
                        drop(second, nil, request, hedge)
                    }
                    return .first(status)
                }
                if loop.now >= limit {
                    guard second == nil else { throw TransportError.timedOut }
                    limit = try timer.extend(wait, of: request, after: .timedOut)
                }
            } catch {
                guard let second, !request.isAbandoned else {
                    if let second { drop(second, .clientGone, request, hedge) }
                    throw error
                }
                if error.code == .timedOut { state.counters.firstBytesLate.increment() }
                abandonFirstAttempt(connection, wait, Self.lost(error), to: second, request, hedge)
                return .second(second)
            }
            if let flight = second {
                do throws(TransportError) {
                    if let status = try flight.connection.firstByteNow() {
                        if let history = flight.connection.attemptHistory { await crashes.adopt(history, for: request) }
                        guard let end = failure(status, flight.connection, flight.candidate) else {
                            abandonFirstAttempt(connection, wait, nil, to: flight, request, hedge)
                            return .second(flight)
                        }
                        drop(flight, end, request, hedge)
                        second = nil
                    }
                } catch {
                    drop(flight, Self.lost(error), request, hedge)
                    second = nil
                }
            } else if !hedge.isSecondDecided, loop.now >= due {
                second = await launch(request, beside: connection, hedge)
                continue
            }
            let until = second == nil && !hedge.isSecondDecided ? min(due, limit) : limit
            await connection.stream.waitForActivity(or: second?.connection.stream, until: until)
        }
    }

    /// Also sends the request to the next-best candidate; nil if there is none or the budget is exhausted.
    private func launch(
        _ request: InferenceRequest, beside first: HTTPClientConnection, _ hedge: Hedge
    ) async -> Hedge.Flight? {
        let worker = request.worker
        let now = worker.loop.now
        let random = state.random(worker)
        guard let (index, candidate, upstream) = hedge.pick(state.choice, request.needs, now: now, random: &random.generator)
        else { return nil }
        guard state.hedges.take(hedge.rule, requests: state.retries.requestCount, now: now) else {
            hedge.cancelSecondAttempt()
            return nil
        }
        hedge.recordSecondAttempt()
        // The first attempt goes on afterwards.
        let (trace, firstAttempt) = (request.trace, request.attempt)
        defer { (request.trace, request.attempt) = (trace, firstAttempt) }
        request.beginAttempt(at: candidate)
        request.trace?.beginAttempt(hedge.receipt)
        candidate.load.recordStart(now: now)
        request.cancellation.attempts.1 = first.stream
        var opened: HTTPClientConnection?
        do throws(TransportError) {
            // A pooled connection is usually ready. Opening one delays the first attempt, whose response may arrive at any moment.
            let connection = try await worker.pool.acquire(
                upstream, for: request.cancellation, deadline: min(now &+ Self.connectTimeout, request.deadline))
            opened = connection
            var call = UpstreamCall(to: upstream, .peer(candidate, queues: false))
            let remainder = try write(request, to: connection, &call)
            let wait = timer.beginWait(request, candidate.load.firstByte, queues: false, now: worker.loop.now)
            try await RequestWriter.send(remainder, of: request, to: connection, call.destination)
            return Hedge.Flight(connection: connection, candidate: candidate, index: index, wait: wait)
        } catch {
            opened?.stream.close()
            let placement = AttemptPlacement(candidate: candidate, index: index, startedAt: now)
            endSecondAttempt(at: placement, request.isAbandoned ? .clientGone : Self.lost(error), request, hedge)
            request.cancellation.attempts = (first.stream, nil)
            return nil
        }
    }

    /// Timeout for connecting a second attempt, in nanoseconds.
    private static let connectTimeout: UInt64 = 250_000_000

    /// Continues with only the second attempt.
    @inline(never)
    func continueSecondAttempt(
        with flight: Hedge.Flight, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.setTarget(to: flight.candidate.node)
        request.beginAttempt(at: flight.candidate)
        // A block that was set while this was the second attempt has not been applied to it yet.
        if let current = state.blocks.current {
            request.inFlight.applyBlocks(current, me: state.me, nowSeconds: wallSeconds())
        }
        var call = UpstreamCall(to: flight.connection.upstream, .peer(flight.candidate, queues: false))
        defer { flight.candidate.load.ended(reported: call.isLoadReported) }
        let site = flight.candidate.node.siteName
        do throws(TransportError) {
            let status = try await readHead(flight.connection, stopAtContinue: false, flight.wait, of: request)
            let attempt = await handleResponse(
                status, flight.connection, request, &call, flight.wait, fields: fields)
            if case .answered = attempt { state.hedges.won.increment() }
            return attempt
        } catch {
            request.cancellation.attempts = (nil, nil)
            flight.connection.stream.close()
            if error.code == .timedOut, !request.isAbandoned, request.loop.now < request.deadline {
                return .failed(timer.timeoutFailure(flight.wait, site: site, now: request.loop.now))
            }
            return failed(error, site, request)
        }
    }

    /// Ends the first attempt in favor of the second.
    ///
    /// - Parameter end: nil if it was only slower.
    private func abandonFirstAttempt(
        _ connection: HTTPClientConnection, _ wait: FirstByteWait, _ end: Attempt?, to flight: Hedge.Flight,
        _ request: InferenceRequest, _ hedge: Hedge
    ) {
        let now = request.loop.now
        request.inFlight.endPrompt()
        // Record the elapsed time as a lower bound.
        wait.recordTimeout(now: now)
        if let end {
            let index = hedge.step.index
            judge.assess(
                end,
                at: AttemptPlacement(candidate: hedge.routes.candidates[index], index: index, startedAt: wait.startedAt),
                request)
            if case .failed = end { state.counters.failovers.increment() }
        }
        hedge.secondTookOver(flight.index, end.map(ReceiptTrail.End.init) ?? .outrun, now: now)
        connection.stream.close()
        request.cancellation.attempts = (flight.connection.stream, nil)
    }

    /// Ends the second attempt; the first continues.
    ///
    /// - Parameter end: nil if it was only slower.
    private func drop(_ flight: Hedge.Flight, _ end: Attempt?, _ request: InferenceRequest, _ hedge: Hedge) {
        // Keep only the first attempt's stream.
        request.cancellation.attempts = (request.cancellation.attempts.1, nil)
        flight.connection.stream.close()
        let placement = AttemptPlacement(candidate: flight.candidate, index: flight.index, startedAt: flight.wait.startedAt)
        endSecondAttempt(at: placement, end, request, hedge)
    }

    private func endSecondAttempt(
        at placement: AttemptPlacement, _ end: Attempt?, _ request: InferenceRequest, _ hedge: Hedge
    ) {
        placement.candidate.load.ended(reported: false)
        if let end { judge.assess(end, at: placement, request) }
        hedge.secondEnded(end.map(ReceiptTrail.End.init) ?? .outrun, now: request.loop.now)
    }

    private static func lost(_ error: TransportError) -> Attempt {
        .failed(RoutingFailure(.unreachable, status: 502, error.message))
    }

    /// How an attempt has failed, from what has arrived of its response; nil if the response is usable. Client errors are usable responses from
    /// any candidate.
    private func failure(_ status: Int, _ connection: HTTPClientConnection, _ candidate: Candidate) -> Attempt? {
        if connection.head.first(named: "meshnode-refused", in: connection.headBytes) != nil {
            _ = applyLoadReport(connection, candidate.load, now: connection.stream.now)
            return status == 503
                ? .refused(retryAfterSeconds: connection.retryAfterSeconds())
                : .failed(RoutingFailure(.forbidden, status: status, "refused with \(status)"))
        }
        guard status >= 500 || status == 429 else { return nil }
        var error = connection.error
        error.body = connection.takeCompleteBody(limit: RelayLimits.maxBufferedBodyBytes).map(Array.init) ?? []
        return .failed(RoutingFailure(error, error.cause, site: candidate.node.siteName))
    }
}
