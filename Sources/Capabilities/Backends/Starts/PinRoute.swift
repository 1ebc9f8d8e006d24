import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

extension BackendsCapability {
    func registerPin(in registry: inout Registry) {
        registry.route(
            "pin", .post, "/mesh/pin", role: .operate, handler: pinModel,
            .init(
                .operators, "Pin a model of this node or its replicas so that it keeps running, or unpin it",
                text: "A pin survives restarts.",
                body: .init(schema: .of(PinSetting.self), example: #"{"model":"llama-8b","pinned":true}"#),
                response: .of(Replicated<PinSetting>.self)))
    }

    private static let maxPinBodyBytes = 4096

    /// `POST /mesh/pin`: pins a local model so that it runs regardless of demand, or unpins it.
    func pinModel(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxPinBodyBytes)
        guard let request = JSONCoding.decode(PinSetting.self, body) else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME","pinned":true} or false"#)
        }
        let id = try pinHere(request)
        let (actor, action) = (call.actor, request.pinned ? "pin" : "unpin")
        audit.record(.operator, actor: actor, subject: "model \(id)", detail: action)
        log.warning("\(action) of \(id) by \(actor)")
        do throws(StorageError) {
            try await api.replicas?.records.overwrite(kind: ReplicatedPins.kind, id: id, value: "\(request.pinned)")
        } catch { throw .unsaved("the \(action) holds at this replica only", error) }
        await call.respond(Replicated(PinSetting(model: id, pinned: request.pinned), away: await api.shareChanges()))
    }

    /// - Returns: the ID of the model, which only another replica may have.
    private func pinHere(_ request: PinSetting) throws(APIError) -> String {
        guard let model = ownModel(request.model) else {
            let replicas = api.replicas?.members.withLock { $0.present } ?? []
            if let routes = meshState.view.routes[request.model],
                routes.candidates.contains(where: { replicas.contains($0.node) && $0.variant.start != nil })
            {
                return routes.id
            }
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(request.model.prefix(200)) of its own: a model is pinned at the node that runs it")
        }
        guard model.pin(request.pinned) else {
            throw APIError(
                409, code: "not_startable", parameter: "model",
                "nothing here could start \(model.id): its configuration has no start.command")
        }
        return model.id
    }

    func ownModel(_ name: String) -> LocalModel? {
        for case .local(let model) in meshState.view.routes[name]?.targets ?? [] { return model }
        return nil
    }
}

/// The latest pin of each model at any of the site's replicas. A node that starts applies them all again.
struct ReplicatedPins: ReplicatedStore {
    static let kind = "pin"

    let models: Snapshot<[String: LocalModel]>

    var recordKind: String { Self.kind }

    func versions() -> [String: Int64] { [:] }

    func records(ids: [String]) -> [ReplicatedRecord] { [] }

    func apply(_ records: [ReplicatedRecord]) {
        for record in records {
            if let isPinned = record.decoded(as: Bool.self) { _ = models.current[record.id]?.pin(isPinned) }
        }
    }
}
