import APITypes
import Base
import CLinux
import Gossip
import LocalModels
import Scaling
import Selection
import ServerProfiles
import Transport

extension Router {
    /// Interval between checks of the mesh view while waiting for a start, in nanoseconds.
    private static let pollInterval: UInt64 = 200_000_000
    /// Interval at which a waiting request tells a site with jobs that it still waits, in nanoseconds.
    private static let askInterval: UInt64 = 30_000_000_000
    /// How long a waiting request has linked federations polled more often, in nanoseconds. A longer start gains little from it.
    private static let earlyPollsDuration: UInt64 = 120_000_000_000
    /// Maximum number of waits in a row for a model that was believed to be running but was not.
    private static let maxRounds = 4
    /// Maximum wait for the outcome of a site's warm-up task, in seconds.
    private static let warmUpSeconds = 15.0

    /// Waits until a model that is not running has started somewhere, then forwards the request.
    ///
    /// - Parameter firstFailure: Why no candidate was available.
    /// - Returns: The same as `tryCandidates`.
    @inline(never)
    func tryOnceStarted(
        _ request: InferenceRequest, _ model: String, _ firstFailure: RoutingFailure, _ progress: inout RequestProgress,
        _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        // A count is not worth a job.
        if request.route == .countTokens {
            await request.respondWithEstimate { fields($0, nil) }
            return nil
        }
        var failure = firstFailure
        var round = 0
        while round < Self.maxRounds {
            // A node that has just stopped the model reports that before the mesh view does.
            if failure.isStale, let end = await pause(Self.pollInterval << UInt64(round), request.inFlight) { return end }
            let waitedSince = request.loop.now
            waiting.begin(request, at: .start)
            let end = await awaitStart(request, model, failure, fields)
            if end == nil { _ = await waiting.leave(request) } else { waiting.end(request) }
            if case .refused(let refusal)? = request.takeRecall() { return refusal }
            if let end { return end }
            // A model that takes turns may make room again before this request has its slot. The deadline ends such waits.
            round = request.loop.now &- waitedSince < Self.pollInterval ? round + 1 : 0
            guard let routes = state.view.routes[model] else { return failure }
            if request.sink.isHeadCommitted { request.sink.startKeepAlives(every: state.timeouts.streamKeepAlive) }
            progress.attemptPlan = AttemptPlan()
            progress.lastFailure = nil
            progress.unreached = 0
            progress.receipt.begin(
                requestID: request.id, user: request.user, entry: state.me, needs: request.needs,
                candidates: routes.candidates, at: mesh_realtime_ns(), now: request.loop.now)
            guard let next = await tryCandidates(request, routes, &progress, fields) else { return nil }
            guard next.isStale else { return next }
            failure = next
        }
        return failure
    }

    /// Waits until the model runs somewhere, and requests a start where a site's policy allows it. A streaming client receives SSE comments
    /// meanwhile, so that no intermediary closes the idle connection.
    ///
    /// - Parameter failure: Why no candidate is available.
    /// - Returns: nil once a candidate is available; otherwise the failure for the client.
    private func awaitStart(
        _ request: InferenceRequest, _ model: String, _ failure: RoutingFailure,
        _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> RoutingFailure? {
        let loop = request.loop
        var wait = ColdWait(state.startEstimates, model: model)
        var hasHadEstimate = false
        var askAt: UInt64 = 0
        let earlyPollsEndAt = loop.now &+ Self.earlyPollsDuration
        let withoutContext = state.view.routes[model]?.candidates.filter { $0.maxContextTokens == .max }.map(\.node) ?? []
        // Once the head is sent, keep-alives are sent automatically.
        var nextKeepAliveAt: UInt64 = .max
        if request.isStream, !request.sink.isHeadCommitted {
            nextKeepAliveAt = request.inFlight.startedAt &+ state.timeouts.streamKeepAlive
        }
        while true {
            if let block = state.checkBlocks(request) { return block }
            guard let routes = state.view.routes[model] else { return failure.isStale ? failure : .withdrawn(model) }
            let candidates = routes.candidates
            if loop.now < earlyPollsEndAt { state.federationLinks.requestPoll(for: candidates) }
            if candidates.contains(where: { state.choice.exclusion(of: $0, for: request.needs) == nil }) {
                state.waits.end(of: model)
                return nil
            }
            let plan = wait.plan(candidates, for: request.needs, state.choice, site: state.me.site)
            if plan == .none, acceptContext(ofAny: candidates.filter { withoutContext.contains($0.node) }, for: request) {
                continue
            }
            let (index, seconds): (Int, Double?)
            switch plan {
            case .none:
                var refusal = wait.addingRefusals(to: failedModelFailure(routes, request) ?? failure)
                refusal.yieldsToNextStart = request.fallback.nextStart != nil
                return refusal
            case .wait(let found, let left):
                (index, seconds) = (found, left)
                // A site gives up a queued job that nobody asks for any more.
                if loop.now >= askAt, candidates[found].variant.runsAsJobs {
                    askAt = loop.now &+ Self.askInterval
                    _ = await requestStart(routes, found, request)
                }
            case .start(let found, let left):
                (index, seconds) = (found, left)
                if let refusal = await requestStart(routes, found, request) {
                    wait.refused(candidates[found].node, refusal)
                    // Otherwise the next request would be told of a start that is not happening.
                    startRequestThrottle.forget(routes.id, at: candidates[found].node)
                    continue
                }
                askAt = loop.now &+ Self.askInterval
            }
            hasHadEstimate = hasHadEstimate || seconds != nil
            let site = candidates[index].node.siteName
            var left = wait.recordWait(for: candidates[index].node, seconds: seconds, now: loop.now)
            let estimate = state.startEstimates.check(seconds, of: model, at: candidates[index], now: loop.now)
            // A batch's lines come second by design.
            if request.isRetried == nil {
                wait.log(to: state.waits, candidates[index], of: routes, estimate: estimate, now: loop.now)
            }
            let variant = candidates[index].variant
            let waited = Double(loop.now &- min(request.startedAt, loop.now)) * 1e-9
            if variant.awaitsWorker, request.startDeadline != request.deadline {
                left = max(ColdPlan.defaultSeconds - waited, 0)
            } else if seconds == nil, request.startDeadline == request.deadline {
                // The client has said how long it waits, and a guess is no reason to give up sooner.
                left = 0
            } else if seconds == nil, variant.isLoadingAtEndpoint || variant.state == .starting && hasHadEstimate {
                // The job has its nodes, so the worst is over. Only an estimate is a reason to give up now.
                left = 0
            } else if variant.backend == "globusCompute",
                variant.state == .stopped || variant.state == .starting && variant.stateReason == nil,
                waited < Self.warmUpSeconds
            {
                // The job may be running after all; the site's first task shows that within seconds.
                left = 0
            }
            let patience = Double(request.startDeadline - min(loop.now, request.startDeadline)) * 1e-9
            let outlook = state.startEstimates.outlook(
                of: model, at: candidates[index].node, seconds: left, now: loop.now)
            let yields = request.fallback.nextStart?.beats(outlook, patienceSeconds: patience) == true
            if left >= patience || yields {
                var failure = RoutingFailure.stillStarting(
                    model, at: site, estimate, typicalSeconds: variant.start?.knownSeconds)
                failure.yieldsToNextStart = yields
                if variant.runsAsJobs, let reason = variant.stateReason { failure.message += " (\(reason))" }
                return failure
            }
            if loop.now >= nextKeepAliveAt {
                nextKeepAliveAt = loop.now &+ state.timeouts.streamKeepAlive
                guard await sendWaitingComment(for: model, at: site, estimate, request, fields) else {
                    return .clientGone
                }
            }
            if let end = await pause(Self.pollInterval, request.inFlight) { return end }
        }
    }

    /// A model that failed while it was awaited is reported with its reason.
    private func failedModelFailure(_ routes: ModelRoutes, _ request: InferenceRequest) -> RoutingFailure? {
        let failed = routes.candidates.first {
            $0.variant.state == .failed && state.choice.exclusion(of: $0, for: request.needs, asIfRunning: true) == nil
        }
        guard let failed, let reason = failed.variant.stateReason else { return nil }
        let failure = RoutingFailure(
            .noneRunning, status: 503,
            "no site is currently running \(routes.id): it failed at \(failed.node.siteName): \(reason)",
            retryAfterSeconds: Observation.failedRetrySeconds)
        return namingBoundVariant(in: failure, routes, request)
    }

    /// A model may report its context only once it runs, after the request's need was estimated with its whole output limit. Its server then
    /// decides whether the request fits.
    ///
    /// - Returns: false unless one of these runs, and its context excluded it.
    private func acceptContext(ofAny candidates: [Candidate], for request: InferenceRequest) -> Bool {
        for candidate in candidates {
            guard case .contextTooShort(let tokens, _)? = state.choice.exclusion(of: candidate, for: request.needs) else {
                continue
            }
            request.needs.contextTokens = tokens
            return true
        }
        return false
    }

    /// Sends a streaming client a comment that says what it is waiting for.
    ///
    /// - Returns: false if the client has disconnected.
    private func sendWaitingComment(
        for model: String, at site: String, _ seconds: Double?, _ request: InferenceRequest,
        _ fields: (any ResponseSink, ResponseOrigin?) -> Void
    ) async -> Bool {
        var text = "waiting for \(model) to start at site \(site)"
        // Omit the estimate if the start is overdue or has none.
        if let seconds, seconds > 0 { text += ", expected in \(Int(seconds.rounded(.up))) s" }
        do throws(TransportError) {
            if !request.sink.isHeadCommitted { request.sink.beginStreamEarly { fields($0, nil) } }
            try await request.sink.write(array: Array(EventComment.of([text]).utf8) + (request.beat() ?? []))
            return true
        } catch { return false }
    }

    /// Sleeps briefly.
    ///
    /// - Returns: The failure if the client disconnected or its request was cancelled.
    private func pause(_ nanoseconds: UInt64, _ inFlight: InFlightRequest) async -> RoutingFailure? {
        let deadline = inFlight.worker.loop.now &+ nanoseconds
        guard await OneShotWaiter().wait(for: inFlight.cancellation, deadline: deadline) == .clientGone else { return nil }
        return inFlight.isAbandoned ? .clientGone : inFlight.blockFailure ?? .clientGone
    }

    /// Ends the count of a request, which then asks for a start that the plan wants.
    @inline(never)
    func endDemand(_ ticket: DemandBoard.Ticket, of request: InferenceRequest, wasRefused: Bool) async {
        demand.end(ticket, wasRefused: wasRefused)
        guard let start = demand.wantedStart(after: ticket, of: request) else { return }
        _ = await requestStart(start.routes, start.index, request)
    }

    /// Asks a candidate to start a model.
    ///
    /// - Returns: nil if it will, otherwise the reason why not.
    private func requestStart(
        _ routes: ModelRoutes, _ index: Int, _ request: InferenceRequest
    ) async -> StartRefusal? {
        let candidate = routes.candidates[index]
        switch routes.targets[index] {
        case .local(let model):
            if case .refused(let reason) = model.start(for: nil, request.needs.user?.identity, priority: request.priority) {
                return StartRefusal(reason: reason)
            }
            return nil
        case .peer(let upstream):
            guard startRequestThrottle.maySend(routes.id, to: candidate.node, now: request.loop.now) else { return nil }
            do throws(TransportError) {
                let response = try await request.worker.pool.request(
                    upstream, method: "POST", target: MeshWire.startPath.description,
                    fields: [
                        ("Meshnode-Model", routes.id), ("Meshnode-Request-Id", request.requestID),
                        ("Meshnode-Priority", request.priority.rawValue),
                    ], limit: 16_384,
                    deadline: min(request.loop.now &+ 10_000_000_000, request.deadline),
                    checkPeer: { (stream) throws(TransportError) in try stream.checkPeer(is: candidate.node) },
                    identify: { stream -> [(StaticString, String)] in
                        let proof = peers.replicaFields(for: candidate.node, over: stream)
                        guard let token = peers.assertion(of: request, for: candidate, over: stream) else { return proof }
                        return [("Meshnode-Identity", String(decoding: token, as: UTF8.self))] + proof
                    })
                guard response.status != 202 else { return nil }
                return StartRefusal(status: response.status, body: response.body)
            } catch { return StartRefusal(reason: error.message) }
        }
    }
}

/// Remembers this node's recent start requests, so that many requests for one model send only one.
final class StartRequestThrottle: Sendable {
    private struct Key: Hashable {
        let model: String
        let node: NodeID
    }

    private let requestedAt = Locked<[Key: UInt64]>([:])
    static let interval: UInt64 = 2_000_000_000

    /// Whether to send a start request now: true at most once per model and node in two seconds.
    func maySend(_ model: String, to node: NodeID, now: UInt64) -> Bool {
        let key = Key(model: model, node: node)
        return requestedAt.withLock {
            if let last = $0[key], now &- last < Self.interval { return false }
            if $0.count >= 1024 { $0 = $0.filter { now &- $0.value < Self.interval } }
            $0[key] = now
            return true
        }
    }

    func forget(_ model: String, at node: NodeID) { requestedAt.withLock { $0[Key(model: model, node: node)] = nil } }
}
