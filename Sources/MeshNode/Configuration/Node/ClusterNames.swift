/// `clusters` of a configuration: names by which URLs of FIRST's users know sites, beside the sites' own.
struct ClusterNames: Equatable, Sendable {
    /// Name to site.
    var sites: [String: String] = [:]
}

extension ClusterNames: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "What users of FIRST call sites: docs/first.md."

    mutating func visit(_ table: SettingsTable) {
        let names = table.keys(sites.keys.sorted(), atMost: 64, "names") { name in
            // What stands first in a path that names no cluster.
            if Names.isLabel(name), !["v1", "api"].contains(name) { return nil }
            return "stands at a name that no cluster can have; allowed: a name such as sophia (a-z, 0-9, and - inside)"
        }
        for name in names { table.text(name, &sites[name, default: ""]) { $0.label() } }
    }
}
