import Base
import Gossip
import LocalModels
import Selection

/// What happens when no candidate is left. A request that was queued may hold routes that are minutes old: since then, a candidate that was down
/// may be up, and one that failed it may have served others.
extension Router {
    /// Fresh routes to try after the original candidates are exhausted, or nil to give up.
    ///
    /// They come from the current view and must include a candidate that is not excluded now: one that has started, is new or has recovered.
    /// Candidates that rejected this request do not count, because they would do so again.
    @inline(never)
    func refreshedRoutes(
        after exhausted: ModelRoutes, _ request: InferenceRequest, _ progress: inout RequestProgress, now: UInt64
    ) -> ModelRoutes? {
        let routesHaveChanged = state.view.routes[exhausted.id] !== exhausted
        let mayHaveNews = progress.failures > 0 || progress.hasWaited && routesHaveChanged
        guard mayHaveNews, progress.failures <= progress.attemptPlan.limits.failovers,
            let routes = state.view.routes[exhausted.id]
        else { return nil }
        let hasUsableCandidate = routes.candidates.contains { candidate in
            !progress.rejectedBy.contains(candidate.node)
                && state.choice.exclusion(of: candidate, for: request.needs, now: now) == nil
        }
        guard hasUsableCandidate else { return nil }
        progress.startPlan(at: routes, after: exhausted)
        return routes
    }

    /// The most informative failure when no candidate is eligible.
    @inline(never)
    func noCandidateFailure(_ routes: ModelRoutes, _ request: InferenceRequest) -> RoutingFailure {
        let needs = request.needs
        let exclusions = routes.candidates.compactMap { state.choice.exclusion(of: $0, for: needs) }
        let serving = zip(routes.candidates, exclusions).map(explanation).joined(separator: "; ")
        if exclusions.allSatisfy({ if case .siteNotAllowed = $0 { true } else { false } }) {
            let sites = Set(routes.candidates.map(\.node.siteName)).sorted().joined(separator: ", ")
            return RoutingFailure(
                .notAllowed, status: 404, "no site that the request allows serves \(routes.id); it is at \(sites)")
        }
        let others = exclusions.filter { $0 != .siteNotAllowed }
        if others.allSatisfy(\.isPolicy), let first = others.first {
            state.counters.forbidden.increment()
            return RoutingFailure(policy: first, model: routes.id, serving: serving)
        }
        // Candidates that are down now count with the capabilities they reported earlier.
        if !routes.candidates.isEmpty,
            routes.candidates.allSatisfy({ !$0.usableCapabilities.isSuperset(of: needs.capabilities) })
        {
            if needs.capabilities.contains(.chat),
                routes.candidates.allSatisfy({ $0.capabilities?.contains(.embeddings) == true && !$0.mayHave(.chat) })
            {
                return RoutingFailure(
                    .unsupported, status: 400, "\(routes.id) is an embedding model, and lacks chat: choose another model")
            }
            return RoutingFailure(
                .unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(lacks(routes, needs))")
        }
        let excluded = Array(zip(routes.candidates, exclusions))
        if excluded.contains(where: { $1.isTransient && mayServeLater($0, needs, exclusions) }) {
            for case .local(let model) in routes.targets { model.askForPoll() }
            let retry = excluded.filter { $1.isTransient }.map { retrySeconds(for: $0.0) }.min()
            return RoutingFailure(
                .noneRunning, status: 503, "no site is currently running \(routes.id): \(serving)", retryAfterSeconds: retry)
        }
        for case .blocked(let block) in exclusions { return RoutingFailure(block, at: state.me) }
        let mismatches = excluded.map { $1.isTransient ? state.choice.mismatch(of: $0, with: needs) ?? $1 : $1 }
        let reasons = zip(routes.candidates, mismatches).map(explanation).joined(separator: "; ")
        if let longest = mismatches.compactMap({ if case .contextTooShort(let has, _) = $0 { has } else { nil } }).max() {
            return RoutingFailure(
                .contextTooShort, status: 400,
                "This model's maximum context length is \(longest) tokens, and the request has about \(needs.promptTokens) input tokens. "
                    + "It is too long for \(routes.id): \(reasons)")
        }
        return RoutingFailure(.unsupported, status: 400, "no variant of \(routes.id) can serve this request: \(reasons)")
    }

    private func explanation(_ candidate: Candidate, _ exclusion: Exclusion) -> String {
        var details: [String] = []
        if exclusion.isTransient, let end = endOfMaintenance(at: candidate) {
            details.append("its maintenance ends at \(Timestamp.text(seconds: Int64(end)))")
        } else if case .notRunning(let modelState) = exclusion {
            if let reason = candidate.variant.stateReason { details.append(reason) }
            if modelState == .stopped, let offer = candidate.variant.start, !ColdPlan.isFor(state.me.site, candidate, offer)
            {
                details.append("it is not started for users of \(candidate.vouching?.site ?? state.me.site)")
            }
        }
        let detail = details.isEmpty ? "" : " (\(details.joined(separator: "; ")))"
        return "\(candidate.node.siteName): \(exclusion)\(detail)"
    }

    /// In seconds since 1970; nil unless the candidate's node is in its announced maintenance.
    private func endOfMaintenance(at candidate: Candidate) -> UInt64? {
        guard let maintenance = state.view.mesh[candidate.node]?.identity?.maintenance, maintenance.contains(wallSeconds())
        else {
            return nil
        }
        return maintenance.until.flatMap { $0 < wallSeconds() + Self.maxMaintenanceSeconds ? $0 : nil }
    }

    /// A peer may announce any end.
    private static let maxMaintenanceSeconds: UInt64 = 366 * 86_400

    private func retrySeconds(for candidate: Candidate) -> Int {
        let range = RoutingFailure.noneRunningRetrySeconds
        guard let end = endOfMaintenance(at: candidate) else { return range.lowerBound }
        return min(max(Int(end) - Int(wallSeconds()), range.lowerBound), range.upperBound)
    }

    /// Whether waiting for a candidate that is down may help. If running ones cannot serve the request, it has to be known to do better.
    private func mayServeLater(_ candidate: Candidate, _ needs: RequestNeeds, _ exclusions: [Exclusion]) -> Bool {
        guard state.choice.mismatch(of: candidate, with: needs) == nil else { return false }
        return candidate.isComing
            || exclusions.allSatisfy { exclusion in
                switch exclusion {
                case .contextTooShort: candidate.variant.contextTokens.value != nil
                case .lacks(let missing): candidate.capabilities?.isSuperset(of: missing) == true
                default: true
                }
            }
    }

    private func lacks(_ routes: ModelRoutes, _ needs: RequestNeeds) -> String {
        routes.candidates.map {
            "\($0.node.siteName): \($0.lack(of: needs.capabilities))"
        }
        .joined(separator: "; ")
    }
}
