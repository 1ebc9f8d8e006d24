import APITypes
import Gossip
import Selection

extension Router {
    /// Why the variant that a request's vectors stay with cannot answer, and what the caller can do instead.
    ///
    /// - Returns: nil unless the request is bound to one of several variants.
    @inline(never)
    func boundVariantFailure(_ routes: ModelRoutes, _ request: InferenceRequest) -> RoutingFailure? {
        guard request.route.makesVectors, let binding = request.needs.variant else { return nil }
        let bound = routes.candidates.indices.filter { binding.admits(routes.candidates[$0].weights) }
        guard bound.count < routes.candidates.count else { return nil }
        var failure = RoutingFailure(
            .noneRunning, status: 503, "no site offers these weights now",
            retryAfterSeconds: RoutingFailure.noneRunningRetrySeconds.upperBound)
        if !bound.isEmpty {
            let own = ModelRoutes(
                id: routes.id, candidates: bound.map { routes.candidates[$0] }, targets: bound.map { routes.targets[$0] })
            failure = noCandidateFailure(own, request)
        }
        // Clients recognize this error by its words.
        guard failure.kind != .contextTooShort else { return failure }
        return namingBoundVariant(in: failure, routes, request)
    }

    /// Adds that the request is bound to one of several variants, if it is, and how to use another.
    func namingBoundVariant(in failure: RoutingFailure, _ routes: ModelRoutes, _ request: InferenceRequest)
        -> RoutingFailure
    {
        guard request.route.makesVectors, let binding = request.needs.variant else { return failure }
        let others = routes.candidates.filter { !binding.admits($0.weights) }
        guard !others.isEmpty else { return failure }
        let usable = others.filter { state.choice.permits($0, for: request.needs) }
        let remedy =
            usable.isEmpty
            ? ""
            : ". For a new index, ask for another with Mesh-Require: \(usable.variantList). "
                + "An operator can move the name: meshnode variant \(routes.id) ID"
        var named = failure
        named.message =
            "the vectors of \(routes.id) stay with variant \(binding.weights.id), and \(failure.message)\(remedy)"
        return named
    }
}

extension [Candidate] {
    private static let maxListedVariants = 8

    /// Their variants for people, such as `variant=0a1b2c3d4e5f (at north, south)`.
    package var variantList: String {
        let listed = variants.prefix(Self.maxListedVariants).map { candidates in
            let sites = Set(candidates.map(\.node.siteName)).sorted().joined(separator: ", ")
            return "variant=\(candidates[0].weights.id) (at \(sites))"
        }
        return listed.joined(separator: " or ")
    }
}
