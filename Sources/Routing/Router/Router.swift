import APITypes
import Base
import CLinux
import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Chooses sites for a request until one answers.
///
/// A task keeps the frames of its async functions for as long as a stream lasts, and they include every temporary of inlined code. Code that does
/// not suspend, or runs rarely, is therefore in `@inline(never)` functions.
public final class Router: Sendable {
    let state: MeshState
    let recorder: RequestRecorder
    let demand: DemandTracker
    let crashes: CrashTracker
    let judge: AttemptJudge
    let local: LocalRunner
    let forwarder: Forwarder
    let peers: PeerClient
    let waiting: WaitingRequests
    let startRequestThrottle = StartRequestThrottle()

    init(
        state: MeshState, recorder: RequestRecorder, demand: DemandTracker, crashes: CrashTracker, judge: AttemptJudge,
        local: LocalRunner, forwarder: Forwarder, peers: PeerClient
    ) {
        self.state = state
        self.recorder = recorder
        self.demand = demand
        self.crashes = crashes
        self.judge = judge
        self.local = local
        self.forwarder = forwarder
        waiting = forwarder.waiting
        self.peers = peers
    }

    /// Makes sure that a streamed request is not silent before its first event. Call it before `run`.
    ///
    /// - Parameter fields: as for `run`, which releases it.
    public func keepAlive(_ request: InferenceRequest, fields: @escaping (any ResponseSink, ResponseOrigin?) -> Void) {
        // A stream of speech may be plain audio.
        guard request.route != .speech else { return }
        request.earlyHead = EarlyHead(request, interval: state.timeouts.streamKeepAlive, fields: fields)
        if request.heartbeat != nil { request.startHeartbeat() }
    }

    /// Runs a request at the best candidate and responds to the client.
    ///
    /// - Parameter fields: writes the entry node's headers into the response head. Its origin is nil if the head is sent before a site is
    ///   selected.
    /// - Returns: nil if the client got a response or disconnected. Otherwise the failure. Nothing was sent then, or only the head of a
    ///   stream if the request `didFallBack`.
    public func run(
        _ request: InferenceRequest, at routes: ModelRoutes,
        fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        if request.resumes, request.isStream { request.partialResponse = await partialResponse(of: request) }
        if !crashes.log.isEmpty(now: request.loop.now) { await crashes.recall(request) }
        var progress = begin(request, at: routes)
        defer {
            request.earlyHead = nil
            if request.heartbeat != nil { request.stopHeartbeat() }
            end(request, at: routes)
        }
        // A request that its quota holds back is no demand for more servers.
        var failure = request.lacksQuota ? await awaitQuota(request) : nil
        let ticket = failure == nil && routes.isScaled ? demand.begin(request, routes) : nil
        if failure == nil { failure = await tryCandidates(request, routes, &progress, fields) }
        if let firstFailure = failure, firstFailure.kind == .noneRunning, !request.leavesToNextModel(firstFailure) {
            failure = await tryOnceStarted(request, routes.id, firstFailure, &progress, fields)
        }
        if let ticket { await endDemand(ticket, of: request, wasRefused: failure?.kind == .overloaded) }
        let site = failure != nil && progress.receipt.tries > 0 ? progress.receipt.site : nil
        recorder.record(request, routes, failure, &progress)
        guard let failure, failure.kind != .clientGone else { return nil }
        if request.didFallBack { return failure }
        if !request.sink.isHeadCommitted {
            guard failure.kind == .contextTooShort, request.reportsOverflowInStream else { return failure }
            request.sink.beginStreamEarly { fields($0, nil) }
        }
        await sendAsEvent(failure, at: site, request)
        return nil
    }

    @inline(never)
    private func sendAsEvent(_ failure: RoutingFailure, at site: String?, _ request: InferenceRequest) async {
        do throws(TransportError) {
            try await request.sendError(LateFailure(failure, site: site))
        } catch {}
    }

    @inline(never)
    private func begin(_ request: InferenceRequest, at routes: ModelRoutes) -> RequestProgress {
        state.policies.apply(to: &request.needs, model: routes.id)
        request.decidePatience()
        if request.priority == .interactive {
            let user = request.userKey
            request.needs.isHeavy = state.heavyUsers.withLock { $0.begin(model: routes.key, user: user, name: request.user) }
        }
        if !request.mayWait, request.priority == .batch, request.needs.policy == .best {
            request.needs.policy = .spread
            request.needs.followsCaches = true
        }
        var progress = RequestProgress(request.inFlight.spareTrail.take() ?? TrailSlot())
        progress.receipt.begin(
            requestID: request.id, user: request.user, entry: state.me, needs: request.needs, candidates: routes.candidates,
            at: mesh_realtime_ns(), now: request.loop.now)
        progress.receipt.isShared = request.isShared
        request.inFlight.begin(
            user: request.needs.user, key: request.key, model: routes.id, parent: routes.parent, startedAt: request.startedAt
        )
        state.retries.recordStart()
        return progress
    }

    @inline(never)
    private func end(_ request: InferenceRequest, at routes: ModelRoutes) {
        request.inFlight.end()
        guard request.priority == .interactive else { return }
        let user = request.userKey
        state.heavyUsers.withLock { $0.end(model: routes.key, user: user, wasHeavy: request.needs.isHeavy) }
    }

    /// The candidate and options of one attempt.
    private struct Plan {
        let index: Int
        /// Whether route selection wants the request to queue there.
        let choiceQueues: Bool
        /// Whether it actually queues. Batch lines may not.
        let queues: Bool
        let origin: ResponseOrigin
        let hedge: Hedge?
        /// Start of the attempt, in monotonic nanoseconds.
        let startedAt: UInt64

        @inline(never)
        func origin(now: UInt64) -> ResponseOrigin { hedge?.origin(origin, now: now) ?? origin }
    }

    @inline(never)
    func tryCandidates(
        _ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout RequestProgress,
        _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        var routes = routes
        while true {
            if let failure = reasonToStop(to: request, progress) { return failure }
            if request.lacksQuota, let failure = await awaitQuota(request) { return failure }
            if request.hasOldRoutes {
                guard let current = currentRoutes(after: routes, request, &progress) else { return .withdrawn(routes.id) }
                routes = current
            }
            guard let plan = plan(request, routes, &progress) else {
                if let refreshed = refreshedRoutes(after: routes, request, &progress, now: request.loop.now) {
                    routes = refreshed
                    continue
                }
                if case .ended(let failure) = await tryDirectly(request, routes, &progress, fields) { return failure }
                return progress.lastFailure ?? boundVariantFailure(routes, request) ?? noCandidateFailure(routes, request)
            }
            func withOrigin(_ sink: any ResponseSink) {
                fields(sink, plan.origin(now: request.loop.now))
                request.reportWait(to: sink)
            }
            let attempt =
                switch routes.targets[plan.index] {
                case .local(let model): await local.admitAndRun(request, model, queues: plan.queues, fields: withOrigin)
                case .peer(let upstream):
                    await forwarder.send(
                        request, to: upstream, routes.candidates[plan.index], queues: plan.queues, fields: withOrigin)
                }
            let mayHaveLeft = request.attempt.hasMoved || request.recall != nil
            if mayHaveLeft, leftItsWait(request, after: attempt, &progress) { continue }
            switch next(after: attempt, plan, request, routes, &progress) {
            case .end(let failure): return failure
            case .tryAnother: continue
            case .broken(let broken, let continues):
                let origin = routes.candidates[plan.hedge?.winnerIndex ?? plan.index]
                return await resumeStream(request, routes, from: origin, broken, continues: continues, &progress)
            }
        }
    }

    /// The reason to make no further attempt, or nil if one is allowed.
    @inline(never)
    private func reasonToStop(to request: InferenceRequest, _ progress: borrowing RequestProgress) -> RoutingFailure? {
        if request.isAbandoned { return .clientGone }
        if let failure = state.checkBlocks(request) { return failure }
        if request.history.crashes.isProven { return .crashedServers(request.history.crashes) }
        return request.loop.now >= request.deadline ? progress.lastFailure ?? .deadline : nil
    }

    /// Selects the next candidate and prepares the request for it. Returns nil if none is left.
    @inline(never)
    private func plan(_ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout RequestProgress) -> Plan? {
        let (now, random) = (request.loop.now, state.random(request.worker))
        request.needs.avoidsHome = state.avoidsHome(request.needs, at: routes, tried: progress.attemptPlan.failed, now: now)
        let step = progress.slot.trail.next(
            &progress.attemptPlan, state.choice, for: request.needs, prompt: request.prompt,
            home: request.prompt.flatMap { routes.homeOutlook(for: $0, request.needs, request.priority, now: now) },
            now: now,
            random: &random.generator)
        guard let step else { return nil }
        let expectation = request.prompt == nil ? nil : progress.slot.trail.expectation()
        if recorder.isTracing { request.trace?.beginAttempt(progress.receipt) }
        let candidates = routes.candidates
        let candidate = candidates[step.index]
        if request.mayWait, candidates.count > 1 {
            let due = state.choice.claimProbes(
                beside: step, of: progress.attemptPlan, candidates, for: request.needs, outlook: expectation?.outlook,
                now: now)
            if due != 0 { peers.probe(due, of: routes, from: request.worker) }
        }
        let site = candidate.node.siteName
        progress.receipt.tries += 1
        progress.receipt.site = site
        progress.receipt.reason = step.reason
        let origin = ResponseOrigin(
            candidate: candidate, reason: step.reason, tries: progress.receipt.tries,
            candidates: candidates.count, ageSeconds: candidate.load.sample().ageSeconds(now: now))
        request.beginAttempt(at: candidate)
        if let wait = expectation?.wait { request.attempt.expected = (wait.firstTokenSeconds, wait.cachedTokens) }
        request.attempt.hasAlternative = hasAlternative(request, than: step.index, candidates, progress, now: now)
        request.attempt.canRetryWithLongerContext =
            request.fallback.hasLongerContext
            || !progress.retriedWithLongerContext && routes.mayHaveLongerContext(than: candidate)
        request.announce(origin)
        let hedge = request.sink.isHeadCommitted ? nil : forwarder.hedge(request, step, routes, progress.attemptPlan)
        hedge?.swapReceipt(&progress.receipt)
        request.attempt.hedge = hedge
        let mayMove = hedge == nil && candidate.isOwn && request.priority == .interactive
        request.attempt.isMovable = mayMove && request.needs.mayMove(after: progress.moves)
        if request.attempt.isMovable, !candidate.isLocal, candidates.count > 1 {
            request.attempt.barredSites = state.choice.barredSites(among: candidates, for: request.needs, now: now)
        }
        if case .local = routes.targets[step.index] { request.inFlight.setTarget(to: nil) }
        return Plan(
            index: step.index, choiceQueues: step.queues, queues: step.queues && request.mayWait, origin: origin,
            hedge: hedge, startedAt: now)
    }

    /// Whether the request has left its wait to choose a place again. If so, its attempt is recorded as no failure.
    @inline(never)
    private func leftItsWait(_ request: InferenceRequest, after attempt: Attempt, _ progress: inout RequestProgress) -> Bool
    {
        if case .refused? = request.recall { return false }
        if request.takeRecall() != nil, !attempt.hasResponded {
            request.recalls += 1
        } else if request.attempt.hasMoved {
            progress.moves += 1
        } else {
            return false
        }
        request.earlyHead?.attemptEnded()
        progress.receipt.ended(.moved, now: request.loop.now)
        request.hasOldRoutes = true
        return true
    }

    /// Begins a new plan with the routes as they are now; nil if the model has none.
    @inline(never)
    private func currentRoutes(after routes: ModelRoutes, _ request: InferenceRequest, _ progress: inout RequestProgress)
        -> ModelRoutes?
    {
        request.hasOldRoutes = false
        guard let current = state.view.routes[routes.id] else { return nil }
        progress.startPlan(at: current, after: routes)
        return current
    }

    /// Stored work comes again by itself.
    @inline(never)
    private func awaitQuota(_ request: InferenceRequest) async -> RoutingFailure? {
        let since = request.loop.now
        if let block = state.checkBlocks(request) { return block }
        let failure = await waiting.awaitQuota(of: request, mayWait: request.isRetried == nil)
        if request.loop.now - since >= Self.routesLifetime { request.hasOldRoutes = true }
        return failure
    }

    /// After a wait of this many nanoseconds, a request takes the routes anew.
    static let routesLifetime: UInt64 = 100_000_000

    /// Records how an attempt ended, and decides what follows.
    @inline(never)
    private func next(
        after attempt: Attempt, _ plan: Plan, _ request: InferenceRequest, _ routes: ModelRoutes,
        _ progress: inout RequestProgress
    ) -> Next {
        var attempt = attempt
        request.earlyHead?.attemptEnded()
        let index = plan.hedge?.finish(&progress, &attempt, now: request.loop.now) ?? plan.index
        if case .clientGone = attempt, case .local(let model) = routes.targets[index] {
            progress.taskKeepsRunning = model.outlivesClients
        }
        let placement = AttemptPlacement(
            candidate: routes.candidates[index], index: index, wasLastChoice: plan.choiceQueues, startedAt: plan.startedAt)
        return conclude(attempt, at: placement, request, &progress)
    }

    /// Whether a request has another candidate to fail over to, and is not waiting for this one to start. One that it could not reach
    /// under an earlier plan is no reason to give up on this one.
    func hasAlternative(
        _ request: InferenceRequest, than index: Int, _ candidates: [Candidate], _ progress: borrowing RequestProgress,
        now: UInt64
    ) -> Bool {
        let attempts = progress.attemptPlan
        let variant = candidates[index].variant
        guard variant.state == .running,
            // A peer's first task may have to wait for a cluster node.
            variant.backend != "globusCompute" || candidates[index].isLocal
                || candidates[index].load.firstByte.measured.count > 0,
            attempts.failures < attempts.limits.failovers, request.history.attemptsLeft > 1
        else { return false }
        if request.fallback.hasRunningMember, request.inFlight.parts.isEmpty { return true }
        let lost = attempts.failed | progress.unreached
        return candidates.indices.contains { other in
            other != index && lost & (1 << UInt64(other)) == 0
                && state.choice.exclusion(of: candidates[other], for: request.needs, now: now) == nil
        }
    }
}
