import Gossip
import Transport

/// Continues a broken stream at another site.
///
/// Only the entry node does this, because it knows what was delivered. A serving node reports a break as an event, which is recognized here.
extension Router {
    /// The tracker for a resumable request's response; nil if it could not be continued elsewhere.
    func partialResponse(of request: InferenceRequest) -> PartialResponse? {
        guard request.resumes, request.isStream, request.route == .chat else { return nil }
        return PartialResponse(of: request.bodyBytes)
    }

    /// Continues at other candidates a response that broke at one. The client is informed where it continues, or that it has ended.
    @inline(never)
    func resumeStream(
        _ request: InferenceRequest, _ routes: ModelRoutes,
        from origin: Candidate, _ broken: StreamBreak, _ progress: inout Progress
    ) async -> RoutingFailure? {
        guard let partial = request.partialResponse else {
            preconditionFailure("only a resumable response is interrupted silently")
        }
        var broken = broken
        var failedNodes = [origin.node]
        if partial.isOnlyDoneMissing { return await sendDone(request, &progress) }
        while partial.canResume,
            let next = await continueElsewhere(request, partial, routes, origin, &failedNodes, &progress)
        {
            switch next {
            case .ended(let failure): return failure
            case .broken(let nextBreak):
                broken = nextBreak
                if partial.isOnlyDoneMissing { return await sendDone(request, &progress) }
            }
        }
        return await reportInterruption(broken, partial, request, &progress)
    }

    private enum Next {
        /// The request is over; nil means that the client has its response.
        case ended(RoutingFailure?)
        /// The response was continued, and broke again.
        case broken(StreamBreak)
    }

    /// Continues at the best capable candidate; nil if there is none, or all fail.
    private func continueElsewhere(
        _ request: InferenceRequest, _ partial: PartialResponse, _ routes: ModelRoutes, _ origin: Candidate,
        _ failedNodes: inout [NodeID], _ progress: inout Progress
    ) async -> Next? {
        let loop = request.loop
        let random = random(request.worker)
        // Use the current view, because the request's routes may be stale.
        let eligible = (view.routes[routes.id] ?? routes).continuationRoutes(with: origin.variant, besides: failedNodes)
        var attempts = AttemptPlan()
        // A continuation repeats work, so it is charged to the retry budget.
        guard !eligible.candidates.isEmpty, retries.take(now: loop.now) else { return nil }
        progress.receipt.startPlan(among: eligible.candidates)
        while loop.now < request.deadline, checkBlocks(request) == nil {
            if request.isAbandoned { return .ended(.clientGone) }
            var needs = request.needs
            needs.answerTokens = max(needs.answerTokens - partial.tokens, 1)
            let step = progress.slot.trail.next(&attempts, choice, for: needs, now: loop.now, random: &random.generator)
            guard let step else { return nil }
            request.trace?.beginAttempt(progress.receipt)
            let candidate = eligible.candidates[step.index]
            prepareContinuation(of: partial, at: candidate, request)
            request.hasAlternative = hasAlternative(request, than: step.index, eligible.candidates, attempts, now: loop.now)
            progress.receipt.tries += 1
            progress.receipt.site = candidate.node.siteName
            progress.receipt.reason = .continued
            let startedAt = loop.now
            let attempt = await sendContinuation(request, step, among: eligible)
            progress.receipt.ended(attempt, now: loop.now)
            if partial.hasOutputFromCurrentSite { counters.continued.increment() }
            switch attempt {
            case .answered:
                progress.receipt.outcome = "answered"
                affinities.served(request.needs.affinity, by: candidate.tag)
                counters.answered.increment()
                if candidate.isLocal { counters.ranLocally.increment() } else { counters.ranElsewhere.increment() }
                return .ended(nil)
            case .broken(let broken):
                failedNodes.append(candidate.node)
                if !request.inFlight.isBlocked {
                    recordCandidateFailure(candidate, broken.message, now: loop.now, startedAt: startedAt)
                }
                return .broken(broken)
            case .interrupted(let reason):
                // The client has already been notified.
                progress.receipt.outcome = "interrupted: \(reason)"
                counters.interrupted.increment()
                return .ended(nil)
            case .clientGone: return .ended(.clientGone)
            case .refused:
                if step.queues {
                    attempts.failed(step.index)
                } else {
                    attempts.refused(step.index)
                    candidate.load.refused(now: loop.now)
                    progress.receipt.bounces += 1
                    counters.bounces.increment()
                }
            case .failed(let failure):
                failedNodes.append(candidate.node)
                attempts.failed(step.index)
                if failure.kind.isPolicy || failure.kind == .userBlocked || failure.isStale || request.inFlight.isBlocked {
                    continue
                }
                recordCandidateFailure(
                    candidate, failure.isUnreached ? nil : failure.message, now: loop.now, startedAt: startedAt)
                counters.failovers.increment()
                if !failure.isUnreached, !retries.take(now: loop.now) { return nil }
            }
        }
        return nil
    }

    /// Edits the request so that a candidate continues from what the client has received.
    private func prepareContinuation(of partial: PartialResponse, at candidate: Candidate, _ request: InferenceRequest) {
        guard let style = candidate.variant.prefixStyle else {
            preconditionFailure("a candidate that cannot resume the response")
        }
        request.upstreamForm.splices = partial.splices(style)
        request.isContinuation = partial.hasText
        partial.switchSite(at: candidate.node.siteName)
    }

    @inline(__always)
    private func sendContinuation(_ request: InferenceRequest, _ step: AttemptPlan.Step, among routes: ModelRoutes) async
        -> Attempt
    {
        switch routes.targets[step.index] {
        case .local(let model):
            request.inFlight.setTarget(to: nil)
            return await runLocally(request, model, queues: step.queues) { _ in }
        case .peer(let upstream):
            return await send(request, to: upstream, routes.candidates[step.index], queues: step.queues) { _ in }
        }
    }

    /// Completes a response that lacked only its `[DONE]` event.
    private func sendDone(_ request: InferenceRequest, _ progress: inout Progress) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.sink.write(array: Array("data: [DONE]\n\n".utf8))
            try await request.sink.finishResponse()
        } catch { return .clientGone }
        progress.receipt.outcome = "answered"
        counters.answered.increment()
        return nil
    }

    private func reportInterruption(
        _ broken: StreamBreak, _ partial: PartialResponse, _ request: InferenceRequest, _ progress: inout Progress
    ) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.sink.writeInterruption(broken, tokens: partial.tokensDelivered, .openAI)
        } catch { return .clientGone }
        progress.receipt.outcome = "interrupted: \(broken.message)"
        counters.interrupted.increment()
        return nil
    }
}

extension ModelRoutes {
    /// The candidates that can continue a variant's output.
    func continuationRoutes(with variant: Variant, besides failedNodes: [NodeID]) -> ModelRoutes {
        let capable = candidates.indices.filter { index in
            let candidate = candidates[index]
            return candidate.variant.prefixStyle != nil && candidate.variant.isSame(as: variant)
                && !failedNodes.contains(candidate.node)
        }
        return ModelRoutes(id: id, candidates: capable.map { candidates[$0] }, targets: capable.map { targets[$0] })
    }
}

/// Streams that another site may continue: a break is not reported to the client here.
extension Relay {
    /// Relays the events of the first site.
    @inline(never)
    func relayEvents(of partial: PartialResponse, _ decorate: (any ResponseSink) -> Void) async -> Attempt {
        request.inFlight.scratch.removeAll()
        let validator = StreamValidator(server?.rules ?? .openAI)
        if let validator, let early = await holdFirstEvent(validator, decorate) { return early }
        return await pump(partial, validator)
    }

    /// Relays the events of a site that continues a response.
    @inline(never)
    func relayRest(of partial: PartialResponse, isStream: Bool) async -> Attempt {
        request.inFlight.scratch.removeAll()
        guard isStream else {
            return .failed(
                RoutingFailure(.unreachable, status: 502, "site \(site) did not continue the response: \(source.status)"))
        }
        return await pump(partial, nil)
    }

    /// The head is sent with the first event, so an earlier failure can be retried elsewhere without the client noticing.
    private func pump(_ partial: PartialResponse, _ validator: StreamValidator?) async -> Attempt {
        var boundaries = EventBoundaryScanner()
        var hasBufferedBytes = !request.inFlight.scratch.isEmpty
        var isFirst = !hasBufferedBytes
        while true {
            if !hasBufferedBytes {
                let part: UnsafeRawBufferPointer?
                do throws(TransportError) {
                    part = isFirst ? try await firstPart() : try await source.nextBodyPart(deadline: nextDeadline)
                } catch {
                    if request.isAbandoned { return .clientGone }
                    if isFirst, error.code == .timedOut, loop.now < deadline, let wait {
                        let failure = router.firstByteTimeoutFailure(wait, site: site, now: loop.now)
                        return streamBroke(partial, failure.message, code: code(of: error), failure)
                    }
                    if partial.isFinished { return await finish(partial) }
                    if let failure = interruptionFailure(error) {
                        return streamBroke(partial, failure.message, code: failure.kind.rawValue, failure)
                    }
                    return streamBroke(partial, error.message, code: code(of: error))
                }
                guard let part else {
                    if partial.isFinished { return await finish(partial) }
                    return streamBroke(partial, "the stream ended without its last event", code: "upstream_incomplete")
                }
                request.inFlight.scratch.append(part)
            }
            isFirst = false
            hasBufferedBytes = false
            let completeBytes = boundaries.completeEvents(request.inFlight.scratch.readable)
            var fault: ReportedStreamFault?
            if completeBytes > 0 {
                var events = UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[..<completeBytes])
                if let validBytes = validator?.validate(events) {
                    events = UnsafeRawBufferPointer(rebasing: events[..<validBytes])
                }
                fault =
                    partial.take(events) ?? validator?.fault.map { ReportedStreamFault(code: $0.code, message: $0.message) }
                request.inFlight.scratch.consume(completeBytes)
                boundaries.consumed(completeBytes)
                if partial.isFinished { source.didReceiveLastChunk() }
                do throws(TransportError) { try await send(partial) } catch { return .clientGone }
            }
            if let fault { return streamBroke(partial, fault.message, code: fault.code) }
            if request.inFlight.scratch.count > RelayLimits.maxEventBytes {
                return streamBroke(
                    partial, "an event is larger than \(RelayLimits.maxEventBytes) bytes", code: "upstream_event_too_large")
            }
        }
    }

    private func finish(_ partial: PartialResponse) async -> Attempt {
        if request.lengths != 0 { router.lengths.add(partial.tokens, to: request.lengths) }
        return await finish()
    }

    private func send(_ partial: PartialResponse) async throws(TransportError) {
        guard !partial.output.isEmpty else { return }
        if !partial.isHeadSent {
            partial.isHeadSent = true
            try await beginEvents()
        }
        try await request.sink.write(array: partial.output)
        partial.sent()
    }

    private func streamBroke(
        _ partial: PartialResponse, _ message: String, code: String, _ failure: RoutingFailure? = nil
    ) -> Attempt {
        request.inFlight.scratch.removeAll()
        if partial.hasOutputFromCurrentSite { return .broken(StreamBreak(code: code, message: message, site: site)) }
        if !partial.isHeadSent { retract() }
        return .failed(
            failure ?? RoutingFailure(.unreachable, status: 502, "site \(site) interrupted its response: \(message)"))
    }
}
