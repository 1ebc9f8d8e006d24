import Globus
import Gossip

/// An OpenID provider whose users may come to this node.
struct IssuerConfiguration: Equatable, Sendable {
    static let limit = 16
    /// Leaves room for a subject's digest in the 256 bytes of an identity.
    static let urlBytes = 160
    static let defaultScopes = ["openid", "profile", "email"]
    /// The name by which Globus is chosen beside the issuers.
    static let globus = "globus"

    var name: String
    var title: String?
    var rules: ClaimRules
    var clientID: String?
    var secretFile: String?
    var secretEnvironment: String?
    var nativeClientID: String?
    var nativePort: Int?
    var scopes = defaultScopes
    var asksUserinfo = false
    var hasLoginPage = false
    var sharedWith: [String] = []
    var caFile: String?
    var cacheSeconds = 300.0
    var staleSeconds = 3600.0

    var hasSecret: Bool { secretFile != nil || secretEnvironment != nil }

    static func decode(_ cursor: ConfigurationCursor) -> [IssuerConfiguration] {
        let (names, urls, domains) = (UniqueNames(), UniqueNames(), UniqueNames())
        return cursor.list(atMost: limit) { item in
            item.object { fields in
                var issuer = IssuerConfiguration(name: fields["name"].label(), rules: ClaimRules.decode(fields, domains))
                names.claim(issuer.name, by: fields["name"])
                urls.claim(issuer.rules.issuer, by: fields["issuer"])
                issuer.title = fields["title"].optional { $0.plainText("a name for the login page") }
                issuer.clientID = fields["clientId"].optional { $0.word("a client id") }
                issuer.secretFile = fields["secretFile"].optional { $0.file() }
                issuer.secretEnvironment = fields["secretEnvironment"].optional { $0.environmentVariable() }
                issuer.nativeClientID = fields["nativeClientId"].optional { $0.word("a client id") }
                issuer.nativePort = fields["nativePort"].optional { $0.integer(in: 1024...65_535) }
                let scopes = fields["scopes"].list(atMost: 32) { $0.word("a scope") }
                if !scopes.isEmpty { issuer.scopes = scopes }
                issuer.asksUserinfo = fields["userinfo"].boolean(default: false)
                issuer.hasLoginPage = fields["loginPage"].boolean(default: false)
                issuer.sharedWith = fields["sharedWith"].list(atMost: Vouching.sitesAllowed) { $0.label() }
                issuer.caFile = fields["caFile"].optional { $0.file() }
                issuer.cacheSeconds = fields["cacheSeconds"].duration(
                    in: GlobusConfiguration.cacheSecondsAllowed, default: issuer.cacheSeconds)
                issuer.staleSeconds = fields["staleSeconds"].duration(
                    in: GlobusConfiguration.staleSecondsAllowed, default: issuer.staleSeconds)
                issuer.check(fields)
                return issuer
            }
        }
    }

    private func check(_ fields: ConfigurationFields) {
        if name == Self.globus {
            fields["name"].fail("found \"globus\", which stands for Globus Auth; allowed: another name")
        }
        if secretFile != nil, secretEnvironment != nil {
            fields["secretEnvironment"].fail("stands beside secretFile; allowed: one of the two")
        }
        if clientID == nil, hasSecret {
            fields["clientId"].fail("is missing; allowed: the id of the client whose secret is given")
        } else if clientID == nil, nativeClientID == nil, rules.audience == nil {
            fields["audience"].fail(
                "is missing; allowed: audience, clientId or nativeClientId, to recognise this node's tokens")
        }
        if hasLoginPage, !hasSecret { fields["loginPage"].fail("needs clientId, and secretFile or secretEnvironment") }
    }

    func render(_ out: inout ConfigurationWriter) {
        for (key, value) in [
            ("name", name), ("title", title), ("issuer", rules.issuer), ("audience", rules.audience), ("clientId", clientID),
            ("secretFile", secretFile), ("secretEnvironment", secretEnvironment), ("nativeClientId", nativeClientID),
            ("usernameClaim", rules.usernameClaim), ("separator", rules.separator), ("caFile", caFile),
        ] as [(String, String?)] {
            out.field(key, value.map { .text($0) })
        }
        out.field("domains", .texts(rules.domains))
        out.field("groupClaims", .texts(rules.groupClaims))
        out.field("scopes", .texts(scopes))
        if !sharedWith.isEmpty { out.field("sharedWith", .texts(sharedWith)) }
        out.field("nativePort", nativePort.map { .integer($0) })
        if asksUserinfo { out.line("userinfo: true,") }
        if hasLoginPage { out.line("loginPage: true,") }
        out.field("cacheSeconds", .number(cacheSeconds))
        out.field("staleSeconds", .number(staleSeconds))
    }
}

extension ClaimRules {
    /// - Parameter claimed: the domains of all issuers; each belongs to one.
    fileprivate static func decode(_ fields: ConfigurationFields, _ claimed: UniqueNames) -> ClaimRules {
        var rules = ClaimRules(
            issuer: fields["issuer"].string(
                length: 1...IssuerConfiguration.urlBytes,
                allowed: "the issuer's https URL as its tokens spell it, without /.well-known/…", where: Names.isIssuer))
        rules.domains = fields["domains"].list(atLeast: 1, atMost: Vouching.domainsAllowed) { item in
            let domain = item.domainOrAny()
            claimed.claim(domain, by: item)
            if isOfGlobus(domain: domain) {
                item.fail("found \(item.found), which belongs to Globus; allowed: other domains")
            }
            return domain
        }
        rules.audience = fields["audience"].optional { $0.plainText("a value of the claim aud") }
        rules.usernameClaim = fields["usernameClaim"].optional { $0.word("the name of a claim") }
        let groups = fields["groupClaims"].list(atMost: 16) { $0.word("the name of a claim") }
        if fields["groupClaims"].isPresent { rules.groupClaims = groups }
        rules.separator = fields["separator"].optional { $0.plainText("the text between the values of a claim") }
        return rules
    }
}

extension Names {
    static func isIssuer(_ text: String) -> Bool {
        guard isVisible(text), UserIdentity.isOpenID(text), let address = WebAddress(text) else { return false }
        return (address.scheme == "https" || address.isLoopback) && !text.contains("#") && !text.contains("/.well-known/")
    }

    /// A Globus group's UUID, or `ISSUER#GROUP`.
    static func isGroup(_ text: String) -> Bool {
        let parts = text.split(separator: "#", maxSplits: 1)
        return isUUID(text) || parts.count == 2 && isIssuer(String(parts[0])) && isPlain(text)
    }

    static let groupForms = "a UUID of a Globus group, or ISSUER#GROUP such as https://cilogon.org#physics"

    /// UUIDs in lower case. In other names the case matters.
    static func normalized(_ text: String) -> String { isUUID(text) ? text.lowercased() : text }

    fileprivate static func isPlain(_ text: String) -> Bool {
        text.utf8.count <= AccessRule.entryBytesAllowed && text.utf8.allSatisfy { $0 >= 32 && $0 != 127 }
    }
}

extension ConfigurationCursor {
    func group() -> String {
        Names.normalized(string(length: 1...AccessRule.entryBytesAllowed, allowed: Names.groupForms, where: Names.isGroup))
    }

    func identityProvider() -> String {
        Names.normalized(
            string(
                length: 1...IssuerConfiguration.urlBytes, allowed: "a UUID of a Globus identity provider, or an issuer's URL"
            ) {
                Names.isUUID($0) || Names.isIssuer($0)
            })
    }

    func assurance() -> String {
        string(length: 1...AccessRule.entryBytesAllowed, allowed: "a URL such as https://refeds.org/assurance/IAP/medium") {
            $0.hasPrefix("https://") && Names.isVisible($0)
        }
    }

    fileprivate func word(_ what: String) -> String {
        string(length: 1...256, allowed: "\(what), without spaces", where: Names.isVisible)
    }

    fileprivate func plainText(_ what: String) -> String { string(length: 1...256, allowed: what, where: Names.isPlain) }
}
