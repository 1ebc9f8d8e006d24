import APITypes
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// Continues a broken stream at another site.
///
/// Only the entry node does this, because it knows what was delivered. A serving node reports a break as an event, which is recognized here.
extension Router {
    /// The tracker for a resumable request's response; nil if it could not be continued elsewhere.
    func partialResponse(of request: InferenceRequest) async -> PartialResponse? {
        guard request.route == .chat else { return nil }
        let body = request.receivedBytes
        return await offLoop(.scanning(body.count)) { PartialResponse(of: body) }
    }

    /// Continues at other candidates a response that broke at one. The client is informed where it continues, or that it has ended.
    ///
    /// - Parameter continues: false if the break would recur at any site.
    @inline(never)
    func resumeStream(
        _ request: InferenceRequest, _ routes: ModelRoutes, from origin: Candidate, _ broken: StreamBreak, continues: Bool,
        _ progress: inout RequestProgress
    ) async -> RoutingFailure? {
        guard let partial = request.partialResponse else {
            preconditionFailure("only a resumable response is interrupted silently")
        }
        var (broken, continues) = (broken, continues)
        var failedNodes = [origin.node]
        while !partial.isOnlyDoneMissing {
            guard continues, partial.canResume else { return await reportInterruption(broken, partial, request, &progress) }
            switch await continueElsewhere(request, partial, routes, origin, &failedNodes, &progress) {
            case .broken(let nextBreak, let mayGoOn): (broken, continues) = (nextBreak, mayGoOn)
            case .end(nil): return nil
            case .end(let failure?) where failure.kind == .clientGone: return failure
            case .end(let failure?) where failure.kind == .crashedServers:
                broken = StreamBreak(failure, site: broken.site)
                continues = false
            case .end, .tryAnother: continues = false
            }
        }
        return await sendDone(request, &progress)
    }

    /// Continues at the best capable candidate. Returns `tryAnother` if there is none left.
    private func continueElsewhere(
        _ request: InferenceRequest, _ partial: PartialResponse, _ routes: ModelRoutes, _ origin: Candidate,
        _ failedNodes: inout [NodeID], _ progress: inout RequestProgress
    ) async -> Next {
        let loop = request.loop
        let random = state.random(request.worker)
        // Use the current view, because the request's routes may be stale.
        let eligible = (state.view.routes[routes.id] ?? routes).continuationRoutes(
            with: origin.variant, besides: failedNodes)
        // A continuation repeats work, so it is charged to the retry budget.
        guard !eligible.candidates.isEmpty, state.retries.take(now: loop.now) else { return .tryAnother }
        progress.attemptPlan = AttemptPlan()
        progress.unreached = 0
        progress.receipt.startPlan(among: eligible.candidates)
        while loop.now < request.deadline, state.checkBlocks(request) == nil {
            if request.isAbandoned { return .end(.clientGone) }
            var needs = request.needs
            needs.answerTokens = max(needs.answerTokens - partial.tokens, 1)
            let step = progress.slot.trail.next(
                &progress.attemptPlan, state.choice, for: needs, prompt: request.prompt,
                home: request.prompt.flatMap { eligible.homeOutlook(for: $0, needs, request.priority, now: loop.now) },
                now: loop.now,
                random: &random.generator)
            guard let step else { break }
            request.trace?.beginAttempt(progress.receipt)
            let candidate = eligible.candidates[step.index]
            prepareContinuation(of: partial, at: candidate, request)
            request.attempt.hasAlternative = hasAlternative(
                request, than: step.index, eligible.candidates, progress, now: loop.now)
            progress.receipt.tries += 1
            progress.receipt.site = candidate.node.siteName
            progress.receipt.reason = .continued
            let placement = AttemptPlacement(
                candidate: candidate, index: step.index, wasLastChoice: step.queues, startedAt: loop.now)
            let attempt = await sendContinuation(request, step, among: eligible)
            if partial.hasOutputFromCurrentSite { state.counters.continued.increment() }
            if case .refused = attempt {} else { failedNodes.append(candidate.node) }
            let next = conclude(attempt, at: placement, request, &progress)
            guard case .tryAnother = next else { return next }
        }
        return .tryAnother
    }

    /// Edits the request so that a candidate continues from what the client has received.
    private func prepareContinuation(of partial: PartialResponse, at candidate: Candidate, _ request: InferenceRequest) {
        guard let style = candidate.variant.prefixStyle else {
            preconditionFailure("a candidate that cannot resume the response")
        }
        request.beginAttempt(at: candidate)
        request.attempt.form.splices = partial.splices(style)
        request.attempt.isContinuation = partial.hasText
        partial.switchSite(at: candidate.node.siteName)
    }

    @inline(__always)
    private func sendContinuation(_ request: InferenceRequest, _ step: AttemptPlan.Step, among routes: ModelRoutes) async
        -> Attempt
    {
        switch routes.targets[step.index] {
        case .local(let model):
            request.inFlight.setTarget(to: nil)
            return await local.admitAndRun(request, model, queues: step.queues) { _ in }
        case .peer(let upstream):
            return await forwarder.send(request, to: upstream, routes.candidates[step.index], queues: step.queues) { _ in }
        }
    }

    /// Completes a response that lacked only its `[DONE]` event.
    private func sendDone(_ request: InferenceRequest, _ progress: inout RequestProgress) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.sink.write(array: Array("data: [DONE]\n\n".utf8))
            try await request.sink.finishResponse()
        } catch { return .clientGone }
        progress.receipt.outcome = .answered
        state.counters.answered.increment()
        return nil
    }

    private func reportInterruption(
        _ broken: StreamBreak, _ partial: PartialResponse, _ request: InferenceRequest, _ progress: inout RequestProgress
    ) async -> RoutingFailure? {
        do throws(TransportError) {
            try await request.writeInterruption(broken, tokens: partial.tokensDelivered)
        } catch { return .clientGone }
        recordInterruption(broken, &progress)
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
