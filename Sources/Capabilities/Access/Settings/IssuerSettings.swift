import APITypes
import Configuration
import Gossip
import Logins

/// An OpenID provider whose users this node accepts.
package struct IssuerConfiguration: Equatable, Sendable {
    package static let limit = 16
    static let defaultScopes = ["openid", "profile", "email"]

    package var name: String
    package var title: String?
    package var rules: ClaimRules
    package var clientID: String?
    package var secretFile: String?
    package var secretEnvironment: String?
    package var nativeClientID: String?
    package var nativePort: Int?
    package var nativeRedirect = NativeRedirect.address
    package var scopes = defaultScopes
    package var queriesUserinfo = false
    package var hasLoginPage = false
    /// This node's `/login/callback` as browsers reach it; nil for that of `advertise.api`.
    package var redirectURL: String?
    package var sharedWith: [String] = []
    package var caFile: String?
    package var cacheSeconds = 300.0
    package var staleSeconds = 3600.0

    package var hasSecret: Bool { secretFile != nil || secretEnvironment != nil }

    static func visit(_ issuers: inout [IssuerConfiguration], _ table: SettingsTable) {
        let (names, urls, domains) = (UniqueNames(), UniqueNames(), UniqueNames())
        table.objects("issuers", &issuers, initial: Self(name: "", rules: ClaimRules(issuer: "")), atMost: limit) {
            issuer, table in
            issuer.visit(table, domains: domains)
            guard let fields = table.reading else { return }
            names.claim(issuer.name, by: fields["name"])
            urls.claim(issuer.rules.issuer, by: fields["issuer"])
            issuer.check(fields)
        }
    }

    private mutating func visit(_ table: SettingsTable, domains: UniqueNames) {
        table.text("name", &name) { $0.label() }
        rules.visit(table, domains)
        table.text("title", &title) { $0.plainText("a name for the login page") }
        table.text("clientId", &clientID) { $0.word("a client id") }
        table.file("secretFile", &secretFile)
        table.text("secretEnvironment", &secretEnvironment) { $0.environmentVariable() }
        table.text("nativeClientId", &nativeClientID) { $0.word("a client id") }
        table.integer("nativePort", &nativePort, in: 1024...65_535)
        table.written(if: nativeRedirect != .address).choice("nativeRedirect", &nativeRedirect)
        table.list("scopes", &scopes, atMost: 32) { $0.word("a scope") }
        if scopes.isEmpty { scopes = Self.defaultScopes }
        table.flag("userinfo", &queriesUserinfo)
        table.flag("loginPage", &hasLoginPage)
        table.text("redirectURL", &redirectURL) { $0.webAddress() }
        table.list("sharedWith", &sharedWith, atMost: Vouching.maxSites) { $0.label() }
        table.file("caFile", &caFile)
        table.seconds("cacheSeconds", &cacheSeconds, in: GlobusConfiguration.cacheSecondsRange)
        table.seconds("staleSeconds", &staleSeconds, in: GlobusConfiguration.staleSecondsRange)
    }

    private func check(_ fields: ConfigurationFields) {
        if name == IssuerName.globus {
            fields["name"].fail("found \"globus\", which stands for Globus Auth; allowed: another name")
        }
        if secretFile != nil, secretEnvironment != nil {
            fields["secretEnvironment"].fail("conflicts with secretFile; allowed: one of the two")
        }
        if clientID == nil, hasSecret {
            fields["clientId"].fail("is missing; allowed: the id of the client whose secret is given")
        } else if clientID == nil, nativeClientID == nil, rules.audience == nil, rules.allowedClients.isEmpty {
            fields["audience"].fail(
                "is missing; allowed: audience, clientId or nativeClientId, to recognise this node's tokens")
        }
        if hasLoginPage, !hasSecret { fields["loginPage"].fail("needs clientId, and secretFile or secretEnvironment") }
        fields["redirectURL"].checkRedirect(redirectURL)
        if rules.appendsDomain == true, !rules.mayAppendDomain {
            fields["appendsDomain"].fail("needs usernameClaim, and exactly one domain in domains")
        }
    }

    var warnings: [String] {
        var warnings: [String] = []
        if rules.audience != nil, rules.allowedClients.isEmpty, rules.requiredScope == nil {
            warnings.append(
                "audience alone admits the tokens of any client that can ask for it. Add allowedClients or requiredScope")
        }
        if rules.hasAmbiguousNames {
            warnings.append(
                "a new account whose name has \(rules.expectsDomain ? "no" : "a") domain gets a marked name, which matches no rule. Set appendsDomain to "
                    + "true if \(rules.usernameClaim ?? "") has no domain, and to false if it has")
        }
        if rules.domains.contains(Vouching.any), rules.usernameClaim.map(ClaimRules.principalClaims.contains) != false {
            warnings.append(
                "domains has \"*\", so its eduPerson names count for any institution. List the domains, or set usernameClaim: \"email\""
            )
        }
        return warnings.map { "issuer \(name): \($0)" }
    }
}

extension ClaimRules {
    /// - Parameter claimed: the domains of all issuers; each belongs to one.
    fileprivate mutating func visit(_ table: SettingsTable, _ claimed: UniqueNames) {
        table.text("issuer", &issuer) {
            $0.string(
                length: 1...Names.maxIssuerBytes,
                allowed: "the issuer's https URL as its tokens spell it, without /.well-known/…", where: Names.isIssuer)
        }
        table.list("domains", &domains, atLeast: 1, atMost: Vouching.maxDomains) { item in
            let domain = item.domainOrAny()
            claimed.claim(domain, by: item)
            if Self.isGlobusDomain(domain: domain) {
                item.fail("found \(item.found), which belongs to Globus; allowed: other domains")
            }
            return domain
        }
        table.text("audience", &audience) { $0.plainText("a value of the claim aud") }
        table.list("allowedClients", &allowedClients, atMost: 32) { $0.word("a client id") }
        table.text("requiredScope", &requiredScope) { $0.word("a scope") }
        table.text("usernameClaim", &usernameClaim) { $0.word("the name of a claim") }
        table.boolean("appendsDomain", &appendsDomain)
        table.written(if: true).list("groupClaims", &groupClaims, atMost: 16) { $0.word("the name of a claim") }
        table.text("separator", &separator) { $0.plainText("the text between the values of a claim") }
    }
}

extension ConfigurationCursor {
    fileprivate func word(_ what: String) -> String {
        string(length: 1...256, allowed: "\(what), without spaces", where: Names.isVisible)
    }

    fileprivate func plainText(_ what: String) -> String { string(length: 1...256, allowed: what, where: Names.isPlain) }
}
