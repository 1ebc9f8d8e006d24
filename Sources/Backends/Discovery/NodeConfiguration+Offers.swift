import Configuration

extension NodeConfiguration {
    /// An entry for each model that the node offers, going by the lists that it last saw. For commands, which poll no server.
    package var lastOfferedModels: [ModelConfiguration] {
        DiscoveredModels(self, lists: ServerLists(directory: stateDirectory).current).entries.filter { $0.discover == nil }
    }
}
