import API
import APITypes
import Base
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Keeps the vectors under each name with one variant, says when that is away, and lets an operator move it.
package struct EmbeddingsCapability: Capability {
    private static let maxBodyBytes = 4096
    private static let maxFindings = 16

    package let node: NodeContext
    private let chooser: VariantChooser

    package init(_ node: NodeContext) throws(CommandFailure) {
        self.node = node
        let environment = node.environment
        let store = try orFail {
            try ChoiceStore(
                path: "\(environment.configuration.stateDirectory)/\(ChoiceStore.fileName)", thread: environment.disk,
                site: environment.me.siteName, log: environment.log)
        }
        chooser = VariantChooser(store: store, api: node.api)
    }

    package func register(in registry: inout Registry) {
        registry.variantKeeper = chooser
        registry.replicas.stores.append(chooser.store)
        registry.problems.append(missingVariants)
        registry.route(
            "variant", .post, "/mesh/variant", role: .operate, handler: moveVariant,
            .init(
                .operators, "Move a model's embeddings to another variant",
                body: .init(schema: .of(VariantSetting.self), example: #"{"model":"e5","variant":"0a1b2c3d4e5f"}"#),
                response: .of(Replicated<VariantSetting>.self)))
    }

    /// `POST /mesh/variant`
    private func moveVariant(_ call: HTTPCall) async throws(APIError) {
        guard let request = JSONCoding.decode(VariantSetting.self, try await call.body(limit: Self.maxBodyBytes)) else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME","variant":"ID"}"#)
        }
        let name = VectorName(name: request.model)
        let offers = chooser.offers(for: name)
        guard !offers.isEmpty else {
            throw APIError(
                404, code: "model_not_found", parameter: "model", "no site makes embeddings of \(request.model.prefix(200))")
        }
        let named = offers.filter { $0.weights.isNamed(request.variant) }
        let exact = named.filter { $0.weights.id == request.variant }
        guard let weights = (exact.isEmpty ? named : exact).preferredForVectors(ownSite: meshState.me.siteName)?.weights
        else {
            throw .invalidParameter(
                "variant", "\(name.name) has no variant \(request.variant.prefix(100)), but \(offers.variantList)")
        }
        let former = chooser.store[name]?.choice.weights.id ?? "none"
        audit.record(
            .operator, actor: call.actor, subject: "model \(name.name)",
            detail: "moves embeddings from variant \(former) to \(weights.id)")
        do throws(StorageError) { try await chooser.move(name, to: weights) } catch {
            throw .unsaved("the move holds only at this node, until it stops", error)
        }
        await call.respond(Replicated(VariantSetting(model: name.name, variant: weights.id), away: await api.shareChanges()))
    }

    /// The names whose requests fail although other weights are offered under them. A model that is down everywhere has its own finding.
    private func missingVariants() -> [NodeProblem] {
        let entries = chooser.store.all.filter { $0.choice.name == VectorName(name: $0.choice.name.name) }
        let problems = entries.sorted { $0.record.id < $1.record.id }.compactMap { entry -> NodeProblem? in
            let (name, weights) = (entry.choice.name, entry.choice.weights)
            let available = chooser.offers(for: name).filter { $0.state == .running || $0.isComing }
            let isServed = available.contains { $0.weights.model == weights.model && entry.binding.admits($0.weights) }
            guard !available.isEmpty, !isServed else { return nil }
            return NodeProblem(
                "embeddings", at: meshState.me.node,
                "embeddings of \(name.name) fail: their variant \(weights.id), chosen at \(weights.site), runs nowhere",
                advice: "bring those weights back, or have users make their indexes again after meshnode variant "
                    + "\(name.name) ID, with \(available.variantList)")
        }
        return Array(problems.prefix(Self.maxFindings))
    }
}
