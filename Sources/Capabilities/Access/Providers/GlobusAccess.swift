import API
import AccessSettings
import Base
import Configuration
import Globus
import Gossip
import Logins
import OperatingSystem
import Transport

/// A node's use of Globus Auth: token introspection, and logins through its own page.
struct GlobusAccess: Sendable {
    let introspector: TokenIntrospector
    let webLogin: (any WebLoginFlow)?
    /// Users that access rules name individually. Service accounts among them are exempt from the policies, which only a login can meet.
    let namedUsers = Snapshot(Set<String>())
    private let scope: String
    private let policies: [String]

    /// - Throws: a failure with exit code 1 if the client's secret cannot be read.
    init(_ globus: GlobusConfiguration, proxy: HTTPProxy?, log: Logger) throws(CommandFailure) {
        let web = WebClient(globus.reach.webSettings(proxy))
        let services = globus.reach.services
        let secret = SecretSource(file: globus.secretFile, environment: globus.secretEnvironment)
        do throws(ServiceError) { _ = try secret.read() } catch {
            throw CommandFailure(exitCode: 1, message: "the secret of the Globus client cannot be read: \(error.message)")
        }
        let client = ConfidentialClient(clientID: globus.clientID, secret: secret.read)
        var introspection = IntrospectionSettings(client: client, scope: globus.scope)
        introspection.policies = globus.policies
        introspection.policiesForServiceAccounts = false
        policies = globus.policies
        introspection.preferredDomains = globus.preferredDomains
        introspection.groups = globus.groups
        introspection.cache.cacheSeconds = UInt64(globus.cacheSeconds)
        introspection.cache.staleSeconds = UInt64(globus.staleSeconds)
        introspector = TokenIntrospector(settings: introspection, services: services, web: web) {
            log.finding(.logins).warnThrottled(
                "globus logins", "a Globus token cannot be checked: \($0.message); run meshnode globus check")
        }
        scope = introspection.scope
        let introspector = introspector
        let scope = scope
        webLogin = globus.redirectURL.map { url in
            GlobusWebLogin(
                login: WebLogin(client: client, scopes: [scope], redirectURI: url, services: services, web: web),
                policies: globus.policies
            ) { UserIntrospection(await introspector.identify($0), scope: scope) }
        }
    }

    func introspect(_ token: [UInt8], from client: String?) async -> UserIntrospection {
        let found = UserIntrospection(await introspector.identify(token, from: client), scope: scope)
        guard case .active(let user) = found, user.isServiceAccount, !policies.allSatisfy(user.policies.contains),
            namedUsers.current.isDisjoint(with: [user.subject, user.username])
        else { return found }
        return .refused(
            AuthenticationRefusal(
                status: 403, code: "policy_not_met",
                "a service account cannot meet this node's authentication policies: ask its operator to name \(user.username) in `access`"
            ))
    }
}

extension UserIntrospection {
    /// - Parameter scope: the Globus scope to mention in refusals.
    init(_ found: Introspection, scope: String?) {
        switch found {
        case .active(let identity): self = .active(UserIdentity(identity))
        case .refused(let refusal): self = .refused(AuthenticationRefusal(refusal, scope: scope))
        case .unavailable(let seconds, let message): self = .unavailable(retryAfterSeconds: seconds, message)
        }
    }
}

/// The `/login` page's authorization code flow with Globus Auth.
private struct GlobusWebLogin: WebLoginFlow {
    let login: WebLogin
    let policies: [String]
    let introspect: @Sendable ([UInt8]) async -> UserIntrospection

    func authorizationURL(state: String, challenge: String) -> String {
        var options = LoginOptions()
        options.requiredPolicies = policies
        return login.authorizationURL(state: state, challenge: challenge, options: options)
    }

    /// Uses the token once, to identify the user, and then revokes it.
    func identify(code: String, verifier: String) async -> UserIntrospection {
        do throws(ServiceError) {
            let tokens = try await login.exchange(code: code, verifier: verifier)
            guard let token = tokens.first?.accessToken else {
                return .unavailable(retryAfterSeconds: 10, "Globus Auth returned no token")
            }
            let found = await introspect(Array(token.utf8))
            try? await login.revoke(token)
            return found
        } catch {
            if error.isTransient {
                return .unavailable(
                    retryAfterSeconds: error.retryAfterSeconds ?? 10, "Globus Auth is temporarily unavailable")
            }
            return .refused(
                AuthenticationRefusal(status: 403, code: "login_failed", "the login was not accepted: \(error.message)"))
        }
    }
}

extension UserIdentity {
    init(_ identity: LoginIdentity) {
        self.init(
            subject: identity.subject, username: identity.username, identityProvider: identity.identityProvider,
            domain: identity.domain, groups: identity.groups, policies: identity.policies,
            authenticatedAt: identity.authenticatedAt, isServiceAccount: identity.isServiceAccount)
        if !identity.provesName { discountName() }
    }
}

extension AuthenticationRefusal {
    init(_ refusal: TokenRefusal, scope: String?) {
        let code: String
        switch refusal.reason {
        case .malformed, .inactive: code = "invalid_token"
        case .expired: code = "token_expired"
        case .audience: code = "wrong_audience"
        case .scope: code = "insufficient_scope"
        case .policy: code = "policy_not_met"
        case .identity: code = "identity_not_usable"
        case .consent: code = "consent_required"
        }
        // Globus reports a token for another service only as inactive.
        let scope = [.audience, .scope, .inactive].contains(refusal.reason) ? scope : nil
        var message = refusal.message
        if let scope, !message.contains(scope) { message += "; a token for this node has the scope \(scope)" }
        self.init(status: refusal.status, code: code, message, scope: scope)
    }
}
