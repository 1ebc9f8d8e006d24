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
        guard let answer = request.answer else { preconditionFailure("only a resumable response is interrupted silently") }
        var broken = broken
        var gone = [origin.node]
        if answer.lacksDoneOnly { return await end(answer, request, broken, &progress) }
        while answer.canResume, let next = await continueElsewhere(request, answer, routes, origin, &gone, &progress) {
            switch next {
            case .ended(let failure): return failure
            case .broke(let again):
                broken = again
                if answer.lacksDoneOnly { return await end(answer, request, broken, &progress) }
            }
        }
        return await reportInterruption(broken, answer, request, &progress)
    }

    private enum Next {
        /// The request is over; nil means that the client has its response.
        case ended(RoutingFailure?)
        /// The response was continued, and broke again.
        case broke(StreamBreak)
    }

    /// Continues at the best capable candidate; nil if there is none, or all fail.
    private func continueElsewhere(
        _ request: InferenceRequest, _ answer: PartialResponse, _ routes: ModelRoutes, _ origin: Candidate,
        _ gone: inout [NodeID], _ progress: inout Progress
    ) async -> Next? {
        let loop = request.loop
        let random = random(request.worker)
        // Use the current view, because the request's routes may be stale.
        let eligible = (view.routes[routes.id] ?? routes).ableToContinue(with: origin.variant, besides: gone)
        var attempts = AttemptPlan()
        // A continuation repeats work, so it is charged to the retry budget.
        guard !eligible.candidates.isEmpty, retries.take(now: loop.now) else { return nil }
        progress.receipt.startPlan(among: eligible.candidates)
        while loop.now < request.deadline, checkBlocks(request) == nil {
            if request.isAbandoned { return .ended(Self.left) }
            var needs = request.needs
            needs.answerTokens = max(needs.answerTokens - answer.tokens, 1)
            guard
                let step = progress.slot.trail.next(
                    &attempts, choice, for: needs, now: loop.now, random: &random.generator)
            else { return nil }
            request.trace?.tries(progress.receipt)
            let candidate = eligible.candidates[step.index]
            guard let style = candidate.variant.prefixStyle else {
                preconditionFailure("a candidate that cannot resume the response")
            }
            request.upstreamForm.splices = answer.splices(style)
            request.isContinuation = answer.hasText
            answer.switchSite(at: candidate.node.siteName)
            request.hasAlternative = hasAlternative(request, than: step.index, eligible.candidates, attempts, now: loop.now)
            progress.receipt.tries += 1
            progress.receipt.site = candidate.node.siteName
            progress.receipt.reason = .continued
            let startedAt = loop.now
            let attempt: Attempt
            switch eligible.targets[step.index] {
            case .local(let model):
                request.inFlight.setTarget(to: nil)
                attempt = await runLocally(request, model, queues: step.queues) { _ in }
            case .peer(let upstream):
                attempt = await send(
                    request, to: upstream, candidate, queues: step.queues
                ) { _ in }
            }
            progress.receipt.ended(attempt, now: loop.now)
            if answer.hasOutputFromCurrentSite { counters.continued.increment() }
            switch attempt {
            case .answered:
                progress.receipt.outcome = "answered"
                affinities.served(request.needs.affinity, by: candidate.tag)
                counters.answered.increment()
                if candidate.isLocal { counters.ranLocally.increment() } else { counters.ranElsewhere.increment() }
                return .ended(nil)
            case .broken(let broken):
                gone.append(candidate.node)
                if !request.inFlight.isBlocked {
                    recordCandidateFailure(candidate, broken.message, now: loop.now, startedAt: startedAt)
                }
                return .broke(broken)
            case .interrupted(let why):
                // The client has already been notified.
                progress.receipt.outcome = "interrupted: \(why)"
                counters.interrupted.increment()
                return .ended(nil)
            case .clientGone: return .ended(Self.left)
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
                gone.append(candidate.node)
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

    private static let left = RoutingFailure.clientGone

    /// Completes a response that lacked only its `[DONE]` event.
    private func end(
        _ answer: PartialResponse, _ request: InferenceRequest, _ broken: StreamBreak, _ progress: inout Progress
    ) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.sink.write(array: Array("data: [DONE]\n\n".utf8))
            try await request.sink.finishResponse()
        } catch { return Self.left }
        progress.receipt.outcome = "answered"
        counters.answered.increment()
        return nil
    }

    private func reportInterruption(
        _ broken: StreamBreak, _ answer: PartialResponse, _ request: InferenceRequest, _ progress: inout Progress
    ) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.sink.writeInterruption(broken, tokens: answer.tokensDelivered, .openAI)
        } catch { return Self.left }
        progress.receipt.outcome = "interrupted: \(broken.message)"
        counters.interrupted.increment()
        return nil
    }
}

extension ModelRoutes {
    /// The candidates that can continue a variant's output.
    func ableToContinue(with variant: Variant, besides gone: [NodeID]) -> ModelRoutes {
        let fit = candidates.indices.filter { index in
            let candidate = candidates[index]
            return candidate.variant.prefixStyle != nil && candidate.variant.isSame(as: variant)
                && !gone.contains(candidate.node)
        }
        return ModelRoutes(id: id, candidates: fit.map { candidates[$0] }, targets: fit.map { targets[$0] })
    }
}

/// Streams that another site may continue: a break is not reported to the client here.
extension Relay {
    /// Relays the events of the first site.
    @inline(never)
    func relayEvents(of answer: PartialResponse, _ decorate: (any ResponseSink) -> Void) async -> Attempt {
        request.inFlight.scratch.removeAll()
        let watch = StreamValidator(server?.rules ?? .openAI)
        if let watch, let early = await holdFirstEvent(watch, decorate) { return early }
        return await pump(answer, watch)
    }

    /// Relays the events of a site that continues a response.
    @inline(never)
    func relayRest(of answer: PartialResponse, isStream: Bool) async -> Attempt {
        request.inFlight.scratch.removeAll()
        guard isStream else {
            return .failed(
                RoutingFailure(.unreachable, status: 502, "site \(site) did not continue the response: \(source.status)"))
        }
        return await pump(answer, nil)
    }

    /// The head is sent with the first event, so an earlier failure can be retried elsewhere without the client noticing.
    private func pump(_ answer: PartialResponse, _ watch: StreamValidator?) async -> Attempt {
        var boundaries = EventBoundaryScanner()
        var isHeld = !request.inFlight.scratch.isEmpty
        var isFirst = !isHeld
        while true {
            if !isHeld {
                let part: UnsafeRawBufferPointer?
                do throws(TransportError) {
                    part = isFirst ? try await firstPart() : try await source.nextBodyPart(deadline: nextDeadline)
                } catch {
                    if request.isAbandoned { return .clientGone }
                    if isFirst, error.code == .timedOut, loop.now < deadline, let wait {
                        let failure = router.givenUp(wait, site: site, now: loop.now)
                        return streamBroke(answer, failure.message, code: code(of: error), failure)
                    }
                    if answer.isFinished { return await finish(answer) }
                    if let failure = ended(error) {
                        return streamBroke(answer, failure.message, code: failure.kind.rawValue, failure)
                    }
                    return streamBroke(answer, error.message, code: code(of: error))
                }
                guard let part else {
                    if answer.isFinished { return await finish(answer) }
                    return streamBroke(answer, "the stream ended without its last event", code: "upstream_incomplete")
                }
                request.inFlight.scratch.append(part)
            }
            isFirst = false
            isHeld = false
            let whole = boundaries.wholeEvents(request.inFlight.scratch.readable)
            var fault: ReportedStreamFault?
            if whole > 0 {
                var events = UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[..<whole])
                if let good = watch?.validate(events) { events = UnsafeRawBufferPointer(rebasing: events[..<good]) }
                fault = answer.take(events) ?? watch?.fault.map { ReportedStreamFault(code: $0.code, message: $0.message) }
                request.inFlight.scratch.consume(whole)
                boundaries.consumed(whole)
                if answer.isFinished { source.didReceiveLastChunk() }
                do throws(TransportError) { try await send(answer) } catch { return .clientGone }
            }
            if let fault { return streamBroke(answer, fault.message, code: fault.code) }
            if request.inFlight.scratch.count > RelayLimits.heldEventBytes {
                return streamBroke(
                    answer, "an event is larger than \(RelayLimits.heldEventBytes) bytes", code: "upstream_event_too_large")
            }
        }
    }

    private func finish(_ answer: PartialResponse) async -> Attempt {
        if request.lengths != 0 { router.lengths.add(answer.tokens, to: request.lengths) }
        return await finish()
    }

    private func send(_ answer: PartialResponse) async throws(TransportError) {
        guard !answer.output.isEmpty else { return }
        if !answer.hasBegun {
            answer.hasBegun = true
            try await beginEvents()
        }
        try await request.sink.write(array: answer.output)
        answer.sent()
    }

    private func streamBroke(
        _ answer: PartialResponse, _ message: String, code: String, _ failure: RoutingFailure? = nil
    ) -> Attempt {
        request.inFlight.scratch.removeAll()
        if answer.hasOutputFromCurrentSite { return .broken(StreamBreak(code: code, message: message, site: site)) }
        if !answer.hasBegun { retract() }
        return .failed(
            failure ?? RoutingFailure(.unreachable, status: 502, "site \(site) interrupted its response: \(message)"))
    }
}
