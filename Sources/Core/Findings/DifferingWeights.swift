import APITypes
import Gossip
import OperatingSystem
import Selection

/// Finds the names that stand for weights that are known to differ, between nodes or within a pool.
struct DifferingWeights {
    let catalog: CatalogResponse

    var findings: [Finding] { catalog.models.flatMap { withinPools(of: $0) + betweenNodes(of: $0) } }

    private func withinPools(of model: CatalogResponse.Model) -> [Finding] {
        model.sites.compactMap { place in
            guard let count = place.evidence?.differingServers else { return nil }
            return .warn(
                "weights", "\(model.id) at \(place.name) leaves out \(count) of its servers, for having other weights",
                "give all its servers the same weights, or remove those with the unwanted ones: that node's log names them"
            ).about(site: place.site, node: place.node, model: model.id)
        }
    }

    /// Adapters would only repeat the findings of their parents.
    private func betweenNodes(of model: CatalogResponse.Model) -> [Finding] {
        let offers = model.sites.filter { $0.isUsable && $0.parent == nil }.map {
            (name: $0.name, weights: $0.weights(of: model.id))
        }
        let groups = offers.grouped { $0.weights }
        let differing = groups.filter { group in
            groups.contains { $0[0].weights.compared(to: group[0].weights) == .different }
        }
        guard !differing.isEmpty else { return [] }
        let variants = differing.map { "variant \($0[0].weights.id) at \($0.map(\.name).listed)" }
        let finding = Finding.warn(
            "weights", "\(model.id) stands for different weights: \(variants.listed)",
            "serve the same weights everywhere, or give each its own name")
        return [finding.about(model: model.id)]
    }
}
