import Gossip

/// Who may use a node: rules for the whole federation and for the site, and who has which role.
struct AccessConfiguration: Equatable, Sendable {
    /// For whatever comes to this node, by its own port or another node's, whichever site serves it.
    var federation: AccessRule?
    /// For the models of this site.
    var site: AccessRule?
    var roles = RoleRules()
    /// By entry site, the domains of users for whom its word is taken, where that is less than its admission gives it.
    var vouching: [String: [String]] = [:]

    /// Rules by which a user who logged in gets a role, the highest that admits. Without a rule for `user`
    /// everyone who may log in is one; without one for the others nobody is.
    struct RoleRules: Equatable, Sendable {
        var `operator`: AccessRule?
        var viewer: AccessRule?
        var user: AccessRule?
    }
}

extension NodeConfiguration {
    /// What holds for all that comes to this node.
    var entryRules: [NamedRule] {
        [access.federation.map { NamedRule(name: "the federation \(federation)", rule: $0) }].compactMap { $0 }
    }

    /// All that holds for one of this site's models; other nodes are told these and check them too.
    func rules(of model: ModelConfiguration) -> [NamedRule] {
        entryRules
            + [
                access.site.map { NamedRule(name: "site \(site)", rule: $0) },
                model.access.map { NamedRule(name: "model \(model.id) at \(site)", rule: $0) },
            ].compactMap { $0 }
    }
}

extension AccessConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Who may use what, beside having a token."

    mutating func visit(_ table: SettingsTable) {
        table.order(last: ["roles"])
        table.section("federation", &federation)
        table.section("site", &site)
        table.written(if: roles != RoleRules()).object("roles") { table in
            table.section("operator", &roles.operator)
            table.section("viewer", &roles.viewer)
            table.section("user", &roles.user)
        }
        table.written(if: !vouching.isEmpty).object("vouching") { table in
            let sites = table.keys(vouching.keys.sorted(), atMost: Vouching.sitesAllowed, "sites") {
                Names.isLabel($0)
                    ? nil : "stands under \(Quoting.excerpt($0)); allowed: a site's name (a-z, 0-9, and - inside)"
            }
            // An empty list is allowed: that site's word is taken for nobody.
            for site in sites {
                table.written(if: true).list(site, &vouching[site, default: []], atMost: Vouching.domainsAllowed) {
                    $0.domainOrAny()
                }
            }
        }
    }
}

extension AccessRule: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        visitUsers(table, withPolicies: true)
        table.custom("authenticatedWithinSeconds", write: authenticatedWithinSeconds.map { .integer(Int($0)) }) { cursor in
            authenticatedWithinSeconds = cursor.optional { UInt64($0.integer(in: 60...31_536_000)) }
        }
        guard let fields = table.reading else { return }
        // An empty rule would look like a lock and admit everyone.
        if isEmpty {
            fields.failIfPresent("has nothing in it and would admit everyone; leave it out, or say who is admitted")
        }
        if policies.contains(where: Names.isUUID), policies.contains(where: UserIdentity.isOpenID) {
            fields["assurance"].fail("stands beside policies, and no login meets both; allowed: one of the two")
        }
    }

    /// Whom a rule binds. In rules about data, projects and quotas these fields stand beside the rule's own, and none binds everyone.
    mutating func visitUsers(_ table: SettingsTable, withPolicies: Bool = false) {
        table.list("domains", &domains, atMost: Self.entriesAllowed) { $0.domain() }
        table.list("identityProviders", &identityProviders, atMost: Self.entriesAllowed) { $0.identityProvider() }
        table.list("groups", &groups, atMost: Self.entriesAllowed) { $0.group() }
        if withPolicies {
            var (globus, assurance) = (policies.filter(Names.isUUID), policies.filter { !Names.isUUID($0) })
            table.list("policies", &globus, atMost: Self.entriesAllowed) { $0.uuid() }
            table.list("assurance", &assurance, atMost: Self.entriesAllowed) { $0.assurance() }
            policies = globus + assurance
        }
        table.list("users", &users, atMost: Self.entriesAllowed) {
            $0.string(length: 1...Self.entryBytesAllowed, allowed: "a user name or subject", where: Names.isVisible)
        }
    }
}

extension ConfigurationCursor {
    /// A domain of an identity provider in lower case, or `*` for all.
    func domainOrAny() -> String { holds(Vouching.any) ? Vouching.any : domain() }

    /// A domain of an identity provider, given back in lower case.
    func domain() -> String {
        string(length: 1...253, allowed: "a domain such as anl.gov") { text in
            text.lowercased().split(separator: ".", omittingEmptySubsequences: false).allSatisfy {
                Names.isLabel(String($0))
            }
        }.lowercased()
    }
}
