import API
import APITypes
import AccessSettings
import Base
import Configuration
import Dialects
import Gossip
import NodeCore
import OperatingSystem
import Selection
import Storage
import Transport
import Trust

/// Access control for the node: API keys, logins, access rules, the operator's blocks, and the audit log's routes.
package struct AccessCapability: Capability {
    private static let saveInterval = Duration.seconds(2)
    /// The audit log's actor for a change that was saved after its command had failed.
    private static let retryActor = "this node"

    package let node: NodeContext
    package let access: NodeAccess
    let logins: LoginStates

    package init(_ node: NodeContext, _ access: NodeAccess) throws(CommandFailure) {
        (self.node, self.access) = (node, access)
        logins = LoginStates(key: node.environment.siteSecret?.key(for: .logins) ?? Random.bytes(32))
        api.policy.replace(with: EntryPolicy(configuration))
        api.endUserKeys.replace(with: try configuration.endUserSecrets())
    }

    package func register(in registry: inout Registry) {
        registerKeys(in: &registry)
        registerUsers(in: &registry)
        registerLogin(in: &registry)
        registerDiscovery(in: &registry)
        registerPolicy(in: &registry)
        registerIssuers(in: &registry)
        registerBlocks(in: &registry)
        registerAudit(in: &registry)
        registerPurge(in: &registry)
        registerReplicatedState(in: &registry)
        registry.personalData += [access.users, access.keys, NameHistory(store: access.names, blocks: access.blocks)]
        registry.databaseWriters.append(audit)
        registry.metrics.append {
            $0.gauge("meshnode_api_keys", "API keys stored at this node.", access.keys.list(of: nil).count)
        }
    }

    package func start() {
        Task {
            while true {
                try? await Task.sleep(for: Self.saveInterval)
                await saveWithdrawnAccess()
            }
        }
    }

    /// On a full disk, a revocation, removal or block holds only in this node's memory. Once it is saved, it outlasts a restart and
    /// reaches the other replicas.
    private func saveWithdrawnAccess() async {
        await access.blocks.saveBlocks()
        for user in await access.users.saveRemovals() { await endWork(of: user, by: Self.retryActor) }
        for key in await access.keys.saveRevocations() { endWork(of: key, by: Self.retryActor) }
    }

    package var warnings: [String] {
        let ambiguous = access.tokenNames.filter { access.users.user(named: $0) != nil }
        let keys = access.keys.list(of: nil)
        let unknown = api.endUserKeys.names.filter { name in holder(named: name) != name && !keys.contains { $0.id == name }
        }
        return ambiguous.map {
            "the static token \($0) has the name of a user, and rules cannot tell them apart: rename the token, or remove the user"
        }
            + unknown.map {
                "endUsers: \($0) is not the id of a key, nor the name of a static token or a user, so it has no effect yet"
            }
    }

    package func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void {
        let secrets = try next.endUserSecrets()
        return {
            api.endUserKeys.replace(with: secrets)
            access.adopt(next)
            api.policy.replace(with: EntryPolicy(next))
            PolicyDigests.note(next, audit, log)
        }
    }
}

/// A node's access control, built from its configuration: tokens, keys, logins and rules.
package struct NodeAccess: Sendable {
    let authenticator: AuthenticationChain
    package let keys: KeyStore
    let users: UserStore
    /// The rules of the active configuration that may name users.
    let rules = Snapshot<[AccessRule]>([])
    package let login: LoginInfo?
    package let blocks: BlockStore
    let names: NameStore
    private let loginCheck: LoginCheck
    private let globus: GlobusAccess?
    private let providers: IdentityProviders
    /// SHA-256 of each static token, by its name.
    private let tokens: Snapshot<[String: SHA256Digest]>

    /// - Throws: exit 1 and one line naming what cannot be used.
    package init(_ environment: NodeEnvironment) throws(CommandFailure) {
        let (configuration, thread, log) = (environment.configuration, environment.disk, environment.log)
        let replacedTokens = PolicyDigests.note(configuration, environment.audit, log)
        names = try orFail {
            try NameStore(
                path: configuration.stateDirectory + "/names.db", thread: thread, nowSeconds: wallSeconds(),
                records: environment.records, log: log)
        }
        let loginCheck = LoginCheck(site: configuration.site, terms: configuration.vouchingTerms, names: names.names)
        self.loginCheck = loginCheck
        blocks = try Self.blockStore(environment, names.names)
        let tokens = Snapshot(Self.digests(of: configuration.tokens))
        self.tokens = tokens
        let roles = RoleRules(configuration.access.roles)
        let users = try orFail {
            try UserStore(
                path: configuration.stateDirectory + "/users.db", site: configuration.site, thread: thread,
                nowSeconds: wallSeconds(), records: environment.records, log: log)
        }
        self.users = users
        keys = try orFail {
            try KeyStore(
                path: configuration.stateDirectory + "/keys.db", site: configuration.site,
                formerSites: configuration.formerNames.map(\.site),
                settings: KeySettings(configuration.keys), roles: roles, thread: thread, nowSeconds: wallSeconds(),
                users: users, records: environment.records, staticToken: { tokens.current[$0] },
                replacedTokens: replacedTokens,
                log: { log.log($0, $1) })
        }
        let globus = try Self.globus(configuration, log: log)
        self.globus = globus
        let providers = try IdentityProviders(configuration, globus: globus)
        self.providers = providers
        authenticator = AuthenticationChain(
            tokens: StaticTokens(configured: configuration.tokens), keys: keys,
            users: providers.isEmpty
                ? nil : LoggedInUsers(roles: roles) { loginCheck.checked(await providers.identify($0, from: $1)) })
        login = configuration.authentication.globus.map {
            LoginInfo(
                authorizationServer: $0.services.auth, scope: $0.requiredScope, isShared: $0.isShared,
                nativeClientID: $0.nativeClientID, policies: $0.policies)
        }
        adopt(configuration)
    }

    private static func globus(_ configuration: NodeConfiguration, log: Logger) throws(CommandFailure) -> GlobusAccess? {
        guard let globus = configuration.authentication.globus else { return nil }
        return try GlobusAccess(globus, proxy: try configuration.proxy?.httpProxy(), log: log)
    }

    /// Switches to the tokens and named users of a new configuration.
    func adopt(_ configuration: NodeConfiguration) {
        tokens.replace(with: Self.digests(of: configuration.tokens))
        authenticator.replaceTokens(with: StaticTokens(configured: configuration.tokens))
        let access = configuration.access
        let general = [access.federation, access.site, access.roles.operator, access.roles.viewer, access.roles.user]
        let all = (general + configuration.policies.map(\.rule)).compactMap(\.self)
        globus?.namedUsers.replace(with: Set(all.flatMap(\.users)))
        rules.replace(with: all + configuration.projects.map(\.members))
    }

    /// The names of the static tokens, sorted.
    var tokenNames: [String] { tokens.current.keys.sorted() }

    package func identification(_ configuration: NodeConfiguration, apiURL: String) -> NodeAPI.Identification {
        let proxies = configuration.trustedProxies
        let issuers = providers.offered(apiURL: apiURL, loginCheck)
        var identification = NodeAPI.Identification(
            authenticator: authenticator, keys: keys, login: login, issuers: issuers,
            isProxy: { address in proxies.contains { $0.contains(address.host) } })
        if let flow = globus?.webLogin {
            identification.webLogins = [
                OfferedLogin(name: IssuerName.globus, title: "Globus", flow: loginCheck.checked(flow))
            ]
        }
        identification.webLogins += issuers.compactMap { issuer in
            issuer.webLogin.map { OfferedLogin(name: issuer.name, title: issuer.title, flow: $0) }
        }
        return identification
    }

    /// Opens the node's block store.
    ///
    /// - Throws: a failure with exit code 1 that names the unusable file.
    private static func blockStore(_ environment: NodeEnvironment, _ names: UserNames) throws(CommandFailure) -> BlockStore {
        let (log, audit) = (environment.log, environment.audit)
        return try orFail {
            try BlockStore(
                path: environment.configuration.stateDirectory + "/blocks.db", thread: environment.disk, names: names,
                nowSeconds: wallSeconds(), records: environment.records
            ) { level, message in
                log.log(level, message)
                if level == .error { audit.record(.block, actor: "this node", subject: "blocks.db", detail: message) }
            }
        }
    }

    private static func digests(of tokens: [TokenConfiguration]) -> [String: SHA256Digest] {
        Dictionary(
            tokens.compactMap { token in SHA256Digest(hex: token.sha256).map { (token.name, $0) } },
            uniquingKeysWith: { first, _ in first })
    }
}

extension EntryPolicy {
    init(_ configuration: NodeConfiguration) {
        self.init(
            rules: configuration.entryRules, projects: ProjectList(configuration.projects),
            clusters: configuration.clusters.sites, crossOrigin: configuration.cors)
        modelGroups = configuration.modelGroups.members
        groupDefaults = configuration.modelGroups.defaults.compactMapValues(RequestDefaults.init)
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

extension StaticTokens {
    /// Creates the tokens from a configuration, which has already validated them.
    init(configured tokens: [TokenConfiguration]) {
        var callers: [SHA256Digest: Caller] = [:]
        for token in tokens {
            guard let digest = SHA256Digest(hex: token.sha256), let role = Role(name: token.role.rawValue) else { continue }
            callers[digest] = Caller(
                user: RequestUser(UserIdentity(staticToken: token.name)), role: role, token: digest)
        }
        self.init(callers)
    }
}
