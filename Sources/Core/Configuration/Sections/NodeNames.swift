import Gossip

/// The full name of a node.
package struct FullNodeName: Equatable, Sendable {
    package var federation: String
    package var site: String
    package var node: String

    package init(federation: String, site: String, node: String) {
        self.federation = federation
        self.site = site
        self.node = node
    }

    package var id: NodeID { NodeID(site: site, node: node) }

    private static let maxFormerNames = 256

    static func visit(former names: inout [FullNodeName], _ table: SettingsTable) {
        table.comment("What this node was called before it changed its federation. Its keys and files may have those names.")
            .objects("formerly", &names, initial: Self(federation: "", site: "", node: ""), atMost: maxFormerNames) {
                name, table in
                table.text("federation", &name.federation) { $0.federation() }
                table.text("site", &name.site) { $0.label() }
                table.text("node", &name.node) { $0.label() }
            }
    }
}

extension NodeConfiguration {
    package var fullName: FullNodeName { FullNodeName(federation: federation, site: site, node: node) }

    /// The name that the node had at first. What it has named after itself outside its state directory keeps that name.
    package var firstName: FullNodeName { formerNames.first ?? fullName }

    /// Its former names after another change: the first stays first, the present one is last, and going back and forth adds none.
    package var namesSoFar: [FullNodeName] {
        formerNames.prefix(1) + formerNames.dropFirst().filter { $0 != fullName && $0 != firstName } + [fullName]
    }
}
