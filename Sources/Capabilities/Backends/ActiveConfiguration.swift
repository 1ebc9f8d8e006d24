import BackendsSettings
import Configuration
import LocalModels
import OperatingSystem
import Transport

/// A running node's active configuration, with its backends and health pollers.
package struct ActiveConfiguration: Sendable {
    /// The configuration as its file has it.
    let declared: NodeConfiguration
    /// The same with an entry for each discovered model.
    let configuration: NodeConfiguration
    /// The models that `discover` entries match but that are not offered, by reason.
    let leftOut: [String: [String]]
    let backends: ModelBackends
    var pollers: [HealthPoller] = []

    /// - Parameter running: its models and servers are reused where they have not changed.
    init(
        _ declared: NodeConfiguration, lists: ServerLists, site: GlobusSite?, proxy: HTTPProxy?, log: Logger,
        keeping running: ActiveConfiguration? = nil
    ) throws(CommandFailure) {
        let discovered = DiscoveredModels(declared, lists: lists.current, holders: lists.holders.current)
        var configuration = declared
        configuration.models = discovered.entries
        self.declared = declared
        self.configuration = configuration
        leftOut = discovered.leftOut
        backends = try ModelBackends(configuration, site: site, proxy: proxy, log: log, keeping: running)
    }

    /// The names that the discovered models have at their servers.
    var discoveredNames: Set<String> {
        let declaredIDs = Set(declared.models.map(\.id))
        return Set(configuration.models.filter { !declaredIDs.contains($0.id) }.map { $0.backend.upstreamModel ?? $0.id })
    }

    /// Returns the running model that can be reused for `model`, or nil if a new one must be created.
    func model(like model: ModelConfiguration) -> LocalModel? {
        guard let before = configuration.models.first(where: { $0.id == model.id }), before.hasSameBackend(as: model)
        else {
            return nil
        }
        return backends.models.first { $0.id == model.id }
    }
}

extension ModelConfiguration {
    /// Whether both run in the same way. A model's other settings can change while it serves requests.
    func hasSameBackend(as other: ModelConfiguration) -> Bool {
        // Jobs follow their new settings one after another, in the same pool.
        if job != nil, other.job != nil {
            return (backend.upstreamModel, backend.slots, admission) == (
                other.backend.upstreamModel, other.backend.slots, other.admission
            )
        }
        return backend == other.backend && admission == other.admission && start == other.start
    }
}
