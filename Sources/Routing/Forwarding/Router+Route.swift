import CLinux
import Gossip
public import Transport

// A task keeps the frames of its async functions for as long as a stream lasts, and every temporary of inlined code is part of them. So
// what does not wait, or runs seldom, stands in functions that are `@inline(never)`.

extension Router {
    /// Runs a request at the best place, and answers the client.
    ///
    /// - Parameter fields: writes the entry's own fields into an answer's head, given the place and the way it was found; nil: the head
    ///   goes out before there is a place.
    /// - Returns: nil when the client was answered (or has gone); otherwise why not, and nothing was sent.
    public func run(
        _ request: InferenceRequest, at routes: ModelRoutes,
        fields: (any ResponseSink, AnswerOrigin?) -> Void
    ) async -> RoutingFailure? {
        var progress = begin(request, at: routes)
        defer { request.inFlight.end() }
        var failure = await tryCandidates(request, routes, &progress, fields)
        if let none = failure, none.kind == .noneRunning {
            failure = await tryOnceStarted(request, routes.id, none, &progress, fields)
        }
        let site = progress.receipt.tries > 0 ? progress.receipt.site : nil
        record(request, routes, failure, &progress)
        trails(request.worker).put(&progress.receipt)
        guard let failure, failure.kind != .clientGone else { return nil }
        guard request.sink.headIsOut else { return failure }
        do throws(TransportError) { try await request.sink.say(LateFailure(failure, site: site), request.dialect) } catch {}
        return nil
    }

    @inline(never)
    private func begin(_ request: InferenceRequest, at routes: ModelRoutes) -> Progress {
        policies.apply(to: &request.needs, model: routes.id)
        if !request.mayWait, request.needs.policy == .best { request.needs.policy = .spread }
        var progress = Progress(trails(request.worker).take())
        progress.receipt.begin(
            requestID: request.requestID, user: request.user, entry: me, needs: request.needs, candidates: routes.candidates,
            at: mesh_realtime_ns(), now: request.loop.now)
        progress.receipt.isShared = request.isShared
        request.inFlight.begin(user: request.needs.user, key: request.key, model: routes.id, startedAt: request.startedAt)
        request.answer = answerSoFar(of: request)
        retries.began()
        return progress
    }

    private func trails(_ worker: WorkerContext) -> TrailPool { worker.attachment(TrailPool.self) { TrailPool() } }

    /// What one request has been through.
    struct Progress {
        var receipt: ReceiptTrail
        var journey = Journey()
        /// Bit i: candidate i could not be reached at all.
        var unreached: UInt64 = 0
        var lastFailure: RoutingFailure?
        /// Tries that failed, whatever came of them.
        var failures = 0
        /// Places that will not have it, though nothing is amiss with them.
        var turnedAway: [NodeID] = []
        var triedDirectly = false
        /// A server has said that the prompt is too long for its variant.
        var wentLonger = false
        /// The soonest that one of those who refused would have the client come again.
        var retryAfterSeconds: Int?
        /// The client went away from a task that nobody can stop.
        var runsOn = false

        init(_ receipt: ReceiptTrail) { self.receipt = receipt }
    }

    /// The choice of one attempt.
    private struct Plan {
        let index: Int
        /// The choice would have the request wait for a slot there.
        let choiceQueues: Bool
        /// It does: batch lines may not.
        let queues: Bool
        let origin: AnswerOrigin
        let hedge: Hedge?
        /// Monotonic nanoseconds.
        let began: UInt64

        func origin(now: UInt64) -> AnswerOrigin { hedge?.origin(origin, now: now) ?? origin }
    }

    /// What follows an attempt.
    private enum Next {
        /// nil: the client was answered.
        case end(RoutingFailure?)
        case tryAnother
        /// The stream broke at this candidate, and another may go on with it.
        indirect case resume(Candidate, StreamBreak)
    }

    @inline(never)
    func tryCandidates(
        _ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout Progress,
        _ fields: (any ResponseSink, AnswerOrigin?) -> Void
    ) async -> RoutingFailure? {
        var routes = routes
        let loop = request.loop
        while true {
            if let failure = obstacle(to: request, progress) { return failure }
            guard let plan = plan(request, routes, &progress) else {
                if let now = placesNow(after: routes, request, &progress, now: loop.now) {
                    routes = now
                    continue
                }
                if case .ended(let failure) = await tryDirectly(request, routes, &progress, fields) { return failure }
                return progress.lastFailure ?? explainNone(routes, request)
            }
            let attempt: Attempt
            switch routes.targets[plan.index] {
            case .local(let model):
                attempt = await runHere(request, model, queues: plan.queues) { fields($0, plan.origin(now: loop.now)) }
            case .peer(let upstream):
                let candidate = routes.candidates[plan.index]
                attempt = await send(request, model: routes.id, to: upstream, candidate, queues: plan.queues) {
                    fields($0, plan.origin(now: loop.now))
                }
            }
            switch next(after: attempt, plan, request, routes, &progress) {
            case .end(let failure): return failure
            case .tryAnother: continue
            case .resume(let candidate, let broken):
                return await carryOn(request, routes, from: candidate, broken, &progress)
            }
        }
    }

    /// Why no further attempt is made; nil: one may be.
    @inline(never)
    private func obstacle(to request: InferenceRequest, _ progress: borrowing Progress) -> RoutingFailure? {
        if request.isAbandoned { return RoutingFailure(.clientGone, status: 499, "the client went away") }
        if let failure = meetBlocks(request) { return failure }
        return request.loop.now >= request.deadline ? progress.lastFailure ?? .deadline : nil
    }

    /// Chooses the next candidate, and prepares the request for it; nil: none is left.
    @inline(never)
    private func plan(_ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout Progress) -> Plan? {
        let (now, random) = (request.loop.now, random(request.worker))
        let step = progress.receipt.next(&progress.journey, choice, for: request.needs, now: now, random: &random.generator)
        guard let step else { return nil }
        request.trace?.tries(progress.receipt)
        let candidates = routes.candidates
        let candidate = candidates[step.index]
        if request.mayWait {
            let due = choice.claimProbes(beside: step, of: progress.journey, candidates, for: request.needs, now: now)
            if due != 0 { probe(due, of: routes, from: request.worker) }
        }
        let site = candidate.node.siteName
        progress.receipt.tries += 1
        progress.receipt.site = site
        progress.receipt.reason = step.reason
        let origin = AnswerOrigin(
            site: site, variant: candidate.variantText, reason: step.reason, tries: progress.receipt.tries,
            candidates: candidates.count, ageSeconds: candidate.load.sample().ageSeconds(now: now))
        request.hasElsewhere = hasElsewhere(request, than: step.index, candidates, progress.journey, now: now)
        request.mayGoLonger = !progress.wentLonger && routes.mayHoldMore(than: candidate)
        if request.sink.headIsOut { request.place = origin.comment }
        let hedge = request.sink.headIsOut ? nil : hedge(request, step, routes, progress.journey)
        hedge?.exchange(&progress.receipt)
        request.hedge = hedge
        if case .local = routes.targets[step.index] { request.inFlight.goes(to: nil) }
        return Plan(
            index: step.index, choiceQueues: step.queues, queues: step.queues && request.mayWait, origin: origin,
            hedge: hedge, began: now)
    }

    /// Records how an attempt ended, and decides what follows.
    @inline(never)
    private func next(
        after attempt: Attempt, _ plan: Plan, _ request: InferenceRequest, _ routes: ModelRoutes, _ progress: inout Progress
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
            if candidate.isLocal { counters.ranHere.increment() } else { counters.ranElsewhere.increment() }
            return .end(nil)
        case .interrupted(let why):
            progress.receipt.outcome = "interrupted: \(why)"
            // What our own operator ended says nothing against the place.
            if request.inFlight.block == nil { blame(candidate, why, now: now, began: plan.began) }
            counters.interrupted.increment()
            return .end(nil)
        case .broken(let broken):
            if request.inFlight.block == nil { blame(candidate, broken.message, now: now, began: plan.began) }
            return .resume(candidate, broken)
        case .clientGone:
            if case .local(let model) = routes.targets[index] { progress.runsOn = model.outlivesClients }
            return .end(RoutingFailure(.clientGone, status: 499, "the client went away"))
        case .refused(let seconds):
            progress.retryAfterSeconds = min(progress.retryAfterSeconds ?? seconds, seconds)
            if plan.choiceQueues {
                // Even its queue is full, or it does not wait in any: there is nothing better.
                progress.journey.failed(index)
                progress.turnedAway.append(candidate.node)
                progress.lastFailure = RoutingFailure(
                    .overloaded, status: 503, "every site that serves \(routes.id) is full just now",
                    retryAfterSeconds: progress.retryAfterSeconds)
                return request.mayWait ? .tryAnother : .end(progress.lastFailure)
            }
            progress.journey.refused(index)
            // Batches are refused where a slot is left free for others: that is no contradiction.
            if request.priority == .interactive { candidate.load.refused(now: now) }
            progress.receipt.bounces += 1
            counters.bounces.increment()
            return .tryAnother
        case .failed(let failure): return next(after: failure, at: index, candidate, plan, request, &progress)
        }
    }

    /// Decides what follows a failure of which the client has seen nothing.
    private func next(
        after failure: RoutingFailure, at index: Int, _ candidate: Candidate, _ plan: Plan, _ request: InferenceRequest,
        _ progress: inout Progress
    ) -> Next {
        let now = request.loop.now
        if now >= request.deadline {
            if wasSilent(candidate, request, began: plan.began, queues: plan.queues, now: now) {
                blame(candidate, failure.message, now: now, began: plan.began)
            }
            return .end(.deadline)
        }
        // It was queued for as long as anyone may be: another queue would not be shorter.
        if plan.queues, failure.kind == .overloaded, failure.answer == nil { return .end(failure) }
        progress.journey.failed(index, isUnreached: failure.isUnreached)
        if failure.isUnreached { progress.unreached |= 1 << UInt64(index) }
        if failure.isStale {
            progress.lastFailure = progress.lastFailure ?? failure
            progress.turnedAway.append(candidate.node)
            candidate.load.refused(now: now)
            return .tryAnother
        }
        progress.failed(failure)
        if failure.kind == .contextTooShort, failure.answer != nil {
            // Nothing is wrong with the place: the request goes, once, where more fits in.
            progress.wentLonger = true
            progress.turnedAway.append(candidate.node)
            request.needs.isTooLong(for: candidate)
            return .tryAnother
        }
        // It would fail likewise everywhere.
        if failure.kind == .unsupported, failure.answer != nil { return .end(failure) }
        // A server whose queue is full is well: the request goes elsewhere, and the next one may find room.
        if failure.kind == .overloaded {
            progress.turnedAway.append(candidate.node)
            counters.failovers.increment()
            return .tryAnother
        }
        // A site that refuses one user serves others well, and what our own operator ended says nothing against it.
        if failure.kind.isPolicy || failure.kind == .userBlocked || failure.kind == .unsupported || failure.kind.isQuota
            || request.inFlight.block != nil
        {
            progress.turnedAway.append(candidate.node)
            return .tryAnother
        }
        blame(candidate, failure.isUnreached ? nil : failure.message, now: now, began: plan.began)
        counters.failovers.increment()
        // Where nothing was reached, going elsewhere is no more work for anyone.
        return failure.isUnreached || retries.take(now: now) ? .tryAnother : .end(failure)
    }

    /// Whether a block stands against the request as a whole: asked once it is in the registry, where later blocks find it.
    func meetBlocks(_ request: InferenceRequest) -> RoutingFailure? {
        request.needs.blocks = blocks.current
        guard let blocks = request.needs.blocks else { return nil }
        request.needs.nowSeconds = Self.nowSeconds
        request.inFlight.goes(to: nil)
        guard request.inFlight.meet(blocks, me: me, nowSeconds: request.needs.nowSeconds),
            let block = request.inFlight.ending
        else {
            return nil
        }
        return RoutingFailure(block, at: me)
    }

    /// How the last resort ended.
    private enum LastResort {
        /// There was none.
        case none
        /// nil: the client was answered.
        case ended(RoutingFailure?)
    }

    /// The last resort: the endpoint of a site whose nodes cannot be reached.
    @inline(never)
    private func tryDirectly(
        _ request: InferenceRequest, _ routes: ModelRoutes,
        _ progress: inout Progress, _ fields: (any ResponseSink, AnswerOrigin?) -> Void
    ) async -> LastResort {
        let now = request.loop.now
        guard !progress.triedDirectly,
            let direct = directRoute(routes, request.needs, unreached: progress.unreached, now: now)
        else { return .none }
        progress.triedDirectly = true
        progress.receipt.tries += 1
        progress.receipt.site = direct.node.site
        progress.receipt.reason = .direct
        progress.receipt.goesDirectly(to: direct.node)
        request.trace?.tries(progress.receipt)
        let origin = AnswerOrigin(
            site: direct.node.site, variant: direct.candidate.variantText, reason: .direct, tries: progress.receipt.tries,
            candidates: routes.candidates.count, ageSeconds: now > direct.heardAt ? Double(now - direct.heardAt) / 1e9 : 0)
        if request.sink.headIsOut { request.place = origin.comment }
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
            return .ended(await carryOn(request, routes, from: direct.candidate, broken, &progress))
        case .clientGone: return .ended(RoutingFailure(.clientGone, status: 499, "the client went away"))
        case .failed(let failure): return .ended(failure)
        case .refused(let seconds):
            return .ended(
                RoutingFailure(
                    .overloaded, status: 503, "every place that serves \(routes.id) is full just now",
                    retryAfterSeconds: min(progress.retryAfterSeconds ?? seconds, seconds)))
        }
    }

    private func lacks(_ routes: ModelRoutes, _ needs: RequestNeeds) -> String {
        routes.candidates.map { "\($0.node.siteName): \(Exclusion.lacks(needs.capabilities.subtracting($0.able)))" }
            .joined(separator: "; ")
    }

    /// No candidate may serve it: the most telling reason.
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
        // What is away now has shown before what it can do.
        if !routes.candidates.isEmpty, routes.candidates.allSatisfy({ !$0.able.isSuperset(of: needs.capabilities) }) {
            return RoutingFailure(
                .unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(lacks(routes, needs))")
        }
        if !exclusions.contains(where: \.mayPass) {
            for case .blocked(let block) in exclusions { return RoutingFailure(block, at: me) }
        }
        for exclusion in exclusions {
            if case .contextTooShort = exclusion, !exclusions.contains(where: \.mayPass) {
                return RoutingFailure(.contextTooShort, status: 400, "the request is too long for \(routes.id): \(serving)")
            }
        }
        if !exclusions.contains(where: \.mayPass) {
            return RoutingFailure(.unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(serving)")
        }
        return RoutingFailure(
            .noneRunning, status: 503, "no site runs \(routes.id) just now: \(serving)", retryAfterSeconds: 10)
    }
}

extension Exclusion {
    /// True when waiting may help.
    var mayPass: Bool {
        switch self {
        case .unreachable, .draining, .notRunning, .failedLately, .alreadyTried, .endsTooSoon: true
        case .siteNotAllowed, .forbidden, .notVouched, .highAssurance, .data, .blocked, .localOnly, .lacks, .contextTooShort,
            .otherRevision, .otherDtype, .otherVariant, .notPinned:
            false
        }
    }
}
