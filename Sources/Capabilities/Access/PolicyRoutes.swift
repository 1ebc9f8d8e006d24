import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

extension AccessCapability {
    func registerPolicy(in registry: inout Registry) {
        registry.route(
            "policy", .get, "/v1/policy", role: .user, handler: explainPolicy,
            .init(.policy, "Where your requests for a model may run", query: .policy, response: .of(PolicyReport.self)))
        registry.route(
            "meshPolicy", .get, "/mesh/policy", role: .viewer, handler: explainPolicyOfAnother,
            .init(
                .policy, "Where a given user's requests for a model may run",
                query: .described(by: "as", isRequired: true) + .policy,
                response: .of(PolicyReport.self)))
    }

    /// `GET /v1/policy?model=M[&data_class=C]`: where the caller's requests may run, without sending one.
    func explainPolicy(_ call: HTTPCall) async throws(APIError) {
        let (routes, needs) = try parseQuery(call)
        try api.checkKey(call.caller, model: routes.id)
        await sendReport(
            call, routes, needs,
            entryRefusal: api.rules.refusal(of: needs.user?.identity, nowSeconds: needs.nowSeconds))
    }

    /// `GET /mesh/policy?model=M&as=USER[&domain=D&group=G&class=C]`: where a described user's requests may run.
    func explainPolicyOfAnother(_ call: HTTPCall) async throws(APIError) {
        let described = try DescribedUser(call.exchange)
        let (routes, needs) = try parseQuery(call, as: described.identity)
        await sendReport(
            call, routes, needs, entryRefusal: api.rules.refusal(of: described.identity, nowSeconds: needs.nowSeconds))
    }

    /// - Parameter described: the user to evaluate; nil for the caller.
    private func parseQuery(
        _ call: HTTPCall, as described: UserIdentity? = nil
    ) throws(APIError) -> (ModelRoutes, RequestNeeds) {
        guard let model = call.exchange.query("model"), !model.isEmpty else {
            throw APIError(
                400, code: "missing_parameter", parameter: "model", "specify the model: \(call.path)?model=NAME")
        }
        var needs = RequestNeeds(model: model)
        needs.user = described.map { RequestUser($0) } ?? call.caller?.user
        needs.nowSeconds = wallSeconds()
        needs.data = try api.demands(of: needs.user?.identity, try api.label(requestedBy: call.exchange))
        let routes = try api.resolve(model, &needs, call.caller)
        needs.model = routes.id
        return (routes, needs)
    }

    private func sendReport(_ call: HTTPCall, _ routes: ModelRoutes, _ needs: RequestNeeds, entryRefusal: AccessRefusal?)
        async
    {
        let report = PolicyReport(
            model: routes.id, candidates: routes.candidates.filter { needs.sites?.contains($0.node.siteName) ?? true },
            needs: needs, choice: meshState.choice, entryRefusal: entryRefusal, known: api.settings.data)
        await call.respond(report)
    }
}
