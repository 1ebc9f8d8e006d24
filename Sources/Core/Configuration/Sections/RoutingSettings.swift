import Base
import Selection
import Transport

/// The `routing` section: the default routing policy and per-model overrides.
package struct RoutingSettings: ConfigurationSection, Sendable, Equatable {
    package var policies = RoutingPolicies()
    /// Which client headers are forwarded.
    package var headers = HeaderForwarding()

    package static var initial: Self { Self() }
    package static let comment = "How sites are chosen. See \(ManualPage.routing)."

    package mutating func visit(_ table: SettingsTable) {
        policies.defaultRule.visit(table)
        policies.visitModels(table)
        policies.visitAliases(table)
        table.section("hedge", &policies.hedge)
        table.section("forwardHeaders", &headers)
    }
}

extension RoutingPolicies {
    fileprivate mutating func visitModels(_ table: SettingsTable) {
        let names = UniqueNames()
        var list = models.sorted { $0.key < $1.key }
        table.written(if: true).objects("models", &list, initial: (key: "", value: Rule()), atMost: 256) { model, table in
            table.text("id", &model.key) { $0.modelName(among: names) }
            model.value.visit(table)
        }
        for (id, rule) in list { models[id] = rule }
    }

    /// An alias stands for `MODEL` or `MODEL@SITE`.
    fileprivate mutating func visitAliases(_ table: SettingsTable) {
        let names = UniqueNames()
        var list = aliases.sorted { $0.key < $1.key }
        table.objects("aliases", &list, initial: (key: "", value: ""), atMost: 256) { alias, table in
            let parts = alias.value.split(separator: "@").map(String.init)
            var (model, site) = (parts.first ?? "", parts.dropFirst().first)
            table.text("name", &alias.key) { $0.modelName(among: names) }
            table.text("model", &model) { $0.modelName() }
            table.text("site", &site) { $0.label() }
            alias.value = site.map { "\(model)@\($0)" } ?? model
        }
        for (name, model) in list { aliases[name] = model }
    }
}

extension RoutingPolicies.Rule {
    fileprivate mutating func visit(_ table: SettingsTable) {
        table.choice("policy", &policy)
        table.list("sites", &sites, atMost: 64, unique: true) {
            $0.string(length: 1...190, allowed: "a site such as site-a, or of a linked federation FEDERATION:SITE")
        }
        guard let fields = table.reading else { return }
        if policy == .pinned, sites.isEmpty {
            fields["policy"].fail("pinned needs sites; allowed: together with sites: [\"SITE\", …], in their order")
        }
        if policy != .pinned, !sites.isEmpty {
            fields["sites"].fail(
                "there are sites, which \(policy.rawValue) does not use; allowed: together with policy: \"pinned\"")
        }
    }
}

extension HedgeRule: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.integer("promptTokens", &promptTokens, in: 1...8192)
        table.number("share", &share, in: 0.0001...Self.maxShare)
    }
}

extension HeaderForwarding: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.list("sites", &sites, atMost: 64, unique: true, Self.name)
        table.list("servers", &servers, atMost: 64, unique: true, Self.name)
    }

    /// Headers that are specific to one connection or node, or are rewritten for each recipient.
    private static let neverForwarded: Set<String> = [
        "accept-encoding", "authorization", "connection", "content-length", "cookie", "expect", "host", "idempotency-key",
        "keep-alive", "openai-project", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "x-api-key",
        "x-client-request-id", "x-forwarded-for", "x-request-id",
    ]

    private static func name(_ item: ConfigurationCursor) -> String {
        let name = item.string(length: 1...128, allowed: "the name of a header field such as X-Request-Purpose") {
            $0.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || "-_.".utf8.contains($0) }
        }.lowercased()
        if neverForwarded.contains(name) || name.hasPrefix("meshnode-") {
            item.fail("\(name) is never forwarded; allowed: other header fields")
        }
        return name
    }
}
