import Base
import Configuration
import Gossip
import Selection

/// The settings of the `Quotas` capability.
package struct QuotaSettings: CapabilitySettings {
    var quotas: [QuotaRule] = []

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) {
        QuotaRule.visit(&quotas, table.comment("Limits on use. See \(ManualPage.usage)."), projects: node.projects)
    }

    package mutating func reload(from next: Self) { quotas = next.quotas }

    package var policies: [PolicyText] {
        guard !quotas.isEmpty else { return [] }
        // Stored digests include this comment. With another, an upgrade would be audited as a change of the quotas.
        let digestedComment = "How much may be whose: docs/usage.md."
        let policy = PolicyText("quotas") {
            $0.settings(of: quotas) { QuotaRule.visit(&$0, $1.comment(digestedComment), projects: []) }
        }
        return [policy]
    }
}

extension NodeConfiguration {
    package var quotas: [QuotaRule] {
        get { capabilities[QuotaSettings.self].quotas }
        set { capabilities[QuotaSettings.self].quotas = newValue }
    }
}

/// `quotas`: limits on the use of the federation.
extension QuotaRule {
    /// - Parameter projects: the projects defined in the same file.
    package static func visit(_ rules: inout [QuotaRule], _ table: SettingsTable, projects: [Project]) {
        let names = UniqueNames()
        table.objects("quotas", &rules, initial: QuotaRule(name: ""), atMost: allowed) { rule, table in
            rule.visit(table)
            guard let fields = table.reading else { return }
            names.claim(rule.name, by: fields["name"])
            rule.check(fields, projects: projects)
        }
    }

    private mutating func visit(_ table: SettingsTable) {
        table.text("name", &name) {
            $0.string(
                length: 1...Project.maxNameBytes, allowed: "a name such as students (letters, digits, and -_. inside)",
                where: Project.isName)
        }
        table.custom("each", write: self.each.map { .text($0.rawValue) }) {
            self.each = $0.optional { $0.enumeration(Each.self) } ?? nil
        }
        who.visitUsers(table)
        table.list("projects", &projects, atMost: Project.allowed) {
            $0.string(length: 1...Project.maxNameBytes, allowed: "a project's name", where: Project.isName)
        }
        table.list("models", &models, atMost: NodeConfiguration.maxModels) { $0.modelName() }
        table.list("peers", &peers, atMost: Vouching.maxSites) { $0.holds(Self.anyPeer) ? Self.anyPeer : $0.siteName() }
        table.integer("requestsPerMinute", &requestsPerMinute, in: 0...1_000_000_000)
        table.integer("tokensPerMinute", &tokensPerMinute, in: 0...1_000_000_000_000)
        table.integer("tokensPerDay", &tokensPerDay, in: 0...1_000_000_000_000)
        table.integer("tokensPerMonth", &tokensPerMonth, in: 0...100_000_000_000_000)
        table.written(if: cachedTokenWeight != 1).number("cachedTokenWeight", &cachedTokenWeight, in: 0...1)
        table.integer("concurrentRequests", &concurrentRequests, in: 0...1_000_000)
        table.flag("shared", &isShared)
    }

    /// Reports rules that would limit nothing, or not what was intended.
    private func check(_ fields: ConfigurationFields, projects known: [Project]) {
        if fields.cursor.isPresent, !limitsAnything {
            fields.cursor.fail(
                "limits nothing; allowed: at least one of requestsPerMinute, tokensPerMinute, tokensPerDay, tokensPerMonth, concurrentRequests"
            )
        }
        if isForPeers, each == .key || each == .site {
            fields["each"].fail(
                "found \(fields["each"].found) together with peers, which report neither the key nor the site of their users; allowed: peer, user, project, model"
            )
        }
        // Other sites' users belong to projects that those sites define.
        guard !isForPeers else { return }
        if each == .project, known.isEmpty {
            fields["each"].fail("found \"project\", and there are none; allowed: with projects: { NAME: { groups: […] } }")
        }
        for name in projects where !name.isEmpty && !known.contains(where: { $0.name == name }) {
            fields["projects"].fail(
                "found \(Quoting.excerpt(name)), which projects does not define; allowed: \(Quoting.list(known.map(\.name)))"
            )
        }
    }
}
