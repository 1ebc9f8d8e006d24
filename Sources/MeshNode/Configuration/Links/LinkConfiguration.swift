import Gossip
import Routing

/// A link with another federation.
struct LinkConfiguration: Equatable, Sendable {
    var link: LinkedFederation
    /// Its roots, PEM; an absolute path. Read anew when it changes; the link waits while it is not there.
    var caFile: String
    /// Mesh addresses of its nodes to ask; none: it only asks us.
    var gateways: [HostAndPort] = []
}

extension LinkConfiguration {
    /// - Parameter own: the name of this node's federation in the file that is read.
    static func visit(_ links: inout [LinkConfiguration], _ table: SettingsTable, own: ConfigurationCursor?) {
        let names = UniqueNames()
        let initial = Self(link: LinkedFederation(federation: ""), caFile: "")
        let table = table.comment("Other federations: what of ours is offered to them, and what of theirs is taken.")
        table.objects("links", &links, initial: initial, atMost: LinkedFederation.allowed) { item, table in
            item.visit(table)
            guard let given = table.reading?["federation"] else { return }
            names.claim(item.link.federation, by: given)
            if own?.holds(item.link.federation) == true, !item.link.federation.isEmpty {
                given.fail("found \(given.found), which is this node's own; allowed: another's")
            }
        }
    }

    mutating func visit(_ table: SettingsTable) {
        table.order(first: ["federation", "caFile", "gateways"])
        table.text("federation", &link.federation) { $0.federation() }
        table.written(if: !link.offers.isEmpty || !link.users.isEmpty).object("offers", .optional) { table in
            Self.visitModels("models", &link.offers, table.written(if: true))
            link.users.visitUsers(table)
        }
        Self.visitModels("takes", &link.takes, table)
        table.list("vouches", &link.vouches, atMost: Vouching.domainsAllowed) { $0.domainOrAny() }
        table.text("caFile", &caFile) { $0.futureFile() }
        table.written(if: true).list("gateways", &gateways, atMost: 16) { $0.hostAndPort() }
    }

    private static func visitModels(_ key: String, _ models: inout [String], _ table: SettingsTable) {
        table.list(key, &models, atMost: LinkedFederation.modelsAllowed, unique: true) {
            $0.holds(LinkedFederation.any) ? LinkedFederation.any : $0.modelName()
        }
    }
}

extension ConfigurationCursor {
    /// The absolute path of a file that may come later.
    func futureFile() -> String {
        let path = string(length: 1...4096, allowed: "the path of a file")
        return path.isEmpty ? "" : ConfigurationFile.resolve(path, in: decoding.directory)
    }
}

extension ConfigurationCursor {
    /// A site's name; one of a linked federation is `FEDERATION:SITE`.
    func siteName() -> String {
        string(length: 1...320, allowed: "a site such as site-a, or of a linked federation FEDERATION:SITE") { text in
            let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
            guard let site = parts.last, Names.isLabel(site), parts.count <= 2 else { return false }
            return parts.count == 1
                || parts[0].split(separator: ".", omittingEmptySubsequences: false).allSatisfy { Names.isLabel(String($0)) }
        }
    }
}
