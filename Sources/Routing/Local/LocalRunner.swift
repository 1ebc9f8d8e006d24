import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import Scaling
import Selection
import ServerProfiles
import Synchronization
import Transport

/// Runs a request at one of this node's own models: takes a slot, adapts the request, and calls a server or submits a task.
///
/// This is all that the mesh port can do with a request. The forwarder is private, so nothing that holds a runner can send to another node.
public final class LocalRunner: Sendable {
    let state: MeshState
    let crashes: CrashTracker
    let waiting: WaitingRequests
    private let recorder: RequestRecorder
    private let forwarder: Forwarder
    private let tasks: TaskRunner
    /// The key of cache salts.
    private let cacheSecret: [UInt8]
    private let ownPrompts = OwnPrompts()

    init(
        state: MeshState, crashes: CrashTracker, recorder: RequestRecorder, forwarder: Forwarder, tasks: TaskRunner,
        cacheSecret: [UInt8]
    ) {
        self.state = state
        self.crashes = crashes
        self.recorder = recorder
        self.forwarder = forwarder
        waiting = forwarder.waiting
        self.tasks = tasks
        self.cacheSecret = cacheSecret
    }

    /// Runs a request on a local server once a slot is free.
    ///
    /// - Parameter queues: whether to queue for a slot. Otherwise a full gate rejects the request.
    @inline(__always)
    func admitAndRun(
        _ request: InferenceRequest, _ model: LocalModel, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let since = request.loop.now
        let refused =
            enterNow(model, request, queues: queues) ? nil : await queue(request, at: model, queues, from: state.me.siteName)
        if recorder.isTracing { request.trace?.queued(since: since, now: request.loop.now) }
        if let refused { return refused }
        let slot = Slot(of: model.gate, request.admission)
        return await run(request, model, slot, queues: queues, fields: fields)
    }

    /// Runs a request that holds its slot.
    ///
    /// - Parameter queues: whether the request was allowed to queue for it.
    @inline(never)
    func run(
        _ request: InferenceRequest, _ model: LocalModel, _ slot: consuming Slot, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        var attempt: Attempt
        if let refusal = beginRun(of: request, by: model, queues: queues) { return .failed(refusal) }
        if request.mayNeedAdapting(to: model), let failure = await adapt(request, to: model) {
            attempt = .failed(failure)
        } else if request.needsSlot || request.attempt.adaptation == nil {
            attempt = await callBackend(model, slot, request, queues: queues, fields: fields)
        } else {
            attempt = await countByGenerating(request, model, fields: fields)
        }
        if request.attempt.hasLoweredLimit != nil {
            attempt = await retryWhileBusy(after: attempt, request, model, queues: queues, fields: fields)
        }
        endRun(of: request, by: model, attempt)
        return attempt
    }

    /// Returns the failure if the model must not run the request.
    @inline(never)
    private func beginRun(of request: InferenceRequest, by model: LocalModel, queues: Bool) -> RoutingFailure? {
        let served = model.served
        if served.hasFailedProbe, let refusal = request.refusal(after: served.variant.probe, of: model, at: state.me.site) {
            return refusal
        }
        request.attempt.model = model
        request.didStart()
        if !request.removals.isEmpty { request.attempt.form.removals = request.removals }
        request.protectCache(of: model, by: model.cacheProtection(of: served), at: state.me, secret: cacheSecret)
        request.attempt.parameters = recorder.parameters(of: request)
        request.attempt.isPreemptible = request.priority == .batch && !queues
        request.earlyHead?.didGetSlot()
        if recorder.isTracing { request.trace?.beginServerCall(now: request.loop.now) }
        return nil
    }

    /// Returns the failure if the request cannot be adapted to the server.
    @inline(never)
    private func adapt(_ request: InferenceRequest, to model: LocalModel) async -> RoutingFailure? {
        do throws(RoutingFailure) { try await request.adapt(to: model) } catch { return error }
        return nil
    }

    @inline(never)
    private func endRun(of request: InferenceRequest, by model: LocalModel, _ attempt: Attempt) {
        recorder.recordRun(of: request, by: model)
        if recorder.isTracing {
            request.trace?.recorder?.endServerSpan(
                attempt, on: request.route, by: model, tap: request.inFlight.tap, now: request.loop.now)
        }
    }

    /// Counts tokens at a server that has no route for it. That starts a generation, which needs a slot; if none is free, the client gets an
    /// estimate.
    @inline(never)
    private func countByGenerating(_ request: InferenceRequest, _ model: LocalModel, fields: (any ResponseSink) -> Void)
        async -> Attempt
    {
        request.admission = model.gate.tryEnter(admissionRequest(of: request, at: model, queues: true))
        if request.admission != nil {
            return await callBackend(model, Slot(of: model.gate, request.admission), request, queues: false, fields: fields)
        }
        await request.respondWithEstimate(fields: fields)
        return request.isAbandoned ? .clientGone : .answered
    }

    @inline(__always)
    func callBackend(
        _ model: LocalModel, _ slot: consuming Slot, _ request: InferenceRequest, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        if let binding = request.needs.variant, let refusal = refusal(of: binding, by: model) { return .failed(refusal) }
        switch model.backend {
        case .server(let server):
            request.inFlight.holdSlot(slot)
            request.inFlight.setServer(server)
            let preemption = BatchPreemption.of(request, at: model.gate)
            var attempt = await call(server, of: model, request, fields: fields)
            if case .refused = attempt, queues { attempt = await callInTurn(server, of: model, request, fields: fields) }
            request.inFlight.releaseSlot()
            return preemption?.end(attempt) ?? attempt
        case .pool(let pool): return await call(pool, of: model, slot, request, queues: queues, fields: fields)
        case .tasks(let backend): return await tasks.run(request, model, backend, slot, fields: fields)
        }
    }

    /// Returns `refused` if it is a suspect's turn at the server.
    @inline(__always)
    func call(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        if request.history.crashes.isSuspect { return await callApart(server, of: model, request, fields: fields) }
        if request.priority == .batch, let refusal = refusalOfBatch(by: server, model, request) { return refusal }
        return await callAndReview(server, of: model, request, fields: fields)
    }

    /// Nil if the server takes a batch's line now.
    @inline(never)
    private func refusalOfBatch(by server: InferenceServer, _ model: LocalModel, _ request: InferenceRequest) -> Attempt? {
        let now = request.loop.now
        if server.delaysBatches(now: now) { return .refused(retryAfterSeconds: 1) }
        guard let seconds = server.rateLimits.secondsLeft(for: model.upstreamModel, now: now) else { return nil }
        // After a refusal, a pool tries its other servers.
        guard model.pool == nil else { return .refused(retryAfterSeconds: seconds) }
        let message = "\(model.id) is over the rate limit of its server at site \(state.me.site), for another \(seconds) s"
        return .failed(RoutingFailure(.overloaded, status: 503, message, retryAfterSeconds: seconds))
    }

    @inline(__always)
    func callAndReview(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        if server.turns.isEnabled { return await callTakingTurns(server, of: model, request, fields: fields) }
        return await callChecked(server, of: model, request, fields: fields)
    }

    /// Runs a request unless its model has made room meanwhile.
    @inline(never)
    private func callTakingTurns(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let isGuest = request.inFlight.peer.map { $0.siteName != state.me.siteName } ?? false
        let requester = isGuest ? .guest : request.priority.requester
        guard let name = server.turns.name(of: model) else {
            return await callChecked(server, of: model, request, fields: fields)
        }
        guard server.turns.update({ $0.beginRequest(for: name, by: requester, now: $1) }) else {
            model.didLoseTurn()
            return .failed(.stale("\(model.id) has made room for another model at site \(state.me.site)"))
        }
        let attempt = await callChecked(server, of: model, request, fields: fields)
        server.turns.update { $0.endRequest(for: name, now: $1) }
        return attempt
    }

    @inline(__always)
    private func callChecked(
        _ server: InferenceServer, of model: LocalModel, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.attempt.sentAt = request.loop.now
        request.attempt.hasTimedOut = false
        var call = UpstreamCall(to: server.upstream, .server(server, model), clock: clock(request, model, at: server))
        if server.knowledge.preparesRequests, let ended = await prepare(request, for: model, at: server, fields: fields) {
            return ended
        }
        return await send(request, &call, to: server, of: model, fields: fields)
    }

    /// Returns nil if the request is still to be sent. One that will be shortened is sent from here, so that no other pays for its header.
    @inline(never)
    private func prepare(
        _ request: InferenceRequest, for model: LocalModel, at server: InferenceServer, fields: (any ResponseSink) -> Void
    ) async -> Attempt? {
        switch await request.prepare(for: model, at: server, state, fields: fields) {
        case .send: return nil
        case .ended(let attempt): return attempt
        case .sendShortened:
            // The header would be false for the answer of another site.
            request.attempt.hedge = nil
            // A stream's head may leave before the server answers, also at another node.
            let comment = request.attempt.originComment
            request.attempt.originComment = (comment ?? "") + EventComment.of(["X-Mesh-Prompt: shortened"])
            defer { request.attempt.originComment = comment }
            var call = UpstreamCall(to: server.upstream, .server(server, model), clock: clock(request, model, at: server))
            return await send(request, &call, to: server, of: model) { sink in
                fields(sink)
                sink.field("X-Mesh-Prompt", "shortened")
            }
        }
    }

    @inline(__always)
    private func send(
        _ request: InferenceRequest, _ call: inout UpstreamCall, to server: InferenceServer, of model: LocalModel,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        if model.pool != nil { protectCache(of: model, at: server, request) }
        if request.attempt.cacheProtection == .reuseSwitch {
            call.prompt = await decideReuse(request, of: model, at: server)
        }
        request.trackPrompt(in: request.attempt.poolCache ?? model.gate.load.cache)
        if server.hasRanks { request.chooseRank(at: server) }
        if request.isMultiple { server.multipleRequests.add(1, ordering: .relaxed) }
        let attempt = await forwarder.attempt(request, &call, fields: fields)
        if request.isMultiple { server.multipleRequests.subtract(1, ordering: .relaxed) }
        request.inFlight.endPrompt()
        if let rank = request.attempt.rank.take() { server.ranks.withLock { $0.end(rank) } }
        if case .answered = attempt { return attempt }
        noteIfBusy(attempt, at: server, of: model, request)
        return await crashes.review(attempt, at: server, of: model, request)
    }

    @inline(never)
    private func protectCache(of model: LocalModel, at member: InferenceServer, _ request: InferenceRequest) {
        let protection = model.cacheProtection(at: member)
        guard protection != request.attempt.cacheProtection else { return }
        request.protectCache(of: model, by: protection, at: state.me, secret: cacheSecret)
    }

    /// Lets a server without a salt reuse its cache if the request continues its owner's conversation.
    @inline(never)
    private func decideReuse(_ request: InferenceRequest, of model: LocalModel, at server: InferenceServer) async
        -> SentPrompt?
    {
        guard request.attempt.form.route.generatesText else { return nil }
        request.attempt.form.cacheEdits.forbidsReuse = true
        let owner = request.cacheSharers(in: model.served.variant.promptCache, at: state.me)
        let place = [ObjectIdentifier(server), ObjectIdentifier(model)]
        let body = request.bodyBytes
        let marks = try? await request.withOutline(of: body) { (root, _) throws(RoutingFailure) in
            PromptMarks(root, in: body, owner: owner, place: place)
        }
        guard let marks else { return nil }
        // The text of a resumed stream is not in the body, and so not in the marks.
        let isResumed = !request.attempt.form.splices.isEmpty
        request.attempt.form.cacheEdits.forbidsReuse = !ownPrompts.willSend(marks) || isResumed
        return SentPrompt(marks, in: ownPrompts)
    }

    /// Measures the time to first token and the generation speed of a stream. A non-streamed response reveals neither.
    @inline(never)
    private func clock(_ request: InferenceRequest, _ model: LocalModel, at server: InferenceServer) -> FirstTokenClock? {
        request.isStream ? FirstTokenClock(model.gate.speed, server.limit, startedAt: request.loop.now) : nil
    }
}

extension InferenceRequest {
    /// A client that names a rank itself gets that one.
    @inline(never)
    fileprivate func chooseRank(at server: InferenceServer) {
        let client = inFlight.client
        guard let prompt, client.head.first(named: "x-data-parallel-rank", in: client.bytes) == nil else { return }
        attempt.rank = server.ranks.withLock { $0.begin(prompt) }
    }
}
