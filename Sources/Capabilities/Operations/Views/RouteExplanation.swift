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
                response: .explanation))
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
        let explanation = RouteExplanation(
            model: routes.id, chosen: step.map { candidates[$0.index].site }, node: step.map { candidates[$0.index].node },
            reason: step?.reason, queues: step?.queues,
            start: step == nil ? meshState.expectedStart(needs, routes).map { RouteExplanation.Start($0) } : nil,
            scaling: node.demand.explainScaling(routes), candidates: candidates,
            history: routes.candidates.compactMap(RouteExplanation.History.init))
        guard let text = Receipt.json(explanation) else { throw APIError(unwritable: "the route") }
        await call.json(text)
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

/// The response to `GET /mesh/route`.
private struct RouteExplanation: Encodable {
    var model: String
    var chosen: String?
    var node: String?
    var reason: RouteReason?
    /// Whether the request would be queued because no slot appears to be free.
    var queues: Bool?
    /// If the model runs nowhere, the node that is starting it or would start it.
    var start: Start?
    /// Where a server is being added, or why none is.
    var scaling: String
    var candidates: [Receipt.Seen]
    var history: [History]

    /// How the estimates for a candidate have turned out since this node started.
    struct History: Encodable {
        var site: String
        var node: String
        var totals: TrackRecord

        init?(_ candidate: Candidate) {
            guard let record = candidate.trackRecord else { return nil }
            site = candidate.node.siteName
            node = candidate.node.node
            totals = record
        }
    }

    struct Start: Encodable {
        var site: String
        var node: String
        var underWay: Bool
        var etaSeconds: Double?

        init(_ expectedStart: MeshState.ExpectedStart) {
            site = expectedStart.node.siteName
            node = expectedStart.node.node
            underWay = expectedStart.isInFlight
            etaSeconds = expectedStart.seconds
        }
    }

    private enum CodingKeys: String, CodingKey {
        case model, chosen, node, reason, queues, start, scaling, candidates, history
    }

    func encode(to encoder: any Encoder) throws {
        var fields = encoder.container(keyedBy: CodingKeys.self)
        try fields.encode(model, forKey: .model)
        try fields.encode(chosen, forKey: .chosen)
        try fields.encode(node, forKey: .node)
        try fields.encode(reason, forKey: .reason)
        try fields.encode(queues, forKey: .queues)
        try fields.encode(start, forKey: .start)
        try fields.encode(scaling, forKey: .scaling)
        try fields.encode(candidates, forKey: .candidates)
        try fields.encode(history, forKey: .history)
    }
}

extension Schema {
    fileprivate static let explanation: Schema = [
        "model": .text, "chosen": .maybe(.text), "node": .maybe(.text), "reason": .maybe(.enumeration(RouteReason.self)),
        "queues": .maybe(.boolean),
        "start": .maybe(["site": .text, "node": .text, "underWay": .boolean, "etaSeconds": .optional(.number)]),
        "scaling": .text, "candidates": [seen], "history": [["site": .text, "node": .text, "totals": trackRecord]],
    ]

    private static let trackRecord: Schema = [
        "promptTokens": .integer, "expectedCachedTokens": .integer, "cachedTokens": .integer, "streams": .integer,
        "expectedWaitSeconds": .number, "realWaitSeconds": .number, "waitErrorSeconds": .number,
    ]
}
