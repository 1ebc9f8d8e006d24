import Configuration
import ServerProfiles

extension NodeConfiguration {
    /// An entry for each model that the node offers, going by the lists that it last saw. For commands, which poll no server.
    package var lastOfferedModels: [ModelConfiguration] { offeredModels(by: lastLists) }

    /// What its servers listed when the node last asked them, by their `listURLs`.
    package var lastLists: [String: [ListedModel]] { ServerLists(directory: stateDirectory).current }

    package func offeredModels(by lists: [String: [ListedModel]]) -> [ModelConfiguration] {
        let holders = NameHolders(directory: stateDirectory).current
        return DiscoveredModels(self, lists: lists, holders: holders).entries.filter { $0.discover == nil }
    }
}

extension ModelConfiguration {
    package var names: [String] { [id] + aliases }
    package var nameAtServer: String { backend.upstreamModel ?? id }
}
