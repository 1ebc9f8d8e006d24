import APITypes
import CommandLine
import Configuration
import Logins
import OperatingSystem
import Trust

/// The OpenID provider client of the commands `login`, `token` and `logout`.
package struct IssuerClient {
    /// One token serves all sites of the login; it is stored under this scope.
    package static let scope = "openid"

    private let login: OpenIDLogin
    private let tag: String

    /// - Parameter name: the issuer's name in the nodes' configuration.
    init(_ stored: FederationLogin, name: String) throws(AuthorizationServer.Failure) {
        tag = name + IssuerName.tagSeparator
        login = try AuthorizationServer.perform { () async throws(ServiceError) in
            try await OpenIDLogin.discover(
                issuer: stored.authorizationServer, clientID: stored.clientID,
                web: BlockingHTTP.client(for: stored.authorizationServer))
        }
    }

    func refresh(_ token: String, now: Int64) throws(AuthorizationServer.Failure) -> [String: StoredToken] {
        storedTokens(
            try AuthorizationServer.perform { () async throws(ServiceError) in try await login.refresh(token) }, now: now)
    }

    func revoke(_ token: String) throws(AuthorizationServer.Failure) {
        let untagged = token.hasPrefix(tag) ? String(token.dropFirst(tag.count)) : token
        try AuthorizationServer.perform { () async throws(ServiceError) in try await login.revoke(untagged) }
    }

    /// Uses this machine's browser if there is one, else a device code, else an address that the user pastes.
    static func logIn(
        _ stored: FederationLogin, at issuer: NodeDiscovery.Issuer, _ invocation: Invocation, now: () -> Int64
    ) throws(CommandFailure) -> [String: StoredToken] {
        let client: IssuerClient
        do { client = try IssuerClient(stored, name: issuer.name) } catch {
            throw CommandFailure(exitCode: 1, message: "no login: \(error.text)")
        }
        let needsDeviceCode = invocation.flag(.device) || issuer.redirect == .unavailable
        if needsDeviceCode, !client.login.offersDeviceCode {
            let advice =
                issuer.redirect == .unavailable
                ? "ask the node's operator to check nativeRedirect" : "log in without --device"
            throw CommandFailure(exitCode: 1, message: "\(issuer.name) offers no device codes; \(advice)")
        }
        let isLocal = invocation.flag(.local) || Browser.isAvailable && !invocation.flag(.noBrowser)
        let usesDeviceCode = needsDeviceCode || !isLocal && client.login.offersDeviceCode
        let token =
            try usesDeviceCode
            ? client.logInWithDeviceCode(issuer) : client.logInWithBrowser(issuer, isLocal: isLocal, invocation)
        return client.storedTokens(token, now: now())
    }

    private func logInWithDeviceCode(_ issuer: NodeDiscovery.Issuer) throws(CommandFailure) -> IssuedToken {
        try perform { () async throws(ServiceError) in
            let verifier = LoginChallenge.verifier()
            let grant = try await login.requestDeviceGrant(
                scopes: issuer.scopes, challenge: LoginChallenge.challenge(verifier))
            Output.write("Open this page, on any device, and confirm the code \(grant.userCode):\n\n\(grant.page)\n\n")
            return try await login.token(for: grant, verifier: verifier)
        }
    }

    private func logInWithBrowser(_ issuer: NodeDiscovery.Issuer, isLocal: Bool, _ invocation: Invocation)
        throws(CommandFailure)
        -> IssuedToken
    {
        let (verifier, state, isForced) = (LoginChallenge.verifier(), Random.token(), invocation.flag(.force))
        func show(_ redirect: String) throws(CommandFailure) {
            let url = try perform { () async throws(ServiceError) in
                try login.authorizationURL(
                    scopes: issuer.scopes, redirect: redirect, state: state, challenge: LoginChallenge.challenge(verifier),
                    forcesLogin: isForced)
            }
            LoginCommand.show(url, invocation)
        }
        let host = issuer.redirect.rawValue
        let (code, redirect): (String, String)
        if isLocal {
            let receiver = try LoopbackReceiver(port: issuer.nativePort ?? 0)
            redirect = receiver.redirect.replacing(NativeRedirect.address.rawValue, with: host) + "/"
            try show(redirect)
            Output.write("waiting for the browser on this machine; Ctrl-C cancels\n")
            code = try receiver.code(state: state)
        } else {
            redirect = "http://\(host):\(issuer.nativePort ?? .random(in: 49_152...65_535))/"
            try show(redirect)
            Output.write("The browser then fails to load a page at \(host). Paste that page's address: ")
            code = try LoginCommand.pastedCode(state: state)
        }
        return try perform { () async throws(ServiceError) in
            try await login.exchange(code: code, redirect: redirect, verifier: verifier)
        }
    }

    private func perform<Value: Sendable>(
        _ work: @escaping @Sendable () async throws(ServiceError) -> Value
    ) throws(CommandFailure) -> Value {
        do throws(ServiceError) { return try Blocking.run(work) } catch {
            throw CommandFailure(exitCode: 1, message: "cannot obtain tokens: \(error.message)")
        }
    }

    private func storedTokens(_ token: IssuedToken, now: Int64) -> [String: StoredToken] {
        let (isOpaque, lifetime) = (WebToken(Array(token.accessToken.utf8)) == nil, Int64(clamping: token.expiresInSeconds))
        return [
            Self.scope: StoredToken(
                accessToken: (isOpaque ? tag : "") + token.accessToken, refreshToken: token.refreshToken, scope: Self.scope,
                expires: now + lifetime, lifeSeconds: lifetime)
        ]
    }
}

extension NodeDiscovery {
    struct Issuer: Decodable, Equatable, Sendable {
        var name: String
        var issuer: String
        var scopes: [String]
        var nativeClientId: String?
        var nativePort: UInt16?
        var nativeRedirect: String?
        var sites: [SiteScope]

        var redirect: NativeRedirect { nativeRedirect.flatMap(NativeRedirect.init) ?? .address }
    }

    /// Finds an issuer by name or URL. The default is Globus, or else the only issuer. Returns nil for Globus.
    func issuer(_ wanted: String?, at node: String) throws(CommandFailure) -> Issuer? {
        let issuers = (authentication.issuers ?? []).filter { $0.nativeClientId != nil }
        let hasGlobus = authentication.nativeClientId != nil
        if wanted ?? IssuerName.globus == IssuerName.globus, hasGlobus || issuers.isEmpty { return nil }
        let found = issuers.filter { wanted == nil || wanted == $0.name || wanted == $0.issuer }
        guard found.count == 1, let issuer = found.first else {
            let names = (hasGlobus ? [IssuerName.globus] : []) + issuers.map { Quoting.cut($0.name) }
            let problem = wanted.map { "has no login at \(Quoting.excerpt($0))" } ?? "has several logins"
            throw CommandFailure(
                exitCode: 2,
                message:
                    "\(node) \(problem); --issuer accepts: \(names.isEmpty ? "nothing here" : names.joined(separator: ", "))"
            )
        }
        guard Names.isLabel(issuer.name), Names.isIssuer(issuer.issuer), issuer.scopes.allSatisfy(Names.isVisible) else {
            throw CommandFailure(
                exitCode: 1, message: "\(node) names an invalid login at \(Quoting.excerpt(issuer.issuer)): it must be https"
            )
        }
        return issuer
    }
}
