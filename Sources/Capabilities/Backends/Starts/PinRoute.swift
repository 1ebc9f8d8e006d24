import API
import APITypes
import Base
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

extension BackendsCapability {
    func registerPin(in registry: inout Registry) {
        registry.route(
            "pin", .post, "/mesh/pin", role: .operate, handler: pinModel,
            .init(
                .operators, "Pin a model of this node so that it keeps running, or unpin it",
                text: "A pin survives restarts.",
                body: .init(
                    schema: ["model": .text, "pinned": .boolean], example: #"{"model":"llama-8b","pinned":true}"#),
                response: ["model": .text, "pinned": .boolean]))
    }

    private struct PinRequest: Decodable {
        var model: String
        var pinned: Bool
    }

    private static let maxPinBodyBytes = 4096

    /// `POST /mesh/pin`: pins a local model so that it runs regardless of demand, or unpins it.
    func pinModel(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxPinBodyBytes)
        guard let request = JSONCoding.decode(PinRequest.self, body) else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME","pinned":true} or false"#)
        }
        guard let model = ownModel(request.model) else {
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(request.model.prefix(200)) of its own: a model is pinned at the node that runs it")
        }
        guard model.pin(request.pinned) else {
            throw APIError(
                409, code: "not_startable", parameter: "model",
                "nothing here could start \(model.id): its configuration has no start.command")
        }
        let (actor, action) = (call.actor, request.pinned ? "pin" : "unpin")
        audit.record(.operator, actor: actor, subject: "model \(model.id)", detail: action)
        log.warning("\(action) of \(model.id) by \(actor)")
        await call.json(
            JSONWriter.object {
                $0.field("model", model.id)
                $0.field("pinned", request.pinned)
            })
    }

    func ownModel(_ name: String) -> LocalModel? {
        for case .local(let model) in meshState.view.routes[name]?.targets ?? [] { return model }
        return nil
    }
}
