import Configuration
import Globus
import Gossip
import Logins

/// The settings of the `Access` capability: how callers prove who they are. The rules on what they may use belong to the node's core.
package struct AccessSettings: CapabilitySettings {
    var tokens: [TokenConfiguration] = []
    package var authentication = AuthenticationConfiguration()
    var keys = KeyConfiguration()
    var endUsers: [EndUserConfiguration] = []

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) {
        TokenConfiguration.visit(&tokens, table)
        table.section("authentication", &authentication)
        table.section("keys", &keys)
        EndUserConfiguration.visit(&endUsers, table)
    }

    package mutating func reload(from next: Self) {
        tokens = next.tokens
        endUsers = next.endUsers
    }

    package var warnings: [String] { authentication.issuers.flatMap(\.warnings) }

    package var policies: [PolicyText] { tokens.map { $0.policy(as: $0.role) } + endUsers.map(\.policy) }
}

extension NodeConfiguration {
    package var tokens: [TokenConfiguration] {
        get { capabilities[AccessSettings.self].tokens }
        set { capabilities[AccessSettings.self].tokens = newValue }
    }

    package var authentication: AuthenticationConfiguration {
        get { capabilities[AccessSettings.self].authentication }
        set { capabilities[AccessSettings.self].authentication = newValue }
    }

    /// The domains of each OpenID issuer whose users log in here.
    package var issuerDomains: [String: [String]] {
        Dictionary(authentication.issuers.map { ($0.rules.issuer, $0.rules.domains) }) { first, _ in first }
    }

    /// Unless `access.providers` lists a domain, the issuer that this node has for it is the one that speaks for it.
    package var vouchingTerms: VouchingTerms {
        var providers = access.providers
        for (issuer, domains) in issuerDomains {
            for domain in domains where domain != Vouching.any && providers[domain] == nil { providers[domain] = [issuer] }
        }
        return VouchingTerms(sites: access.vouching, providers: providers)
    }

    package var keys: KeyConfiguration {
        get { capabilities[AccessSettings.self].keys }
        set { capabilities[AccessSettings.self].keys = newValue }
    }
}

/// How people log in.
package struct AuthenticationConfiguration: Equatable, Sendable {
    package var globus: GlobusConfiguration?
    package var issuers: [IssuerConfiguration] = []
}

extension AuthenticationConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "How people log in."

    package mutating func visit(_ table: SettingsTable) {
        table.section("globus", &globus)
        IssuerConfiguration.visit(&issuers, table)
    }
}

/// Globus Auth settings. This node is a resource server and introspects the tokens that users present.
package struct GlobusConfiguration: Equatable, Sendable {
    static let cacheSecondsRange = 30.0...600.0
    static let staleSecondsRange = 0.0...86_400.0

    /// The UUID of the confidential client that tokens must be issued for.
    package var clientID: String
    /// The source of the client secret: a file or an environment variable.
    package var secretFile: String?
    package var secretEnvironment: String?
    /// The scope that users consent to; nil for the client's `action_all`.
    package var scope: String?
    /// Whether other sites of the federation use the same client.
    package var isShared = false
    /// UUID of the public client that `meshnode login` uses.
    package var nativeClientID: String?
    /// Authentication policies that are evaluated with each token.
    package var policies: [String] = []
    /// Whether groups are looked up.
    package var groups = true
    /// How long a token's introspection result is cached.
    package var cacheSeconds = 300.0
    /// How much longer a cached result is used while Globus is unreachable.
    package var staleSeconds = 3600.0
    /// `services` in the file: the URLs of the Globus services, and how to connect to them.
    package var reach = GlobusServicesConfiguration.initial
    /// For a user with several linked identities, the domains whose identity is preferred.
    package var preferredDomains: [String] = []
    /// The login page's redirect URL: this node's `/login/callback` as registered. Nil disables the page.
    package var redirectURL: String?

    /// The URLs of the Globus services: the hosted ones unless overridden.
    package var services: (auth: String, groups: String) { (reach.services.auth, reach.services.groups) }

    /// The scope required of tokens for this node.
    package var requiredScope: String { scope ?? "https://auth.globus.org/scopes/\(clientID)/action_all" }
}

extension GlobusConfiguration: ConfigurationSection {
    package static var initial: Self { Self(clientID: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.text("clientId", &clientID) { $0.uuid() }
        table.file("secretFile", &secretFile)
        table.text("secretEnvironment", &secretEnvironment) { $0.environmentVariable() }
        table.text("scope", &scope) {
            $0.string(length: 1...512, allowed: "a scope in visible ASCII") {
                Names.isVisible($0) && !$0.utf8.contains(where: "\"\\".utf8.contains)
            }
        }
        table.flag("shared", &isShared)
        table.text("nativeClientId", &nativeClientID) { $0.uuid() }
        table.list("policies", &policies, atMost: 32) { $0.uuid() }
        table.written(if: !groups).boolean("groups", &groups)
        table.seconds("cacheSeconds", &cacheSeconds, in: Self.cacheSecondsRange)
        table.seconds("staleSeconds", &staleSeconds, in: Self.staleSecondsRange)
        table.section("services", &reach)
        table.list("preferredDomains", &preferredDomains, atMost: 32) { $0.domain() }
        table.text("redirectURL", &redirectURL) { $0.webAddress() }
        guard let fields = table.reading else { return }
        switch (secretFile, secretEnvironment) {
        case (nil, nil):
            fields["secretFile"].fail("is missing; allowed: the client's secret in secretFile or secretEnvironment")
        case (_?, _?): fields["secretEnvironment"].fail("conflicts with secretFile; allowed: one of the two")
        default: break
        }
        fields["redirectURL"].checkRedirect(redirectURL)
    }
}

/// API keys.
package struct KeyConfiguration: Equatable, Sendable {
    package var maximumDays = 90
    package var reauthenticationDays = 30
    package var unseenDays = 30
    package var recheckSeconds = 600.0
    package var perUser = 50
}

extension KeyConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "API keys that users make for themselves."

    package mutating func visit(_ table: SettingsTable) {
        table.integer("maximumDays", &maximumDays, in: 0...365)
        table.integer("reauthenticationDays", &reauthenticationDays, in: 1...365)
        table.integer("unseenDays", &unseenDays, in: 1...365)
        table.seconds("recheckSeconds", &recheckSeconds, in: 10...86_400)
        table.integer("perUser", &perUser, in: 1...1000)
    }
}

/// A token holder's privileges. Each role includes those before it.
package enum TokenRole: String, CaseIterable, Sendable, SettingText {
    case user, viewer, `operator`
}

/// A static token, stored only as its digest.
package struct TokenConfiguration: Equatable, Sendable {
    /// The holder's name, for logs and accounting.
    package var name: String
    package var role: TokenRole
    /// SHA-256 of the token, 64 hexadecimal digits in lower case.
    package var sha256: String

    package init(name: String, role: TokenRole, sha256: String) {
        self.name = name
        self.role = role
        self.sha256 = sha256
    }

    package func policy(as role: TokenRole) -> PolicyText {
        PolicyText("token \(name)") { $0.field(sha256, .text(role.rawValue)) }
    }
}

extension TokenConfiguration {
    package static func visit(_ tokens: inout [TokenConfiguration], _ table: SettingsTable) {
        let (names, digests) = (UniqueNames(), UniqueNames())
        let table = table.comment("Static tokens. This file has only their SHA-256.").written(if: true)
        table.objects("tokens", &tokens, initial: Self(name: "", role: .user, sha256: ""), atMost: 256) { token, table in
            table.text("name", &token.name) {
                $0.string(length: 1...128, allowed: "a name in visible ASCII", where: Names.isVisible)
            }
            table.text("role", &token.role) { $0.enumeration(TokenRole.self) ?? .user }
            table.text("sha256", &token.sha256) { $0.sha256() }
            guard let fields = table.reading else { return }
            names.claim(token.name, by: fields["name"])
            digests.claim(token.sha256, by: fields["sha256"])
        }
    }
}

extension ConfigurationCursor {
    /// Fails unless a redirect URL leads to the login's callback. A proxy may put a prefix before its path.
    func checkRedirect(_ url: String?) {
        guard let url, WebAddress(url)?.path.hasSuffix("/login/callback") != true else { return }
        fail("found \(found); allowed: this node's address with the path /login/callback, as registered with the client")
    }
}
