import Gossip

/// Who may use a node: access rules for the federation and the site, and role assignments.
package struct AccessConfiguration: Equatable, Sendable {
    /// Applies to every request that reaches this node, directly or through another node, whichever site serves it.
    package var federation: AccessRule?
    /// Applies to this site's models.
    package var site: AccessRule?
    package var roles = RoleRules()
    /// The user domains that each entry site may vouch for, where narrower than its admission allows, and the issuers whose subjects it may assert.
    package var vouching: [String: [String]] = [:]
    /// By domain, or `*` for all others: the OpenID issuers that speak for it.
    package var providers: [String: [String]] = [:]

    /// Assigns a logged-in user the highest role whose rule admits them. Without a `user` rule, everyone who can log in is a user; without a rule
    /// for another role, nobody has it.
    package struct RoleRules: Equatable, Sendable {
        package var `operator`: AccessRule?
        package var viewer: AccessRule?
        package var user: AccessRule?
    }
}

extension NodeConfiguration {
    /// The rules for every request that reaches this node.
    package var entryRules: [NamedRule] {
        [access.federation.map { NamedRule(name: "the federation \(federation)", rule: $0) }].compactMap { $0 }
    }
}

extension NodeConfiguration {
    /// Warnings about rules that admit more than they seem to.
    var accessWarnings: [String] {
        let rules = [
            ("access.federation", access.federation), ("access.site", access.site), ("access.roles.user", access.roles.user),
        ]
        return (rules + policies.map { ($0.name, $0.rule) }).compactMap { place, rule in
            guard let rule, !rule.identityProviders.isEmpty, access.providers[Vouching.any] == nil,
                let name = rule.users.first(where: { name in
                    name.contains("@") && !name.contains("/")
                        && access.providers[name.split(separator: "@").last?.lowercased() ?? ""] == nil
                })
            else { return nil }
            return
                "\(place): identityProviders does not apply to those in users, so \(name) may come from any OpenID provider that a site "
                + "uses for that domain. List the domain in access.providers"
        }
    }
}

extension AccessConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Who may use what, beside having a token."

    package mutating func visit(_ table: SettingsTable) {
        table.order(last: ["roles"])
        table.section("federation", &federation)
        table.section("site", &site)
        table.written(if: roles != RoleRules()).object("roles") { table in
            table.section("operator", &roles.operator)
            table.section("viewer", &roles.viewer)
            table.section("user", &roles.user)
        }
        table.written(if: !vouching.isEmpty).object("vouching") { table in
            let sites = table.keys(vouching.keys.sorted(), atMost: Vouching.maxSites, "sites") {
                Names.isLabel($0)
                    ? nil : "has the invalid name \(Quoting.excerpt($0)); allowed: a site's name (a-z, 0-9, and - inside)"
            }
            // An empty list is allowed: that site may then vouch for no user.
            for site in sites {
                table.written(if: true).list(site, &vouching[site, default: []], atMost: Vouching.maxDomains) {
                    $0.domainOrIssuer()
                }
                if let listed = vouching[site], !listed.isEmpty, listed.allSatisfy(UserIdentity.isOpenID) {
                    table.reading?[site].fail(
                        "has only issuers, so the site could vouch for nobody; allowed: also domains, or \"*\"")
                }
            }
        }
        table.written(if: !providers.isEmpty).object("providers") { table in
            let domains = table.keys(providers.keys.sorted(), atMost: Vouching.maxDomains, "domains") {
                $0 == Vouching.any || Names.isFederation($0)
                    ? nil : "has the invalid name \(Quoting.excerpt($0)); allowed: a domain in lower case, or \"*\""
            }
            for domain in domains {
                table.written(if: true).list(domain, &providers[domain, default: []], atMost: 16) {
                    $0.string(length: 1...Names.maxIssuerBytes, allowed: "an issuer's URL", where: Names.isIssuer)
                }
            }
        }
    }
}

extension AccessRule: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        visitUsers(table, withPolicies: true)
        table.custom("authenticatedWithinSeconds", write: authenticatedWithinSeconds.map { .integer(Int($0)) }) { cursor in
            authenticatedWithinSeconds = cursor.optional { UInt64($0.integer(in: 60...31_536_000)) }
        }
        guard let fields = table.reading else { return }
        // An empty rule would look like a restriction but admit everyone.
        if isEmpty {
            fields.failIfPresent("is empty and would admit everyone; omit it, or specify who is admitted")
        }
        if policies.contains(where: Names.isUUID), policies.contains(where: UserIdentity.isOpenID) {
            fields["assurance"].fail("conflicts with policies, and no login meets both; allowed: one of the two")
        }
    }

    /// The users that a rule applies to. Data, project and quota rules have these fields next to their own; none set means everyone.
    package mutating func visitUsers(_ table: SettingsTable, withPolicies: Bool = false) {
        table.list("domains", &domains, atMost: Self.maxEntries) { $0.domain() }
        table.list("identityProviders", &identityProviders, atMost: Self.maxEntries) { $0.identityProvider() }
        table.list("groups", &groups, atMost: Self.maxEntries) { $0.group() }
        if withPolicies {
            var (globus, assurance) = (policies.filter(Names.isUUID), policies.filter { !Names.isUUID($0) })
            table.list("policies", &globus, atMost: Self.maxEntries) { $0.uuid() }
            table.list("assurance", &assurance, atMost: Self.maxEntries) { $0.assurance() }
            policies = globus + assurance
        }
        table.list("users", &users, atMost: Self.maxEntries) {
            $0.string(length: 1...Self.maxEntryBytes, allowed: "a user name or subject", where: Names.isVisible)
        }
    }
}

extension ConfigurationCursor {
    /// An identity provider's domain, lowercased, or `*` for all.
    package func domainOrAny() -> String { holds(Vouching.any) ? Vouching.any : domain() }

    fileprivate func domainOrIssuer() -> String {
        let text = string(length: 1...253, allowed: "a domain such as anl.gov, \"*\", or an issuer's URL") {
            $0 == Vouching.any || Names.isFederation($0.lowercased()) || Names.isIssuer($0)
        }
        return UserIdentity.isOpenID(text) ? text : text.lowercased()
    }

    /// An identity provider's domain, lowercased.
    package func domain() -> String {
        string(length: 1...253, allowed: "a domain such as anl.gov") { Names.isFederation($0.lowercased()) }.lowercased()
    }
}

/// `projects`: each project's members, by name.
extension Project {
    package static func visit(_ projects: inout [Project], _ table: SettingsTable) {
        table.comment("What requests are booked to, and who may.").written(if: !projects.isEmpty).object("projects") {
            table in
            let names = table.keys(projects.map(\.name), atMost: allowed, "projects") { name in
                if isName(name) { return nil }
                return
                    "has the invalid name \(Quoting.excerpt(name)); allowed: a name such as climate-2026 (letters, digits, and -_. "
                    + "inside), 1 to \(maxNameBytes) bytes"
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

/// The `data` section: a site's data classes, and where its users' data may go.
extension DataPolicy: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Classes of data and the ways they may take, and where users' data may go."

    package mutating func visit(_ table: SettingsTable) {
        table.written(if: !classes.isEmpty).object("classes") { visitClasses($0) }
        table.objects("residency", &residency, initial: Residency(users: AccessRule(), sites: []), atMost: Self.maxRules) {
            rule, table in
            rule.users.visitUsers(table)
            table.list("sites", &rule.sites, atLeast: 1, atMost: Vouching.maxSites, unique: true) { $0.siteName() }
        }
        let known = classes.map(\.name)
        table.objects("assumed", &assumed, initial: Assumed(users: AccessRule(), dataClass: ""), atMost: Self.maxRules) {
            rule, table in
            table.order(last: ["class"])
            table.text("class", &rule.dataClass) { $0.label() }
            rule.users.visitUsers(table)
            if let field = table.reading?["class"], field.isPresent, !rule.dataClass.isEmpty, !known.contains(rule.dataClass)
            {
                field.fail("found \(field.found), which data.classes does not define; allowed: \(Quoting.list(known))")
            }
        }
    }

    private mutating func visitClasses(_ table: SettingsTable) {
        let names = table.keys(classes.map(\.name), atMost: DataClass.allowed, "classes") {
            Names.isLabel($0)
                ? nil : "has the invalid name \(Quoting.excerpt($0)); allowed: a name such as phi (a-z, 0-9, and - inside)"
        }
        classes = names.map { name in
            var dataClass = self[name] ?? DataClass(name: name, paths: [])
            table.object(name, .required) { table in
                var paths = dataClass.paths.sorted()
                table.list("paths", &paths, atLeast: 1, atMost: DataPath.allCases.count) {
                    $0.enumeration(DataPath.self) ?? .onSite
                }
                dataClass.paths = Set(paths)
                table.written(if: dataClass.isCacheable).flag("cacheable", &dataClass.isCacheable)
                table.text("description", &dataClass.description) { $0.string(length: 1...1024) }
            }
            return dataClass
        }
    }
}

extension DataPath: SettingText {}
