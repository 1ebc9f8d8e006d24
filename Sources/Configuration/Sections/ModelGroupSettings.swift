/// The `modelGroups` section: names that stand for the first of some models that can answer.
package struct ModelGroups: Equatable, Sendable {
    package static let maxGroups = 64
    package static let maxMembers = 16

    /// The IDs or aliases of each group's members, the preferred first.
    package var members: [String: [String]] = [:]
}

extension ModelGroups: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Names that fall back from one model to the next: docs/models.md."

    package mutating func visit(_ table: SettingsTable) {
        let names = table.keys(members.keys.sorted(), atMost: Self.maxGroups, "groups") { name in
            (1...256).contains(name.utf8.count) && Names.isModel(name)
                ? nil : "has an invalid name; allowed: a name like a model's"
        }
        for name in names {
            table.list(name, &members[name, default: []], atLeast: 1, atMost: Self.maxMembers, unique: true) { item in
                let member = item.modelName()
                if names.contains(member) { item.fail("found the group \(member); allowed: models") }
                return member
            }
        }
    }

    /// Reports the groups that have one of these names, which would hide them.
    package func check(against taken: some Sequence<String>, by fields: ConfigurationFields) {
        for name in taken where members[name] != nil {
            fields["modelGroups"].fail(
                "\(name) is the name of a model or an alias, which never falls back; allowed: a name of its own"
            )
        }
    }
}
