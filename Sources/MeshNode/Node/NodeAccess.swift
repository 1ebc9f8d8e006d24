import API
import CLinux
import Gossip
import Routing
import Storage
import Transport
import Trust

/// Who may use a node, put together from its configuration: tokens, keys, logins, rules.
struct NodeAccess: Sendable {
    let authenticator: AuthenticationChain
    let keys: KeyStore
    let login: LoginFacts?
    private let globus: GlobusAccess?
    private let providers: IdentityProviders
    /// SHA-256 of each static token, by its name.
    private let tokens: Snapshot<[String: SHA256Digest]>

    /// - Parameters:
    ///   - replacedTokens: names of static tokens that are others than at the last start.
    ///   - thread: of the databases.
    /// - Throws: exit 1 and one line naming what cannot be used.
    init(
        _ configuration: NodeConfiguration, replacedTokens: Set<String>, on thread: StorageThread, log: Logger
    ) throws(CommandFailure) {
        let tokens = Snapshot(Self.digests(of: configuration.tokens))
        self.tokens = tokens
        let roles = RoleRules(configuration.access.roles)
        do throws(StorageError) {
            keys = try KeyStore(
                path: configuration.stateDirectory + "/keys.db", site: configuration.site,
                settings: KeySettings(configuration.keys), roles: roles, thread: thread,
                nowSeconds: mesh_realtime_ns() / 1_000_000_000,
                staticToken: { tokens.current[$0] }, replacedTokens: replacedTokens, log: { log.log($0, $1) })
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        let globus = try Self.globus(configuration)
        self.globus = globus
        let providers = try IdentityProviders(configuration, globus: globus)
        self.providers = providers
        authenticator = AuthenticationChain(
            tokens: StaticTokens(configured: configuration.tokens), keys: keys,
            users: providers.isEmpty ? nil : LoggedInUsers(roles: roles) { await providers.identify($0, from: $1) })
        login = configuration.authentication.globus.map {
            LoginFacts(
                authorizationServer: $0.services.auth, scope: $0.wantedScope, isShared: $0.isShared,
                nativeClientID: $0.nativeClientID, policies: $0.policies)
        }
        adopt(configuration)
    }

    private static func globus(_ configuration: NodeConfiguration) throws(CommandFailure) -> GlobusAccess? {
        guard let globus = configuration.authentication.globus else { return nil }
        return try GlobusAccess(globus, proxy: try configuration.proxy?.httpProxy())
    }

    /// Knows the tokens and named users of another configuration from now on.
    func adopt(_ configuration: NodeConfiguration) {
        tokens.replace(with: Self.digests(of: configuration.tokens))
        authenticator.replaceTokens(with: StaticTokens(configured: configuration.tokens))
        let access = configuration.access
        let rules = [access.federation, access.site, access.roles.operator, access.roles.viewer, access.roles.user]
        globus?.namedUsers.replace(with: Set((rules + configuration.models.map(\.access)).flatMap { $0?.users ?? [] }))
    }

    private static func digests(of tokens: [TokenConfiguration]) -> [String: SHA256Digest] {
        Dictionary(
            tokens.compactMap { token in SHA256Digest(hex: token.sha256).map { (token.name, $0) } },
            uniquingKeysWith: { first, _ in first })
    }

    /// Puts all of it where the API port looks.
    func apply(to facts: inout NodeFacts, _ configuration: NodeConfiguration) {
        facts.policy.replace(with: EntryPolicy(configuration))
        facts.data = configuration.data
        facts.login = login
        facts.issuers = providers.offered(apiURL: facts.apiURL)
        facts.keys = keys
        facts.webLogin = globus?.webLogin
        let proxies = configuration.trustedProxies
        facts.isProxy = { address in proxies.contains { $0.contains(address.host) } }
    }
}

extension EntryPolicy {
    init(_ configuration: NodeConfiguration) {
        self.init(
            rules: configuration.entryRules, projects: ProjectList(configuration.projects),
            clusters: configuration.clusters.sites, crossOrigin: configuration.cors)
    }
}

extension KeySettings {
    init(_ configuration: KeyConfiguration) {
        self.init()
        maximumDays = configuration.maximumDays
        reauthenticationDays = configuration.reauthenticationDays
        unseenDays = configuration.unseenDays
        recheckSeconds = UInt64(configuration.recheckSeconds)
        perUser = configuration.perUser
    }
}

extension RoleRules {
    init(_ configuration: AccessConfiguration.RoleRules) {
        self.init(operate: configuration.operator, viewer: configuration.viewer, user: configuration.user)
    }
}
