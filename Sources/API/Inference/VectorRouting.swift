import APITypes
import Base
import Gossip
import Routing
import Selection
import Transport

/// Remembers which variant makes the vectors under each name.
package protocol VariantKeeper: Sendable {
    /// The variant for a request. The first request under a name chooses it.
    func variant(for name: String, at routes: ModelRoutes, _ needs: RequestNeeds, on loop: Loop) async throws(APIError)
        -> VariantBinding?
    /// Takes note of the evidence that has come since the choice, as when the request has had to start its server.
    func updateEvidence(for name: String, _ needs: RequestNeeds) async
    /// The variant of a model's own name; nil until one is chosen.
    func chosenVariant(of model: String) -> VariantBinding?
}

/// Requests for vectors. An index keeps them for years, and they can be compared only with those of the same weights.
extension NodeAPI {
    @inline(never)
    func dispatch(_ prepared: Prepared, asVectorsOf name: String, _ call: Call) async throws(APIError) {
        let request = prepared.request
        try rejectSuccessor(prepared.routes, of: name)
        let bound = Prepared(request: request, routes: prepared.routes, vectorName: nil)
        if request.needs.variant == nil, let id = request.needs.variantID {
            request.needs.variant = prepared.routes.candidates.weights(named: id).map { VariantBinding($0, .same) }
        }
        let hasOwnChoice = request.needs.mayChangeVariant || request.needs.variantID != nil || request.needs.variant != nil
        guard !hasOwnChoice, let keeper = registry.current.variantKeeper else { return try await dispatch(bound, call) }
        let variant = try await keeper.variant(for: name, at: prepared.routes, request.needs, on: call.worker.loop)
        request.needs.variant = variant
        try await dispatch(bound, call)
        await keeper.updateEvidence(for: name, request.needs)
    }

    private func rejectSuccessor(_ routes: ModelRoutes, of name: String) throws(APIError) {
        let view = meshState.view
        let model = vectorSource(named: name).model
        let id = view.routes[model]?.id
        guard id != routes.id, view.retired[model] != nil || view.retired[id ?? model] != nil else { return }
        throw APIError(
            404, code: "model_retired", parameter: "model",
            "the model \(model) was retired, and the vectors of its successor do not match its own: "
                + "ask for \(routes.id), and make your index again")
    }

    /// What makes the vectors under a name now: a model's ID or catalog alias, and the site that the name is pinned to, if any.
    package func vectorSource(named name: String) -> (model: String, site: String?) {
        let view = meshState.view
        let aliases = meshState.policies.aliases
        var source: (model: String, site: String?) = (name, nil)
        func splitOffSite() {
            guard view.routes[source.model] == nil, let at = source.model.lastIndex(of: "@") else { return }
            let pin = site(called: String(source.model[at...].dropFirst()))
            source = (String(source.model[..<at]), pin)
        }
        func follow(_ target: String?) {
            if let target, view.routes[source.model] == nil { source.model = target }
        }
        splitOffSite()
        follow(policy.current.modelGroups[source.model]?.first)
        follow(aliases[source.model])
        splitOffSite()
        return source
    }
}

extension ParsedRequest {
    /// The name under which the request's vectors are made. A site in the URL counts like `NAME@SITE`.
    @inline(never)
    func vectorName(in call: Call) -> String {
        let name = modelName(in: call)
        guard let site = draft.siteInURL, !name.contains("@") else { return name }
        return "\(name)@\(site)"
    }
}
