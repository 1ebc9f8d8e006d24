import APITypes
import Gossip
import Routing
import Selection

/// The model and the weights that have answered a batch's lines for one name. Nothing that is known to differ answers its other lines.
package struct KeptVariant: Codable, Sendable, Equatable {
    /// Two sites may differ from each other although neither is known to differ from a third, so all that have answered are here.
    private var first: Weights
    private var others: [Weights] = []

    private static let maxOthers = 64

    package init(_ weights: Weights) { first = weights }

    /// The ID of the model. A group's other members and a successor are other models.
    package var model: String { first.model }
    /// As in the header `X-Mesh-Variant`.
    package var text: String { first.text }

    package func admits(_ weights: Weights) -> Bool {
        weights.model == model && first.compared(to: weights) != .different
            && !others.contains { $0.compared(to: weights) == .different }
    }

    /// Records that weights have answered.
    ///
    /// - Returns: false if the batch must not take that answer.
    package mutating func add(_ weights: Weights, on route: InferenceRoute) -> Bool {
        guard admits(weights) else { return false }
        if first.compared(to: weights) == .same {
            first = first.completed(by: weights)
        } else if route.makesVectors {
            return false
        } else if let index = others.firstIndex(where: { $0.compared(to: weights) == .same }) {
            others[index] = others[index].completed(by: weights)
        } else if others.count < Self.maxOthers {
            others.append(weights)
        }
        return true
    }

    /// Why the batch waits, although a model is there.
    package func absence(beside offered: String) -> String {
        let other = offered == model ? "another variant" : offered
        return
            "the batch keeps the variant of \(model) that has answered so far (\(text)), which is away; \(other) would answer now"
    }

    /// Keeps a line from the candidates whose answers would not be taken.
    ///
    /// - Parameter allowed: the candidates that the line's terms allow.
    fileprivate func bind(_ needs: inout RequestNeeds, on route: InferenceRoute, among allowed: [Candidate]) throws(APIError)
    {
        // Vectors are of no use together unless their weights are known to be the same.
        let binding = VariantBinding(first, route.makesVectors ? .same : .notDifferent)
        let bound = allowed.filter { binding.admits($0.weights) }
        let admitted = bound.filter { admits($0.weights) }
        guard !admitted.isEmpty else {
            throw APIError(503, type: "server_error", code: "model_not_running", absence(beside: needs.model))
        }
        // The user's own choice is stricter.
        if needs.variantID == nil { needs.variant = binding }
        if admitted.count < bound.count { needs.sites = admitted.map(\.node.siteName) }
    }
}

/// The variants that one batch keeps, by the model's name in its lines.
package protocol BatchVariants: Sendable {
    /// Nil until a line has been answered.
    func variant(for name: String) -> KeptVariant?
    /// Durably records what has answered a line.
    ///
    /// - Returns: nil, or why the batch cannot take that answer.
    func keep(_ weights: Weights, for name: String, on route: InferenceRoute) async -> String?
}

extension NodeAPI {
    /// Binds a batch's line to the variant that its batch keeps. Until a line is answered, that is the one which would be best to keep.
    @inline(never)
    func bindToVariant(
        _ attempt: BatchLineAttempt, _ needs: inout RequestNeeds, name: String, on route: InferenceRoute,
        at routes: ModelRoutes
    ) throws(APIError) {
        guard let variants = attempt.variants else { return }
        attempt.target = (name, routes)
        let allowed = usableOffers(routes.candidates, for: needs)
        // The router then says what forbids the line.
        guard !allowed.isEmpty else { return }
        if let kept = variants.variant(for: name) { return try kept.bind(&needs, on: route, among: allowed) }
        // The site chooses for embeddings. After a failure any variant may be the first, since the best may never answer.
        guard !route.makesVectors, needs.variantID == nil, !attempt.followsFailure else { return }
        let able = allowed.filter { meshState.choice.exclusion(of: $0, for: needs) == nil }
        let best = able.first { !$0.isRemote } ?? able.max { $0.load.sample().slots < $1.load.sample().slots }
        if let best { needs.variant = VariantBinding(best.weights, .notDifferent) }
    }

    /// Lets the batch keep the variant that has answered a line. If another has answered first, the line runs again.
    func keepVariant(answering attempt: BatchLineAttempt, on route: InferenceRoute) async {
        guard attempt.outcome == nil, let variants = attempt.variants, let target = attempt.target,
            let origin = attempt.origin
        else { return }
        // A line that has waited may have gone to a candidate that is newer than its routes.
        let candidates = target.routes.candidates + (meshState.view.routes[target.routes.id]?.candidates ?? [])
        let answering = candidates.first { $0.node.siteName == origin.site && $0.variantText == origin.variant }
        guard let answering, let reason = await variants.keep(answering.weights, for: target.name, on: route) else { return }
        attempt.discardAnswer(because: reason)
    }
}
