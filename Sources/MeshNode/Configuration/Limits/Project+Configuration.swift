import Gossip

/// `projects`: by name, who is in each.
extension Project {
    static func visit(_ projects: inout [Project], _ table: SettingsTable) {
        table.comment("What requests are booked to, and who may.").written(if: !projects.isEmpty).object("projects") {
            table in
            let names = table.keys(projects.map(\.name), atMost: allowed, "projects") { name in
                if isName(name) { return nil }
                return
                    "stands under \(Quoting.excerpt(name)); allowed: a name such as climate-2026 (letters, digits, and -_. "
                    + "inside), 1 to \(nameBytesAllowed) bytes"
            }
            projects = names.map { name in
                var project = projects.first { $0.name == name } ?? Project(name: name, members: AccessRule())
                table.object(name, .required) { project.visit($0) }
                return project
            }
        }
    }

    private mutating func visit(_ table: SettingsTable) {
        members.visitUsers(table)
        table.flag("default", &isDefault)
        if members.isEmpty {
            table.reading?.failIfPresent("has no members and would admit everyone; allowed: groups, domains, users, …")
        }
    }
}
