import Base
import Gossip
import Selection
import Transport

extension Router {
    /// The outcome of `tryDirectly`.
    enum LastResort {
        /// No direct route was available.
        case none
        /// The failure, or nil if the client got a response.
        case ended(RoutingFailure?)
    }

    /// The last resort: the endpoint of a site whose nodes cannot be reached.
    @inline(never)
    func tryDirectly(
        _ request: InferenceRequest, _ routes: ModelRoutes,
        _ progress: inout RequestProgress, _ fields: (any ResponseSink, ResponseOrigin?) -> Void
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
        request.trace?.beginAttempt(progress.receipt)
        let origin = ResponseOrigin(
            candidate: direct.candidate, reason: .direct, tries: progress.receipt.tries,
            candidates: routes.candidates.count,
            ageSeconds: now > direct.lastContactAt ? Double(now - direct.lastContactAt) / 1e9 : 0)
        request.beginAttempt(at: direct.candidate)
        request.attempt.endpointSite = direct.node.site
        request.announce(origin)
        let attempt = await runDirect(request, direct, fields: { fields($0, origin) })
        let placement = AttemptPlacement(candidate: direct.candidate, index: nil, wasLastChoice: true, startedAt: now)
        switch conclude(attempt, at: placement, request, &progress) {
        case .end(let failure): return .ended(failure)
        case .tryAnother: return .ended(progress.lastFailure ?? noCandidateFailure(routes, request))
        case .broken(let broken, let continues):
            return .ended(
                await resumeStream(request, routes, from: direct.candidate, broken, continues: continues, &progress))
        }
    }

    /// The endpoint of a site without a reachable node, to which this node may submit the request itself.
    ///
    /// - Parameters:
    ///   - unreached: bit i is set if candidate i was unreachable for this request.
    ///   - now: monotonic nanoseconds.
    func directRoute(_ routes: ModelRoutes, _ needs: RequestNeeds, unreached: UInt64, now: UInt64) -> DirectRoute? {
        routes.directs.first { direct in
            guard direct.isFresh(now: now), state.choice.exclusion(of: direct.candidate, for: needs) == nil else {
                return false
            }
            // While any node of the site may still respond, the site makes its own decisions.
            return routes.candidates.indices.allSatisfy { index in
                let candidate = routes.candidates[index]
                guard candidate.node.siteName == direct.node.site else { return true }
                switch candidate.nodeState {
                case .unreachable, .dead: return true
                case .alive, .suspect: return unreached & (1 << UInt64(index)) != 0
                case .left: return false
                }
            }
        }
    }

    /// Submits a request to another site's endpoint and, unless it is rejected, records the use for that site.
    private func runDirect(
        _ request: InferenceRequest, _ direct: DirectRoute, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.setTarget(to: direct.node)
        let attempt = await local.admitAndRun(request, direct.model, queues: true, fields: fields)
        if case .refused = attempt { return attempt }
        state.directUses.record(
            DirectUse(
                requestID: request.requestID, user: request.user, model: direct.candidate.variant.id,
                at: wallSeconds()), of: direct.node.site)
        return attempt
    }
}
