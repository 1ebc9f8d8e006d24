import BackendsSettings
import Gossip
import Routing
import Selection

extension RoutingView {
    /// The names that are offered now, with their holders as `NameHolders` knows them.
    ///
    /// - Parameter prefixes: those of the paid services of `site`, which is this node's.
    func nameOffers(prefixes: Set<String>, site: String) -> [(name: String, holder: String)] {
        models.flatMap { routes[$0]?.candidates ?? [] }.flatMap { candidate -> [(name: String, holder: String)] in
            let variant = candidate.variant
            let names = [variant.id] + variant.aliases
            let isOwn = candidate.node.siteName == site
            // What is private changes nothing for others.
            if !isOwn, variant.path == .peer, variant.isRestricted { return [] }
            // A replica may have a paid service a little earlier than this node.
            if isOwn, variant.path == .peer, prefixes.isEmpty { return [] }
            let prefix = isOwn ? prefixes.sorted().last { prefix in names.contains { $0.hasPrefix(prefix) } } : nil
            return names.map { ($0, prefix ?? NameHolders.otherPlace) }
        }
    }
}
