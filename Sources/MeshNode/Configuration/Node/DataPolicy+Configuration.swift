import Gossip

/// `data`: what a site says of data and of where its users' data may go.
extension DataPolicy: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Classes of data and the ways they may take, and where users' data may go."

    mutating func visit(_ table: SettingsTable) {
        table.written(if: !classes.isEmpty).object("classes") { visitClasses($0) }
        table.objects("residency", &residency, initial: Residency(users: AccessRule(), sites: []), atMost: Self.rulesAllowed)
        { rule, table in
            rule.users.visitUsers(table)
            table.list("sites", &rule.sites, atLeast: 1, atMost: Vouching.sitesAllowed, unique: true) { $0.siteName() }
        }
        let known = classes.map(\.name)
        table.objects("assumed", &assumed, initial: Assumed(users: AccessRule(), dataClass: ""), atMost: Self.rulesAllowed) {
            rule, table in
            table.order(last: ["class"])
            table.text("class", &rule.dataClass) { $0.label() }
            rule.users.visitUsers(table)
            if let given = table.reading?["class"], given.isPresent, !rule.dataClass.isEmpty, !known.contains(rule.dataClass)
            {
                given.fail("found \(given.found), which data.classes does not define; allowed: \(Quoting.list(known))")
            }
        }
    }

    private mutating func visitClasses(_ table: SettingsTable) {
        let names = table.keys(classes.map(\.name), atMost: DataClass.allowed, "classes") {
            Names.isLabel($0)
                ? nil : "stands under \(Quoting.excerpt($0)); allowed: a name such as phi (a-z, 0-9, and - inside)"
        }
        classes = names.map { name in
            var own = self[name] ?? DataClass(name: name, paths: [])
            table.object(name, .required) { table in
                var paths = own.paths.sorted()
                table.list("paths", &paths, atLeast: 1, atMost: DataPath.allCases.count) {
                    $0.enumeration(DataPath.self) ?? .onSite
                }
                own.paths = Set(paths)
                table.text("description", &own.description) { $0.string(length: 1...1024) }
            }
            return own
        }
    }
}

extension DataPath: SettingText {
    var settingText: String { rawValue }
}

extension Quoting {
    /// Names in a sentence.
    static func list(_ names: [String]) -> String {
        names.isEmpty ? "none is defined" : names.map { json($0) }.joined(separator: ", ")
    }
}
