import Base
import Gossip
import LocalModels
import Selection

/// What would become of a request, found out without sending it.
extension MeshState {
    /// A dry run for `/mesh/route`: the first step that a request would take now, and the candidates as route selection sees them.
    public func explain(
        _ needs: RequestNeeds, _ routes: ModelRoutes, now: UInt64
    ) -> (step: AttemptPlan.Step?, candidates: [Receipt.Seen]) {
        var needs = needs
        policies.apply(to: &needs, model: routes.id)
        needs.avoidsHome = avoidsHome(needs, at: routes, now: now)
        var trail = ReceiptTrail()
        trail.begin(
            requestID: .empty, user: "", entry: me, needs: needs, candidates: routes.candidates, at: 0, now: now)
        var attemptPlan = AttemptPlan()
        // Use a new random draw for each call, as for each request.
        var random = SplitMix64(seed: seed ^ now)
        // A prompt without text is cached nowhere.
        let prompt = PromptPrefixes(PromptPrefixes.Builder(for: prefixes), tokens: needs.contextTokens)
        let step = trail.next(
            &attemptPlan, choice, for: needs, prompt: prompt,
            home: routes.homeOutlook(for: prompt, needs, .interactive, now: now),
            now: now, random: &random)
        return (step, trail.candidateSnapshots(choice))
    }

    /// The failure if policy excludes every candidate of a model, otherwise nil.
    public func policyFailure(_ routes: ModelRoutes, _ needs: RequestNeeds) -> RoutingFailure? {
        var first: Exclusion?
        var serving: [String] = []
        for candidate in routes.candidates {
            guard let exclusion = choice.policyExclusion(of: candidate, for: needs) else { return nil }
            first = first ?? exclusion
            serving.append("\(candidate.node.siteName): \(exclusion)")
        }
        return first.map { RoutingFailure(policy: $0, model: routes.id, serving: serving.joined(separator: "; ")) }
    }

    /// The start that a request for a stopped model would wait for.
    public struct ExpectedStart: Sendable {
        public let node: NodeID
        /// Whether the start is in progress; otherwise the request would trigger it.
        public let isInFlight: Bool
        /// Estimated seconds until the model runs; nil if unknown.
        public let seconds: Double?
    }

    /// Nil if no site would start the model.
    package func startOutlook(_ needs: RequestNeeds, _ routes: ModelRoutes, now: UInt64) -> StartOutlook? {
        expectedStart(needs, routes).map {
            startEstimates.outlook(of: routes.id, at: $0.node, seconds: $0.seconds, now: now)
        }
    }

    /// The start that a request would wait for; nil if no site would start the model.
    public func expectedStart(_ needs: RequestNeeds, _ routes: ModelRoutes) -> ExpectedStart? {
        var needs = needs
        policies.apply(to: &needs, model: routes.id)
        switch ColdPlan.plan(routes.candidates, for: needs, choice, site: me.site) {
        case .none: return nil
        case .wait(let index, let seconds):
            return ExpectedStart(node: routes.candidates[index].node, isInFlight: true, seconds: seconds)
        case .start(let index, let seconds):
            return ExpectedStart(node: routes.candidates[index].node, isInFlight: false, seconds: seconds)
        }
    }
}
