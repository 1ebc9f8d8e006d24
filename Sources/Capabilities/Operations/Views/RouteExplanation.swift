import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

extension OperationsCapability {
    func registerExplanation(in registry: inout Registry) {
        registry.route(
            "explain", .get, "/mesh/route", role: .viewer, handler: explainRoute,
            .init(
                .mesh, "Where a request for a model would go now, and why",
                query: .policy + [.init(name: "tokens", text: "prompt plus output tokens", schema: .count(0...100_000_000))]
                    + .described(by: "user", isRequired: false),
                response: .of(RouteResponse.self)))
    }

    /// `GET /mesh/route?model=M[&user=U&tokens=N][&class=C]`: the current routing decision, for no particular user or for one described as in
    /// `GET /mesh/policy` (`as` is an alias of `user`).
    func explainRoute(_ call: HTTPCall) async throws(APIError) {
        guard let model = call.exchange.query("model"), !model.isEmpty else {
            throw APIError(400, code: "missing_parameter", parameter: "model", "specify the model: /mesh/route?model=NAME")
        }
        var needs = RequestNeeds(model: model)
        if let text = call.exchange.query("tokens") {
            guard let tokens = Int(text), (0...100_000_000).contains(tokens) else {
                throw APIError(
                    400, code: "invalid_parameter", parameter: "tokens", "tokens must be a number from 0 to 100000000")
            }
            needs.contextTokens = tokens
        }
        let user = try describedUser(call.exchange)
        needs.user = user.map { RequestUser($0) }
        needs.nowSeconds = wallSeconds()
        needs.ignoresAccess = user == nil
        needs.blocks = meshState.blocks.current
        let label = try api.label(requestedBy: call.exchange)
        if user != nil || !label.isEmpty { needs.data = try api.demands(of: user, label) }
        let routes = try api.resolve(model, &needs, call.caller)
        needs.model = routes.id
        let (step, candidates) = meshState.explain(needs, routes, now: call.exchange.worker.loop.now)
        var response = RouteResponse(
            model: routes.id, scaling: node.demand.explainScaling(routes), seen: candidates, candidates: routes.candidates)
        if let step {
            response.chosen = candidates[step.index].site
            response.node = candidates[step.index].node
            response.reason = step.reason.rawValue
            response.queues = step.queues
        } else if let start = meshState.expectedStart(needs, routes) {
            response.start = RouteResponse.Start(at: start.node, isInFlight: start.isInFlight, etaSeconds: start.seconds)
        }
        await call.respond(response)
    }

    private func describedUser(_ exchange: HTTPExchange) throws(APIError) -> UserIdentity? {
        let parameters = ["user", "as"].filter { exchange.query($0) != nil }
        guard parameters.count < 2 else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "as", "user and as are synonyms: specify only one")
        }
        return parameters.isEmpty ? nil : try DescribedUser(exchange, by: parameters[0]).identity
    }
}
