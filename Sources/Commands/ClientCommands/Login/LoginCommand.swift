import APITypes
import Base
import CommandLine
import Configuration
import Glibc
import Globus
import Logins
import OperatingSystem
import Transport
import Trust

/// `meshnode login`: obtains consent for all sites of a federation in the user's browser, and stores the tokens for later commands.
package enum LoginCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let store = try TokenStore.forCurrentUser()
        let node = try node(invocation, store)
        let discovery = try NodeDiscovery.fetch(node)
        let previous = try store.read().federations[discovery.federation]?.issuer
        let issuer = try discovery.issuer(invocation.text(.loginIssuer) ?? previous, at: node)
        if invocation.flag(.device), issuer == nil || invocation.flag(.local) {
            throw CommandFailure(exitCode: 2, message: "login: --device needs an OpenID provider (--issuer), and no --local")
        }
        let (server, client, sites) = try discovery.login(at: node, issuer)
        var login = FederationLogin(
            node: node, site: discovery.site, authorizationServer: server, clientID: client, sites: [], tokens: [:],
            issuer: issuer?.name)
        login.updateSites(sites)
        let provider = LoginTokenProvider(store: store)
        if !invocation.flag(.force), let siteCount = try reuseStoredLogin(login, discovery.federation, store) {
            let issued = try? provider.token(node: node, federation: discovery.federation)
            if let issued, refusal(of: issued.token, at: node) == nil {
                return Output.write(
                    "already logged in at \(Quoting.cut(discovery.federation)), \(siteCount) sites; the token is "
                        + "\(Lifetime.validity(of: issued.token, now: provider.now()))\n--force logs in again\n")
            }
        }
        if let issuer {
            login.tokens = try IssuerClient.logIn(login, at: issuer, invocation, now: provider.now)
        } else {
            let others = discovery.authentication.issuers?.map { Quoting.cut($0.name) } ?? []
            if !others.isEmpty { Output.note("without a Globus account use --issuer \(others.joined(separator: " or "))") }
            login.tokens = try tokens(
                login, policies: discovery.authentication.policies ?? [], invocation, now: provider.now)
        }
        let newLogin = login
        try store.update { (logins) throws(CommandFailure) in logins.federations[discovery.federation] = newLogin }
        if let issued = try? provider.token(node: node, federation: discovery.federation),
            let refusal = refusal(of: issued.token, at: node)
        {
            throw CommandFailure(
                exitCode: 1,
                message: "\(server) gave a token, which is stored in \(store.path), but it does not work: \(refusal)")
        }
        report(discovery.federation, login, store, now: provider.now())
    }

    /// Tries a token at a node. Nil if it works.
    private static func refusal(of token: StoredToken, at node: String) -> String? {
        do throws(CommandFailure) {
            let client = try NodeClient(node: node, token: token.accessToken, timeoutSeconds: 30)
            let response = try client.fetch("/v1/whoami")
            return response.status == 200 ? nil : client.explain(response)
        } catch { return error.message }
    }

    /// Returns `--node`, else the node of the only stored login, else the default node.
    private static func node(_ invocation: Invocation, _ store: TokenStore) throws(CommandFailure) -> String {
        if let node = invocation.text(.node) { return node }
        let known = try store.read().federations.values.map(\.node)
        return known.count == 1 ? known[0] : OptionSpecification.defaultNode
    }

    /// Reuses a stored login that has tokens for every site, updating it with the latest discovery data.
    ///
    /// - Returns: the number of its sites, or nil if a new login is needed.
    private static func reuseStoredLogin(
        _ login: FederationLogin, _ federation: String, _ store: TokenStore
    ) throws(CommandFailure) -> Int? {
        try store.update { (logins) throws(CommandFailure) -> Int? in
            guard let old = logins.federations[federation], old.authorizationServer == login.authorizationServer,
                old.clientID == login.clientID, old.issuer == login.issuer
            else { return nil }
            var stored = login
            stored.tokens = old.tokens
            guard stored.sitesWithoutToken.isEmpty else { return nil }
            logins.federations[federation] = stored
            return stored.sites.count
        }
    }

    // MARK: Browser flow

    private static func tokens(
        _ login: FederationLogin, policies: [String], _ invocation: Invocation, now: () -> Int64
    ) throws(CommandFailure) -> [String: StoredToken] {
        let server = AuthorizationServer(origin: login.authorizationServer, clientID: login.clientID)
        let (verifier, state) = (LoginChallenge.verifier(), Random.token())
        let scopes = login.sites.map(\.scope).uniqued
        func url(_ redirect: String) -> String {
            server.authorizationURL(
                scopes: scopes, redirect: redirect, state: state, verifier: verifier, forcesLogin: invocation.flag(.force),
                policies: policies)
        }
        let (code, redirect): (String, String)
        if invocation.flag(.local) {
            let receiver = try LoopbackReceiver()
            // Globus allows any port only with this name.
            redirect = receiver.redirect.replacing(NativeRedirect.address.rawValue, with: NativeRedirect.localhost.rawValue)
            show(url(redirect), invocation)
            Output.write("waiting for the browser on this machine; Ctrl-C cancels\n")
            code = try receiver.code(state: state)
        } else {
            redirect = server.codePageURL
            show(url(redirect), invocation)
            Output.write("Then paste the code that the page shows: ")
            code = try pastedCode(state: state)
        }
        do throws(AuthorizationServer.Failure) {
            return try server.exchange(code: code, redirect: redirect, verifier: verifier, now: now())
        } catch { throw CommandFailure(exitCode: 1, message: "cannot obtain tokens: \(error.text)") }
    }

    static func show(_ url: String, _ invocation: Invocation) {
        Output.write("Open this page, in any browser, and log in:\n\n\(url)\n\n")
        if !invocation.flag(.noBrowser) && Browser.isAvailable && Browser.open(url) {
            Output.write("(Opened in your browser.)\n\n")
        }
    }

    static func pastedCode(state: String) throws(CommandFailure) -> String {
        var line: [UInt8] = []
        var byte: UInt8 = 0
        // Read byte by byte, so that input after the line is not consumed.
        while line.count <= Redirect.maxPastedBytes {
            let count = Glibc.read(0, &byte, 1)
            if count < 0 && errno == EINTR { continue }
            if count <= 0 || byte == UInt8(ascii: "\n") { break }
            line.append(byte)
        }
        if isatty(0) == 0 { Output.write("\n") }
        let text = String(decoding: line, as: UTF8.self).split(whereSeparator: \.isWhitespace).joined(separator: " ")
        switch Redirect.read(pasted: text, state: state) {
        case .code(let code): return code
        case .refused(let reason): throw CommandFailure(exitCode: 1, message: "the login was refused: \(reason)")
        case .invalid:
            let problem = text.isEmpty ? "no code was given" : "this code does not belong to this login"
            throw CommandFailure(exitCode: 1, message: "\(problem); run meshnode login again")
        }
    }

    private static func report(_ federation: String, _ login: FederationLogin, _ store: TokenStore, now: Int64) {
        let missing = login.sitesWithoutToken
        let sites = login.sites.map(\.site).filter { !missing.contains($0) }
        var text =
            "logged in at \(Quoting.cut(federation)), for: \(sites.isEmpty ? "no site" : sites.joined(separator: ", "))\n"
        if let token = login.tokens.values.min(by: { $0.expires < $1.expires }) {
            text += "the token is \(Lifetime.validity(of: token, now: now))"
            text += token.refreshToken == nil ? "\n" : ", and is renewed by meshnode token\n"
        }
        Output.write(text + "stored in \(store.path)\n")
        if !missing.isEmpty {
            Output.note("no consent for: \(missing.joined(separator: ", ")); their nodes will refuse you")
        }
    }
}

/// `meshnode token`: one access token on standard output, for `MESHNODE_KEY=$(meshnode token)`.
package enum TokenCommand {
    private struct TokenOutput: Encodable {
        var token: String
        var federation: String
        var site: String
        var scope: String
        var expires: String
        var expiresInSeconds: Int64
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let provider = LoginTokenProvider(store: try TokenStore.forCurrentUser())
        let issued = try provider.token(
            node: invocation.text(.node), federation: invocation.text(.federation), forceRenewal: invocation.flag(.force))
        let now = provider.now()
        if let warning = issued.warning { Output.note(warning) }
        guard invocation.flag(.json) else {
            Output.note(Lifetime.validity(of: issued.token, now: now))
            return Output.write(issued.token.accessToken + "\n")
        }
        Output.write(
            try encode(
                TokenOutput(
                    token: issued.token.accessToken, federation: issued.choice.federation, site: issued.choice.site.site,
                    scope: issued.choice.site.scope, expires: Timestamp.text(seconds: issued.token.expires),
                    expiresInSeconds: issued.token.expires - now)))
    }
}

/// `meshnode logout`: deletes the stored tokens and revokes them at the authorization server.
package enum LogoutCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let federation = invocation.text(.federation)
        let removed = try TokenStore.forCurrentUser().update {
            (logins) throws(CommandFailure) -> [String: FederationLogin] in
            let removed = logins.federations.filter { federation ?? $0.key == $0.key }
            for name in removed.keys { logins.federations[name] = nil }
            return removed
        }
        guard !removed.isEmpty else {
            throw CommandFailure(exitCode: 1, message: "not logged in\(federation.map { " at \($0)" } ?? "")")
        }
        for (name, login) in removed.sorted(by: { $0.key < $1.key }) {
            // Revoke refresh tokens first, because they can be used to obtain new tokens.
            let secrets = login.tokens.values.compactMap(\.refreshToken) + login.tokens.values.map(\.accessToken)
            do throws(AuthorizationServer.Failure) {
                for secret in secrets { try login.revoke(secret) }
                Output.write("logged out of \(Quoting.cut(name))\n")
            } catch {
                Output.write("logged out of \(Quoting.cut(name))\n")
                Output.note("the tokens are deleted here but not revoked, and stay valid until they expire: \(error.text)")
            }
        }
    }
}
