import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

extension BackendsCapability {
    private struct StopOrder: Codable, Sendable {
        let model: String
        let reason: String
    }

    /// Any replica may own the model's jobs.
    private static let stopQuestion = ReplicaQuestion<StopOrder, Bool>("stop")
    private static let maxStopBodyBytes = 4096

    func registerStop(in registry: inout Registry) {
        registry.route(
            "stop", .post, "/mesh/stop", role: .operate, handler: stopModel,
            .init(
                .operators, "End the servers of a model of this node once they have no more requests",
                text: "The model stays in the catalog, and its next request starts it again.",
                body: .init(schema: ["model": .text], example: #"{"model":"llama-8b"}"#),
                response: ["model": .text]))
        registry.replicas.answer(Self.stopQuestion) { order, _ in
            self.ownModel(order.model)?.stop(reason: order.reason) == nil
        }
    }

    private func stopModel(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxStopBodyBytes)
        guard let name = JSONCoding.decode([String: String].self, body)?["model"] else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME"}"#)
        }
        guard let model = ownModel(name) else {
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(name.prefix(200)) of its own: a model is stopped at the node that runs it")
        }
        let order = StopOrder(model: model.id, reason: "\(call.actor) has stopped the model")
        if let refusal = model.stop(reason: order.reason) {
            throw APIError(409, code: "not_stoppable", parameter: "model", "\(model.id) is not stopped, because \(refusal)")
        }
        _ = await api.askReplicas(Self.stopQuestion, order)
        audit.record(.operator, actor: call.actor, subject: "model \(model.id)", detail: "stop")
        await call.json(JSONWriter.object { $0.field("model", model.id) })
    }
}
