import Globus

/// How people log in.
struct AuthenticationConfiguration: Equatable, Sendable {
    var globus: GlobusConfiguration?
    var issuers: [IssuerConfiguration] = []
}

extension AuthenticationConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "How people log in."

    mutating func visit(_ table: SettingsTable) {
        table.section("globus", &globus)
        IssuerConfiguration.visit(&issuers, table)
    }
}

/// Globus Auth, as a resource server of it: this node introspects the tokens that users bring.
struct GlobusConfiguration: Equatable, Sendable {
    static let cacheSecondsAllowed = 30.0...600.0
    static let staleSecondsAllowed = 0.0...86_400.0

    /// UUID of the confidential client whose audience tokens must have.
    var clientID: String
    /// Where its secret is; one of the two.
    var secretFile: String?
    var secretEnvironment: String?
    /// What users consent to; nil: the client's `action_all`.
    var scope: String?
    /// Other sites of the federation have the same client.
    var isShared = false
    /// UUID of the public client that `meshnode login` uses.
    var nativeClientID: String?
    /// Authentication policies that are evaluated with each token.
    var policies: [String] = []
    /// Whether groups are looked up.
    var groups = true
    /// How long a token's introspection is good for.
    var cacheSeconds = 300.0
    /// How much longer while Globus cannot be reached.
    var staleSeconds = 3600.0
    /// `services` in the file: where Globus is, and how it is reached.
    var reach = GlobusServicesConfiguration()
    /// Domains whose identity stands for a user who logged in with several.
    var preferredDomains: [String] = []
    /// Where the login page's browser comes back to: this node's `/login/callback` as registered; nil: there is no such page.
    var redirectURL: String?

    /// The hosted services, or those named.
    var services: (auth: String, groups: String) { (reach.services.auth, reach.services.groups) }

    /// The scope that tokens for this node have.
    var wantedScope: String { scope ?? "https://auth.globus.org/scopes/\(clientID)/action_all" }
}

extension GlobusConfiguration: ConfigurationSection {
    static var initial: Self { Self(clientID: "") }

    mutating func visit(_ table: SettingsTable) {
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
        table.seconds("cacheSeconds", &cacheSeconds, in: Self.cacheSecondsAllowed)
        table.seconds("staleSeconds", &staleSeconds, in: Self.staleSecondsAllowed)
        table.section("services", &reach)
        table.list("preferredDomains", &preferredDomains, atMost: 32) { $0.domain() }
        table.text("redirectURL", &redirectURL) { $0.webAddress() }
        guard let fields = table.reading else { return }
        switch (secretFile, secretEnvironment) {
        case (nil, nil):
            fields["secretFile"].fail("is missing; allowed: the client's secret in secretFile or secretEnvironment")
        case (_?, _?): fields["secretEnvironment"].fail("stands beside secretFile; allowed: one of the two")
        default: break
        }
        if let url = redirectURL, WebAddress(url)?.path != "/login/callback" {
            fields["redirectURL"].fail(
                "found \(fields["redirectURL"].found); allowed: this node's address with the path /login/callback, as registered "
                    + "with the client")
        }
    }
}

/// API keys.
struct KeyConfiguration: Equatable, Sendable {
    var maximumDays = 90
    var reauthenticationDays = 30
    var unseenDays = 30
    var recheckSeconds = 600.0
    var perUser = 50
}

extension KeyConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "API keys that users make for themselves."

    mutating func visit(_ table: SettingsTable) {
        table.integer("maximumDays", &maximumDays, in: 0...365)
        table.integer("reauthenticationDays", &reauthenticationDays, in: 1...365)
        table.integer("unseenDays", &unseenDays, in: 1...365)
        table.seconds("recheckSeconds", &recheckSeconds, in: 10...86_400)
        table.integer("perUser", &perUser, in: 1...1000)
    }
}
