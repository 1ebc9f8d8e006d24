import Configuration
import Gossip

/// A model, as a node lists it for one user.
package struct ListedOffer: Sendable {
    package var id: String
    let contextTokens: Int?
    private let capabilities: [String]
    private let sites: Set<String>
    private let paths: [DataPath]

    package init(id: String, contextTokens: Int?, capabilities: [String], sites: [String], paths: [DataPath]) {
        self.id = id
        self.contextTokens = contextTokens
        self.capabilities = capabilities
        self.sites = Set(sites)
        self.paths = paths
    }

    /// Whether it may embed documents unasked: it is at a site of the chat model, which sees them anyway, and is no outside service.
    package func embeds(beside chat: ListedOffer) -> Bool {
        let onlyEmbeds = capabilities.contains("embeddings") && !capabilities.contains("chat")
        return onlyEmbeds && Names.isModel(id) && !sites.isDisjoint(with: chat.sites) && !paths.contains(.peer)
    }
}
