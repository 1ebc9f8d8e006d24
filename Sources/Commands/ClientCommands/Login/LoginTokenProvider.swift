import Base
import ClientSetup
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// Provides stored tokens, renewing them when they are about to expire.
package struct LoginTokenProvider {
    let store: TokenStore
    /// Seconds since 1970.
    var now: () -> Int64 = { Int64(time(nil)) }
    /// Requests new tokens, given a refresh token and the current time.
    package var refresh: (FederationLogin, String, Int64) throws(AuthorizationServer.Failure) -> [String: StoredToken] = {
        (login, token, now) throws(AuthorizationServer.Failure) in
        try login.refresh(token, now: now)
    }
    var discover: (String) throws(CommandFailure) -> NodeDiscovery = NodeDiscovery.fetch
    /// Called with a renewed token before it is stored, since storing may fail.
    package var onRenewal: (StoredToken) -> Void = { _ in }

    /// A valid token, with the login that it belongs to.
    package struct Issued: Equatable {
        var choice: LoginChoice
        package var token: StoredToken
        /// A warning for the user, such as that the token could not be renewed.
        var warning: String?
    }

    /// Returns the token for a node or a federation, or else for the only login.
    ///
    /// - Parameter forceRenewal: whether to renew the token even if it is far from expiry.
    package func token(node: String?, federation: String?, forceRenewal: Bool = false) throws(CommandFailure) -> Issued {
        let choice = try choose(node: node, federation: federation)
        guard let (resource, token) = choice.token else { throw Self.missingConsent(choice) }
        if !forceRenewal && !token.needsRenewal(now: now()) { return Issued(choice: choice, token: token) }
        // Check again under the lock: another command may have renewed it in the meantime.
        return try store.update { (logins) throws(CommandFailure) -> Issued in
            let login = logins.federations[choice.federation]
            guard let current = login?.tokens[resource], let login else {
                throw Self.loginEnded(choice, "it was deleted meanwhile")
            }
            var choice = choice
            choice.login = login
            if current != token && !current.needsRenewal(now: now()) { return Issued(choice: choice, token: current) }
            let (renewed, warning) = try renew(current, resource, choice)
            onRenewal(renewed)
            choice.login.tokens[resource] = renewed
            logins.federations[choice.federation] = choice.login
            return Issued(choice: choice, token: renewed, warning: warning)
        }
    }

    private func renew(
        _ token: StoredToken, _ resource: String, _ choice: LoginChoice
    ) throws(CommandFailure) -> (StoredToken, warning: String?) {
        guard let refreshToken = token.refreshToken else {
            guard token.isValid(now: now()) else { throw Self.loginEnded(choice, "its token has expired") }
            return (token, "this token cannot be renewed; log in again before it expires")
        }
        do throws(AuthorizationServer.Failure) {
            let tokens = try refresh(choice.login, refreshToken, now())
            guard var fresh = tokens[resource] ?? (tokens.count == 1 ? tokens.values.first : nil) else {
                throw .unavailable("the authorization server sent another service's token")
            }
            // If the response omits them, the refresh token (RFC 6749 §6) and the scope (§5.1) stay the same.
            if fresh.refreshToken == nil { fresh.refreshToken = refreshToken }
            if fresh.scope.isEmpty { fresh.scope = token.scope }
            guard fresh.covers(choice.site.scope) else { throw .refused("the scope was revoked") }
            return (fresh, nil)
        } catch {
            switch error {
            case .refused(let reason): throw Self.loginEnded(choice, reason)
            case .unavailable(let reason):
                guard token.isValid(now: now()) else { throw CommandFailure(exitCode: 1, message: reason) }
                return (token, "not renewed: \(reason)")
            }
        }
    }

    // MARK: Choosing a login

    /// Chooses the login. A node that no login knows may be new, so known nodes are then asked about it.
    private func choose(node: String?, federation: String?) throws(CommandFailure) -> LoginChoice {
        if let choice = try store.read().choose(node: node, federation: federation) { return choice }
        if let choice = try discoverLogin(node: node, federation: federation) { return choice }
        throw CommandFailure(
            exitCode: 1, message: "no login is known to be for \(node ?? "it"); run: meshnode login --node \(node ?? "URL")")
    }

    /// Maximum number of known nodes to query per federation.
    private static let maximumNodesQueried = 3

    private func discoverLogin(node: String?, federation: String?) throws(CommandFailure) -> LoginChoice? {
        for (name, login) in try store.read().federations.sorted(by: { $0.key < $1.key }) where federation ?? name == name {
            let known = [login.node] + login.sites.flatMap(\.apis).filter { $0 != login.node }
            for address in known.prefix(Self.maximumNodesQueried) {
                guard let discovery = try? discover(address), discovery.federation == name,
                    let (server, client, sites) = try? discovery.login(
                        at: address, discovery.issuer(login.issuer, at: address)),
                    server == login.authorizationServer,
                    client == login.clientID
                else { continue }
                let choice = try store.update { (logins) throws(CommandFailure) -> LoginChoice? in
                    logins.federations[name]?.updateSites(sites)
                    return try logins.choose(node: node, federation: name)
                }
                if let choice { return choice }
                break
            }
        }
        return nil
    }

    // MARK: Errors

    private static func missingConsent(_ choice: LoginChoice) -> CommandFailure {
        CommandFailure(
            exitCode: 1,
            message: "the login at \(Quoting.cut(choice.federation)) is not for site \(Quoting.cut(choice.site.site)); "
                + "run: meshnode login --force --node \(choice.login.node)")
    }

    private static func loginEnded(_ choice: LoginChoice, _ reason: String) -> CommandFailure {
        CommandFailure(
            exitCode: 1,
            message: "the login at \(Quoting.cut(choice.federation)) has ended (\(reason)); "
                + "run: meshnode login --node \(choice.login.node)")
    }
}

extension LoginChoice {
    /// The token of the wanted scope, and its resource server.
    var token: (resource: String, StoredToken)? {
        guard let resource = login.resourceServer(for: site.scope), let token = login.tokens[resource] else { return nil }
        return (resource, token)
    }
}

extension FederationLogin {
    /// Updates the sites from discovery. The address used to log in is preserved, because it may be private to this user, such as a tunnel's.
    mutating func updateSites(_ sites: [SiteScope]) {
        self.sites = sites
        guard site(of: node) == nil, let index = sites.firstIndex(where: { $0.site == site }) else { return }
        self.sites[index].apis.append(node)
    }
}

extension NodeDiscovery {
    /// Fetches a node's discovery document.
    package static func fetch(_ node: String) throws(CommandFailure) -> NodeDiscovery {
        let response = try NodeClient(node: node, token: nil).fetch(path)
        guard response.status == 200 else {
            throw CommandFailure(
                exitCode: 1, message: "\(node) answers \(response.status) to GET \(path): is it a MeshNode of this version?")
        }
        return try read(response.body, from: node)
    }
}

/// The credential that identifies the caller to a node.
package struct CallerCredential: Sendable {
    enum Source: Equatable, Sendable {
        /// From a token file or the environment.
        case explicit
        /// From `meshnode login` at this federation.
        case login(String)
    }

    package let token: String
    let source: Source
    /// The node of this machine that alone may get the token.
    package var recipient: LocalNode?

    /// Whether the token is only visible ASCII, so that it cannot end a header line.
    var isUsable: Bool { Names.isVisible(token) }

    /// Returns the node to query and its token, taken from `--token-file`, MESHNODE_TOKEN, the stored login, or a node of this machine.
    package static func find(_ invocation: Invocation) throws(CommandFailure) -> (node: String, CallerCredential) {
        let node = invocation.text(.node)
        if let token = try explicitToken(invocation) {
            if node == nil, let shared = LocalNode.shared { return shared.credential(token) }
            return (node ?? OptionSpecification.defaultNode, CallerCredential(token: token, source: .explicit))
        }
        let store = try TokenStore.forCurrentUser()
        let hasLogin = !(try store.read()).federations.isEmpty
        // One who is logged in elsewhere still operates their shared node, but uses models as the person who has logged in.
        if let shared = LocalNode.shared, node.map(shared.address.matches) ?? !(hasLogin && invocation.command.isForUsers),
            let credential = shared.operatorCredential
        {
            return credential
        }
        guard hasLogin else {
            if node == nil, let folder = JoinFolder.shared {
                _ = try orFail(exitCode: 2) { try NodeConfiguration.loadCore(path: folder.configurationFile) }
            }
            if let local = localOperatorCredential(for: node) { return local }
            if let node, let key = Environment.value(ClientKey.variable) {
                return (node, CallerCredential(token: SecretText.token(in: key), source: .explicit))
            }
            throw CommandFailure(
                exitCode: 2,
                message:
                    "no token: run meshnode login, or put an API key into MESHNODE_KEY and give --node, or use --token-file")
        }
        let issued = try LoginTokenProvider(store: store).token(node: node, federation: nil)
        if let warning = issued.warning { Output.note(warning) }
        let credential = CallerCredential(token: issued.token.accessToken, source: .login(issued.choice.federation))
        return (node ?? issued.choice.login.node, credential)
    }

    /// The token of `--token-file` or MESHNODE_TOKEN.
    package static func explicitToken(_ invocation: Invocation) throws(CommandFailure) -> String? {
        guard let file = invocation.text(.tokenFile) else {
            return Environment.value("MESHNODE_TOKEN").map(SecretText.token)
        }
        return try orFail { SecretText.token(in: try SecretFile.readText(file)) }
    }

    /// Finds the operator token of a node set up on this machine, preferring a registration authority. The token is sent only to that node's own
    /// address.
    private static func localOperatorCredential(for node: String?) -> (node: String, CallerCredential)? {
        guard let local = node.map(LocalNode.at) ?? LocalNode.all.first, let credential = local.operatorCredential else {
            return nil
        }
        Output.note("using \(local.folder.operatorTokenFile) for \(credential.node)")
        return credential
    }
}

extension LoginTokenProvider {
    package init(_ store: TokenStore) { self.init(store: store) }
}
