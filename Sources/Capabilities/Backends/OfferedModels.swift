import Configuration
import Gossip
import LocalModels
import NodeCore

/// The models that a node offers now: the configured ones, then their adapters.
struct OfferedModels {
    private(set) var models: [LocalModel]
    /// The names of the adapters that are left out, by reason.
    private(set) var leftOut: [String: [String]] = [:]

    init(configured: [LocalModel]) {
        models = configured
        // An adapter with an entry of its own is offered under that entry's rules alone.
        let entries = Set(configured.flatMap { [$0.id, $0.upstreamModel] + $0.variant.aliases })
        var taken: Set<String> = []
        for adapter in configured.flatMap(\.adapters) where !entries.contains(adapter.id) {
            if !Names.isModel(adapter.id) || !(1...256).contains(adapter.id.utf8.count) {
                leftOut["its name is not a valid model name", default: []].append(adapter.id)
            } else if !taken.insert(adapter.id).inserted {
                leftOut["another model has an adapter of that name", default: []].append(adapter.id)
            } else if models.count >= Catalog.maxModels {
                leftOut["a node offers at most \(Catalog.maxModels) models", default: []].append(adapter.id)
            } else {
                models.append(adapter)
            }
        }
    }
}
