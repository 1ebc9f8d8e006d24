import API
import APITypes
import AccessSettings
import Configuration
import Globus
import Gossip
import Logins
import OperatingSystem
import Transport

/// Dispatches each token to the one provider that it belongs to. No provider sees another's token, with which it could impersonate the user.
///
/// A JWT names its issuer. An opaque token is sent as `NAME~TOKEN`; one without a prefix belongs to Globus, or else to the only provider.
struct IdentityProviders: Sendable {
    private let globus: GlobusAccess?
    private var issuers: [(configured: IssuerConfiguration, tag: [UInt8], issuer: OpenIDIssuer)] = []

    init(_ configuration: NodeConfiguration, globus: GlobusAccess?) throws(CommandFailure) {
        self.globus = globus
        let all = configuration.authentication.issuers
        for configured in all {
            var settings = OpenIDIssuer.Settings(rules: configured.rules)
            settings.rules.clients = [configured.clientID, configured.nativeClientID].compactMap(\.self)
            settings.rules.reservedDomains = all.filter { $0.name != configured.name }.flatMap(\.rules.domains)
            settings.client = try configured.client()
            settings.queriesUserinfo = configured.queriesUserinfo
            settings.cacheSeconds = UInt64(configured.cacheSeconds)
            settings.staleSeconds = UInt64(configured.staleSeconds)
            var services = GlobusServicesConfiguration.initial
            services.caFile = configured.caFile
            let web = services.webSettings(try configuration.proxy?.httpProxy())
            issuers.append(
                (
                    configured, Array((configured.name + IssuerName.tagSeparator).utf8),
                    OpenIDIssuer(settings, web: WebClient(web))
                ))
        }
    }

    var isEmpty: Bool { globus == nil && issuers.isEmpty }

    func identify(_ token: [UInt8], from client: String?) async -> UserIntrospection {
        if let found = issuers.first(where: { token.starts(with: $0.tag) && $0.issuer.introspects }) {
            return await found.issuer.user(of: Array(token.dropFirst(found.tag.count)), isSigned: false, from: client)
        }
        if let found = issuers.first(where: { $0.issuer.knows(signed: token) }) {
            return await found.issuer.user(of: token, isSigned: true, from: client)
        }
        if let signed = WebToken(token) {
            guard let found = issuers.first(where: { $0.issuer.url == signed.issuer }) else {
                return refusal("this node accepts no tokens of \(signed.issuer ?? "an unnamed issuer")")
            }
            return await found.issuer.user(of: token, isSigned: true, from: client)
        }
        let name = String(decoding: token.prefix(64).prefix { $0 != UInt8(ascii: "~") }, as: UTF8.self)
        if name.utf8.count < token.count, Names.isLabel(name) {
            return refusal("this node checks no opaque tokens of the issuer named before the ~")
        }
        let advice = "send an opaque token of an OpenID provider as NAME~TOKEN, as meshnode token prints it"
        if let globus {
            let found = await globus.introspect(token, from: client)
            guard case .refused(var refusal) = found, refusal.code == "invalid_token", !issuers.isEmpty else { return found }
            refusal.message += "; \(advice)"
            return .refused(refusal)
        }
        guard issuers.count == 1, issuers[0].issuer.introspects else {
            return refusal("this node does not recognize this token; \(advice)")
        }
        return await issuers[0].issuer.user(of: token, isSigned: false, from: client)
    }

    private func refusal(_ message: String) -> UserIntrospection {
        let names = (globus == nil ? [] : [IssuerName.globus]) + issuers.map(\.configured.name)
        return .refused(
            AuthenticationRefusal(code: "invalid_token", "\(message); issuers here: \(names.joined(separator: ", "))"))
    }

    func offered(apiURL: String, _ check: LoginCheck) -> [OfferedIssuer] {
        issuers.map { configured, _, issuer in
            var offered = OfferedIssuer(name: configured.name, title: configured.title ?? configured.name, url: issuer.url)
            offered.scopes = configured.scopes
            offered.nativeClientID = configured.nativeClientID
            offered.nativePort = configured.nativePort
            offered.nativeRedirect = configured.nativeRedirect
            offered.sharedWith = configured.sharedWith
            if configured.hasLoginPage {
                // A redirect URI for each issuer, against mix-up attacks (RFC 9700 §4.4.2.2).
                let flow = IssuerWebLogin(
                    issuer: issuer, scopes: configured.scopes.filter { $0 != "offline_access" },
                    redirect: "\(configured.redirectURL ?? apiURL + "/login/callback")?issuer=\(configured.name)")
                offered.webLogin = check.checked(flow)
            }
            return offered
        }
    }
}

extension IssuerConfiguration {
    fileprivate func client() throws(CommandFailure) -> ConfidentialClient? {
        guard let clientID, hasSecret else { return nil }
        let secret = SecretSource(file: secretFile, environment: secretEnvironment)
        do throws(ServiceError) { _ = try secret.read() } catch {
            throw CommandFailure(exitCode: 1, message: "the secret for issuer \(name) cannot be read: \(error.message)")
        }
        return ConfidentialClient(clientID: clientID, secret: secret.read)
    }
}

extension OpenIDIssuer {
    fileprivate func user(of token: [UInt8], isSigned: Bool, from client: String?) async -> UserIntrospection {
        UserIntrospection(await identify(token, isSigned: isSigned, from: client), scope: nil)
    }
}

/// The `/login` page's authorization code flow with one issuer.
private struct IssuerWebLogin: WebLoginFlow {
    let issuer: OpenIDIssuer
    let scopes: [String]
    let redirect: String

    func authorizationURL(state: String, challenge: String) async throws(AuthenticationRefusal) -> String {
        do throws(ServiceError) {
            return try await issuer.login().authorizationURL(
                scopes: scopes, redirect: redirect, state: state, challenge: challenge)
        } catch { throw AuthenticationRefusal(status: 503, code: "authentication_unavailable", error.message) }
    }

    func identify(code: String, verifier: String) async -> UserIntrospection {
        do throws(ServiceError) {
            let login = try await issuer.login()
            let token = try await login.exchange(code: code, redirect: redirect, verifier: verifier)
            let bytes = Array(token.accessToken.utf8)
            let user = await issuer.user(of: bytes, isSigned: WebToken(bytes) != nil, from: nil)
            for secret in [token.refreshToken, token.accessToken].compactMap(\.self) { try? await login.revoke(secret) }
            return user
        } catch {
            if error.isTransient { return .unavailable(retryAfterSeconds: 10, error.message) }
            return .refused(
                AuthenticationRefusal(status: 403, code: "login_failed", "the login was not accepted: \(error.message)"))
        }
    }
}
