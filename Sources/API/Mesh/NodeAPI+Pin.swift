import Base
import FoundationEssentials
import Routing
import Storage
import Transport

extension NodeAPI {
    private struct PinOrder: Decodable {
        var model: String
        var pinned: Bool
    }

    private static let pinBytes = 4096

    /// `POST /mesh/pin`: has a model of this node kept running, whoever asks for it or not, or ends that.
    func pinModel(_ call: HTTPCall) async throws(APIError) {
        let range: Range<Int>
        do throws(HTTPSyntaxError) {
            range = try await call.readBody(limit: Self.pinBytes)
        } catch { throw APIError(error) }
        guard let order = try? JSONDecoder().decode(PinOrder.self, from: Data(call.exchange.headBytes[range])) else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME","pinned":true} or false"#)
        }
        guard let model = ownModel(order.model) else {
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(order.model.prefix(200)) of its own: a model is pinned at the node that runs it")
        }
        guard model.pin(order.pinned) else {
            throw APIError(
                409, code: "not_startable", parameter: "model",
                "nothing here could start \(model.id): its configuration has no start.command")
        }
        let (who, what) = (call.actor, order.pinned ? "pin" : "unpin")
        facts.audit?.record(.operator, actor: who, subject: "model \(model.id)", detail: what)
        control.log(.warning, "\(what) of \(model.id) by \(who)")
        await call.json(
            JSONWriter.object {
                $0.field("model", model.id)
                $0.field("pinned", order.pinned)
            })
    }

    private func ownModel(_ name: String) -> LocalModel? {
        for case .local(let model) in router.view.routes[name]?.targets ?? [] { return model }
        return nil
    }
}
