import Gossip
import Routing

/// `quotas`: how much of the federation's use may be whose.
extension QuotaRule {
    static let requestsAllowed = 0...1_000_000_000
    static let tokensAllowed = 0...1_000_000_000_000
    static let concurrentAllowed = 0...1_000_000

    /// - Parameter projects: those of the same file.
    static func decodeAll(_ cursor: ConfigurationCursor, projects: [Project]) -> [QuotaRule] {
        let names = UniqueNames()
        return cursor.list(atMost: allowed) { item in
            item.object { fields in
                let rule = decode(fields)
                names.claim(rule.name, by: fields["name"])
                rule.check(fields, projects: projects)
                return rule
            }
        }
    }

    private static func decode(_ fields: ConfigurationFields) -> QuotaRule {
        QuotaRule(
            name: fields["name"].string(
                length: 1...Project.nameBytesAllowed, allowed: "a name such as students (letters, digits, and -_. inside)",
                where: Project.isName),
            each: fields["each"].optional { $0.enumeration(Each.self) } ?? nil,
            who: AccessRule.decodeUsers(fields),
            projects: fields["projects"].list(atMost: Project.allowed) {
                $0.string(length: 1...Project.nameBytesAllowed, allowed: "a project's name", where: Project.isName)
            },
            models: fields["models"].list(atMost: NodeConfiguration.modelsAllowed) { $0.modelName() },
            peers: fields["peers"].list(atMost: Vouching.sitesAllowed) { $0.holds(anyPeer) ? anyPeer : $0.siteName() },
            requestsPerMinute: fields["requestsPerMinute"].optional { $0.integer(in: requestsAllowed) },
            tokensPerMinute: fields["tokensPerMinute"].optional { $0.integer(in: tokensAllowed) },
            tokensPerDay: fields["tokensPerDay"].optional { $0.integer(in: tokensAllowed) },
            concurrentRequests: fields["concurrentRequests"].optional { $0.integer(in: concurrentAllowed) },
            isShared: fields["shared"].boolean(default: false))
    }

    /// Records what would never limit anything, or not what was meant.
    private func check(_ fields: ConfigurationFields, projects known: [Project]) {
        if fields.cursor.isPresent, !limitsAnything {
            fields.cursor.fail(
                "limits nothing; allowed: at least one of requestsPerMinute, tokensPerMinute, tokensPerDay, concurrentRequests"
            )
        }
        if isForPeers, each == .key || each == .site {
            fields["each"].fail(
                "found \(fields["each"].found) beside peers, of whose users neither is told; allowed: peer, user, project, model"
            )
        }
        // Other sites' users have other sites' projects.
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

    static func render(_ rules: [QuotaRule], _ out: inout ConfigurationWriter) {
        if rules.isEmpty { return }
        out.line()
        out.comment("How much may be whose: docs/usage.md.")
        out.list("quotas", rules) { out, rule in
            out.field("name", .text(rule.name))
            out.field("each", rule.each.map { .text($0.rawValue) })
            rule.who.renderUsers(&out)
            for (name, entries) in [("projects", rule.projects), ("models", rule.models), ("peers", rule.peers)]
            where !entries.isEmpty {
                out.field(name, .texts(entries))
            }
            out.field("requestsPerMinute", rule.requestsPerMinute.map { .integer($0) })
            out.field("tokensPerMinute", rule.tokensPerMinute.map { .integer($0) })
            out.field("tokensPerDay", rule.tokensPerDay.map { .integer($0) })
            out.field("concurrentRequests", rule.concurrentRequests.map { .integer($0) })
            if rule.isShared { out.field("shared", .boolean(true)) }
        }
    }
}
