import CLinux
import Gossip
import Transport

// A task keeps the frames of its async functions for as long as a stream lasts, and they include every temporary of inlined code. Code that does
// not suspend, or runs rarely, is therefore in `@inline(never)` functions.

extension Router {
    /// Runs a request at the best candidate and responds to the client.
    ///
    /// - Parameter fields: writes the entry node's headers into the response head. Its origin is nil if the head is sent before a site is
    ///   selected.
    /// - Returns: nil if the client got a response or disconnected. Otherwise the failure, and nothing was sent.
    public func run(
        _ request: InferenceRequest, at routes: ModelRoutes,
        fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        var progress = begin(request, at: routes)
        defer { request.inFlight.end() }
        var failure = await tryCandidates(request, routes, &progress, fields)
        if let none = failure, none.kind == .noneRunning {
            failure = await tryOnceStarted(request, routes.id, none, &progress, fields)
        }
        let site = failure != nil && progress.receipt.tries > 0 ? progress.receipt.site : nil
        record(request, routes, failure, &progress)
        guard let failure, failure.kind != .clientGone else { return nil }
        guard request.sink.isHeadCommitted else { return failure }
        await sendAsEvent(failure, at: site, request)
        return nil
    }

    @inline(never)
    private func sendAsEvent(_ failure: RoutingFailure, at site: String?, _ request: InferenceRequest) async {
        do throws(TransportError) {
            try await request.sink.sendError(LateFailure(failure, site: site), request.dialect)
        } catch {}
    }

    @inline(never)
    private func begin(_ request: InferenceRequest, at routes: ModelRoutes) -> Progress {
        policies.apply(to: &request.needs, model: routes.id)
        if !request.mayWait, request.needs.policy == .best { request.needs.policy = .spread }
        var progress = Progress(request.inFlight.spareTrail.take() ?? TrailSlot())
        progress.receipt.begin(
            requestID: request.id, user: request.user, entry: me, needs: request.needs, candidates: routes.candidates,
            at: mesh_realtime_ns(), now: request.loop.now)
        progress.receipt.isShared = request.isShared
        request.inFlight.begin(user: request.needs.user, key: request.key, model: routes.id, startedAt: request.startedAt)
        request.answer = partialResponse(of: request)
        retries.recordStart()
        return progress
    }

    /// The state of one request across its attempts.
    struct Progress {
        let slot: TrailSlot
        var attemptPlan = AttemptPlan()
        /// Bit i is set if candidate i was unreachable.
        var unreached: UInt64 = 0
        var lastFailure: RoutingFailure?
        /// Number of failed attempts, of any kind.
        var failures = 0
        /// Healthy nodes that rejected this request.
        var rejectedBy: [NodeID] = []
        var triedDirectly = false
        /// Whether a server has rejected the prompt as too long for its variant.
        var retriedWithLongerContext = false
        /// The shortest retry delay among the rejections.
        var retryAfterSeconds: Int?
        /// Whether the client disconnected from a task that cannot be cancelled.
        var runsOn = false

        init(_ slot: TrailSlot) { self.slot = slot }

        var receipt: ReceiptTrail {
            @inline(__always) _read { yield slot.trail }
            @inline(__always) _modify { yield &slot.trail }
        }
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

    /// What follows an attempt.
    private enum Next {
        /// The failure, or nil if the client got a response.
        case end(RoutingFailure?)
        case tryAnother
        /// The stream broke at this candidate, and another may continue it.
        indirect case resume(Candidate, StreamBreak)
    }

    @inline(never)
    func tryCandidates(
        _ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout Progress,
        _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        var routes = routes
        while true {
            if let failure = reasonToStop(to: request, progress) { return failure }
            guard let plan = plan(request, routes, &progress) else {
                if let now = refreshedRoutes(after: routes, request, &progress, now: request.loop.now) {
                    routes = now
                    continue
                }
                if case .ended(let failure) = await tryDirectly(request, routes, &progress, fields) { return failure }
                return progress.lastFailure ?? explainNone(routes, request)
            }
            func withOrigin(_ sink: any ResponseSink) { fields(sink, plan.origin(now: request.loop.now)) }
            let attempt =
                switch routes.targets[plan.index] {
                case .local(let model): await runLocally(request, model, queues: plan.queues, fields: withOrigin)
                case .peer(let upstream):
                    await send(request, to: upstream, routes.candidates[plan.index], queues: plan.queues, fields: withOrigin)
                }
            switch next(after: attempt, plan, request, routes, &progress) {
            case .end(let failure): return failure
            case .tryAnother: continue
            case .resume(let candidate, let broken):
                return await resumeStream(request, routes, from: candidate, broken, &progress)
            }
        }
    }

    /// The reason to make no further attempt, or nil if one is allowed.
    @inline(never)
    private func reasonToStop(to request: InferenceRequest, _ progress: borrowing Progress) -> RoutingFailure? {
        if request.isAbandoned { return RoutingFailure(.clientGone, status: 499, "the client went away") }
        if let failure = checkBlocks(request) { return failure }
        return request.loop.now >= request.deadline ? progress.lastFailure ?? .deadline : nil
    }

    /// Selects the next candidate and prepares the request for it. Returns nil if none is left.
    @inline(never)
    private func plan(_ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout Progress) -> Plan? {
        let (now, random) = (request.loop.now, random(request.worker))
        let step = progress.slot.trail.next(
            &progress.attemptPlan, choice, for: request.needs, now: now, random: &random.generator)
        guard let step else { return nil }
        if isTracing { request.trace?.tries(progress.receipt) }
        let candidates = routes.candidates
        let candidate = candidates[step.index]
        if request.mayWait {
            let due = choice.claimProbes(beside: step, of: progress.attemptPlan, candidates, for: request.needs, now: now)
            if due != 0 { probe(due, of: routes, from: request.worker) }
        }
        let site = candidate.node.siteName
        progress.receipt.tries += 1
        progress.receipt.site = site
        progress.receipt.reason = step.reason
        let origin = ResponseOrigin(
            candidate: candidate, reason: step.reason, tries: progress.receipt.tries,
            candidates: candidates.count, ageSeconds: candidate.load.sample().ageSeconds(now: now))
        request.hasAlternative = hasAlternative(request, than: step.index, candidates, progress.attemptPlan, now: now)
        request.canRetryWithLongerContext =
            !progress.retriedWithLongerContext && routes.mayHaveLongerContext(than: candidate)
        if request.sink.isHeadCommitted { request.place = origin.comment }
        let hedge = request.sink.isHeadCommitted ? nil : hedge(request, step, routes, progress.attemptPlan)
        hedge?.exchange(&progress.receipt)
        request.hedge = hedge
        if case .local = routes.targets[step.index] { request.inFlight.setTarget(to: nil) }
        return Plan(
            index: step.index, choiceQueues: step.queues, queues: step.queues && request.mayWait, origin: origin,
            hedge: hedge, startedAt: now)
    }

    /// Records how an attempt ended, and decides what follows.
    @inline(never)
    private func next(
        after attempt: Attempt, _ plan: Plan, _ request: InferenceRequest, _ routes: ModelRoutes,
        _ progress: inout Progress
    ) -> Next {
        var attempt = attempt
        let now = request.loop.now
        request.hedge = nil
        let index = plan.hedge?.settle(&progress, &attempt, now: now) ?? plan.index
        let candidate = routes.candidates[index]
        progress.receipt.ended(attempt, now: now)
        switch attempt {
        case .answered:
            progress.receipt.outcome = "answered"
            affinities.served(request.needs.affinity, by: candidate.tag)
            counters.answered.increment()
            if candidate.isLocal { counters.ranLocally.increment() } else { counters.ranElsewhere.increment() }
            return .end(nil)
        case .interrupted(let why):
            progress.receipt.outcome = "interrupted: \(why)"
            // A block by our own operator is not the candidate's fault.
            if !request.inFlight.isBlocked { recordCandidateFailure(candidate, why, now: now, startedAt: plan.startedAt) }
            counters.interrupted.increment()
            return .end(nil)
        case .broken(let broken):
            if !request.inFlight.isBlocked {
                recordCandidateFailure(candidate, broken.message, now: now, startedAt: plan.startedAt)
            }
            return .resume(candidate, broken)
        case .clientGone:
            if case .local(let model) = routes.targets[index] { progress.runsOn = model.outlivesClients }
            return .end(RoutingFailure(.clientGone, status: 499, "the client went away"))
        case .refused(let seconds):
            progress.retryAfterSeconds = min(progress.retryAfterSeconds ?? seconds, seconds)
            if plan.choiceQueues {
                // Its queue is full too, or the request may not queue, and no better candidate exists.
                progress.attemptPlan.failed(index)
                progress.rejectedBy.append(candidate.node)
                progress.lastFailure = RoutingFailure(
                    .overloaded, status: 503, "every site that serves \(routes.id) is at capacity",
                    retryAfterSeconds: progress.retryAfterSeconds)
                return request.mayWait ? .tryAnother : .end(progress.lastFailure)
            }
            progress.attemptPlan.refused(index)
            // Batch requests are rejected while slots are reserved for others, so that does not contradict the load report.
            if request.priority == .interactive { candidate.load.refused(now: now) }
            progress.receipt.bounces += 1
            counters.bounces.increment()
            return .tryAnother
        case .failed(let failure): return next(after: failure, at: index, candidate, plan, request, &progress)
        }
    }

    /// Decides what follows a failure before any response reached the client.
    @inline(never)
    private func next(
        after failure: RoutingFailure, at index: Int, _ candidate: Candidate, _ plan: Plan,
        _ request: InferenceRequest,
        _ progress: inout Progress
    ) -> Next {
        let now = request.loop.now
        if now >= request.deadline {
            if wasSilent(candidate, request, startedAt: plan.startedAt, queues: plan.queues, now: now) {
                recordCandidateFailure(candidate, failure.message, now: now, startedAt: plan.startedAt)
            }
            return .end(.deadline)
        }
        // The request has reached the queue timeout, and another queue would not be shorter.
        if plan.queues, failure.kind == .overloaded, failure.answer == nil { return .end(failure) }
        progress.attemptPlan.failed(index, isUnreached: failure.isUnreached)
        if failure.isUnreached { progress.unreached |= 1 << UInt64(index) }
        if failure.isStale {
            progress.lastFailure = progress.lastFailure ?? failure
            progress.rejectedBy.append(candidate.node)
            candidate.load.refused(now: now)
            return .tryAnother
        }
        progress.failed(failure)
        if failure.kind == .contextTooShort, failure.answer != nil {
            // The candidate is healthy. Retry once at one with a longer context.
            progress.retriedWithLongerContext = true
            progress.rejectedBy.append(candidate.node)
            request.needs.isTooLong(for: candidate)
            return .tryAnother
        }
        // The request would fail the same way everywhere.
        if failure.kind == .unsupported, failure.answer != nil { return .end(failure) }
        // A server with a full queue is healthy. This request goes elsewhere, and the next may find room.
        if failure.kind == .overloaded {
            progress.rejectedBy.append(candidate.node)
            counters.failovers.increment()
            return .tryAnother
        }
        // A site that rejects one user still serves others, and a block by our own operator is not its fault.
        if failure.kind.isPolicy || failure.kind == .userBlocked || failure.kind == .unsupported || failure.kind.isQuota
            || request.inFlight.isBlocked
        {
            progress.rejectedBy.append(candidate.node)
            return .tryAnother
        }
        recordCandidateFailure(candidate, failure.isUnreached ? nil : failure.message, now: now, startedAt: plan.startedAt)
        counters.failovers.increment()
        // An unreachable candidate did no work, so the retry does not use the retry budget.
        return failure.isUnreached || retries.take(now: now) ? .tryAnother : .end(failure)
    }

    /// Checks for a block on the whole request. Call this after registering the request, so that later blocks find it.
    func checkBlocks(_ request: InferenceRequest) -> RoutingFailure? {
        request.needs.blocks = blocks.current
        guard let blocks = request.needs.blocks else { return nil }
        request.needs.nowSeconds = Self.nowSeconds
        request.inFlight.setTarget(to: nil)
        guard request.inFlight.applyBlocks(blocks, me: me, nowSeconds: request.needs.nowSeconds),
            let block = request.inFlight.ending
        else {
            return nil
        }
        return RoutingFailure(block, at: me)
    }

    /// How the last resort ended.
    private enum LastResort {
        /// No direct route was available.
        case none
        /// The failure, or nil if the client got a response.
        case ended(RoutingFailure?)
    }

    /// The last resort: the endpoint of a site whose nodes cannot be reached.
    @inline(never)
    private func tryDirectly(
        _ request: InferenceRequest, _ routes: ModelRoutes,
        _ progress: inout Progress, _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> LastResort {
        let now = request.loop.now
        guard !progress.triedDirectly,
            let direct = directRoute(routes, request.needs, unreached: progress.unreached, now: now)
        else { return .none }
        progress.triedDirectly = true
        progress.receipt.tries += 1
        progress.receipt.site = direct.node.site
        progress.receipt.reason = .direct
        progress.receipt.recordDirectAttempt(to: direct.node)
        request.trace?.tries(progress.receipt)
        let origin = ResponseOrigin(
            candidate: direct.candidate, reason: .direct, tries: progress.receipt.tries,
            candidates: routes.candidates.count,
            ageSeconds: now > direct.lastContactAt ? Double(now - direct.lastContactAt) / 1e9 : 0)
        if request.sink.isHeadCommitted { request.place = origin.comment }
        let attempt = await runDirect(request, direct, fields: { fields($0, origin) })
        progress.receipt.ended(attempt, now: request.loop.now)
        switch attempt {
        case .answered:
            progress.receipt.outcome = "answered"
            counters.answered.increment()
            counters.ranDirectly.increment()
            return .ended(nil)
        case .interrupted(let why):
            progress.receipt.outcome = "interrupted: \(why)"
            counters.interrupted.increment()
            return .ended(nil)
        case .broken(let broken):
            return .ended(await resumeStream(request, routes, from: direct.candidate, broken, &progress))
        case .clientGone: return .ended(RoutingFailure(.clientGone, status: 499, "the client went away"))
        case .failed(let failure): return .ended(failure)
        case .refused(let seconds):
            return .ended(
                RoutingFailure(
                    .overloaded, status: 503, "every server for \(routes.id) is at capacity",
                    retryAfterSeconds: min(progress.retryAfterSeconds ?? seconds, seconds)))
        }
    }

    private func lacks(_ routes: ModelRoutes, _ needs: RequestNeeds) -> String {
        routes.candidates.map {
            "\($0.node.siteName): \(Exclusion.lacks(needs.capabilities.subtracting($0.usableCapabilities)))"
        }
        .joined(separator: "; ")
    }

    /// The most informative failure when no candidate is eligible.
    @inline(never)
    private func explainNone(_ routes: ModelRoutes, _ request: InferenceRequest) -> RoutingFailure {
        let needs = request.needs
        let exclusions = routes.candidates.compactMap { choice.exclusion(of: $0, for: needs) }
        let serving = zip(routes.candidates, exclusions).map { "\($0.node.siteName): \($1)" }.joined(separator: "; ")
        if exclusions.allSatisfy({ if case .siteNotAllowed = $0 { true } else { false } }) {
            let sites = Set(routes.candidates.map(\.node.siteName)).sorted().joined(separator: ", ")
            return RoutingFailure(
                .notAllowed, status: 404, "no site that the request allows serves \(routes.id); it is at \(sites)")
        }
        let others = exclusions.filter { $0 != .siteNotAllowed }
        if others.allSatisfy(\.isPolicy), let first = others.first {
            counters.forbidden.increment()
            return RoutingFailure(policy: first, model: routes.id, serving: serving)
        }
        // Candidates that are down now count with the capabilities they reported earlier.
        if !routes.candidates.isEmpty,
            routes.candidates.allSatisfy({ !$0.usableCapabilities.isSuperset(of: needs.capabilities) })
        {
            return RoutingFailure(
                .unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(lacks(routes, needs))")
        }
        if !exclusions.contains(where: \.isTransient) {
            for case .blocked(let block) in exclusions { return RoutingFailure(block, at: me) }
        }
        for exclusion in exclusions {
            if case .contextTooShort = exclusion, !exclusions.contains(where: \.isTransient) {
                return RoutingFailure(.contextTooShort, status: 400, "the request is too long for \(routes.id): \(serving)")
            }
        }
        if !exclusions.contains(where: \.isTransient) {
            return RoutingFailure(.unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(serving)")
        }
        return RoutingFailure(
            .noneRunning, status: 503, "no site is currently running \(routes.id): \(serving)", retryAfterSeconds: 10)
    }
}

extension Exclusion {
    /// True when waiting may help.
    var isTransient: Bool {
        switch self {
        case .unreachable, .draining, .notRunning, .failedLately, .alreadyTried, .endsTooSoon: true
        case .siteNotAllowed, .forbidden, .notVouched, .highAssurance, .data, .blocked, .localOnly, .lacks, .contextTooShort,
            .otherRevision, .otherDtype, .otherVariant, .notPinned:
            false
        }
    }
}

/// A request that was queued may hold routes that are minutes old when an attempt fails. Since then, a candidate that was down may be up, and one
/// that failed it may have served others.
extension Router {
    /// Fresh routes to try after the original candidates are exhausted, or nil to give up.
    ///
    /// They come from the current view and must include a candidate that is not excluded now: one that has started, is new or has recovered.
    /// Candidates that rejected this request do not count, because they would do so again.
    @inline(never)
    func refreshedRoutes(
        after spent: ModelRoutes, _ request: InferenceRequest, _ progress: inout Progress, now: UInt64
    ) -> ModelRoutes? {
        guard progress.failures > 0, progress.failures <= progress.attemptPlan.limits.failovers,
            let routes = view.routes[spent.id]
        else { return nil }
        let isAny = routes.candidates.contains { candidate in
            !progress.rejectedBy.contains(candidate.node)
                && choice.exclusion(of: candidate, for: request.needs, now: now) == nil
        }
        guard isAny else { return nil }
        var unreached: UInt64 = 0
        for (index, candidate) in routes.candidates.enumerated() {
            let before = spent.candidates.firstIndex { $0.node == candidate.node }
            if let before, progress.unreached & (1 << UInt64(before)) != 0 { unreached |= 1 << UInt64(index) }
        }
        progress.unreached = unreached
        progress.attemptPlan = AttemptPlan()
        progress.receipt.startPlan(among: routes.candidates)
        return routes
    }
}

extension Router.Progress {
    /// Records a failure to report. An overload or quota error, which has a retry time, takes precedence over a mere connection failure.
    mutating func failed(_ failure: RoutingFailure) {
        failures += 1
        if let last = lastFailure, last.kind == .overloaded || last.kind.isQuota, failure.kind == .unreachable,
            failure.answer == nil
        {
            return
        }
        lastFailure = failure
    }
}
