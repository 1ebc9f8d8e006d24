import Logins
import Transport
import Trust

/// Options of a login request, apart from its scopes.
public struct LoginOptions: Sendable {
    /// `login` forces a new login even if a session exists.
    public var prompt: String?
    /// Identity provider domains; the session must have one of them.
    public var requiredDomains: [String] = []
    /// Policies that the session must meet.
    public var requiredPolicies: [String] = []
    /// Whether to also request a refresh token.
    public var offline = false

    public init() {}
}

/// The authorization code flow (RFC 6749 §4.1) with PKCE (RFC 7636), for public and confidential clients.
struct LoginFlow: Sendable {
    let service: AuthService
    let clientID: String
    let credentials: AuthService.Credentials
    let redirectURI: String
    let scopes: [String]

    func authorizationURL(state: String, challenge: String, _ options: LoginOptions) -> String {
        var query = [
            ("client_id", clientID), ("redirect_uri", redirectURI), ("scope", scopes.joined(separator: " ")),
            ("state", state),
            ("response_type", "code"), ("code_challenge", challenge), ("code_challenge_method", "S256"),
            ("access_type", options.offline ? "offline" : "online"),
        ]
        if let prompt = options.prompt { query.append(("prompt", prompt)) }
        if !options.requiredDomains.isEmpty {
            query.append(("session_required_single_domain", options.requiredDomains.joined(separator: ",")))
        }
        if !options.requiredPolicies.isEmpty {
            query.append(("session_required_policies", options.requiredPolicies.joined(separator: ",")))
        }
        return "\(service.services.auth)/v2/oauth2/authorize?\(FormBody.encode(query))"
    }

    func exchange(code: String, verifier: String) async throws(ServiceError) -> [IssuedToken] {
        try await tokens([
            ("grant_type", "authorization_code"), ("code", code), ("redirect_uri", redirectURI), ("code_verifier", verifier),
        ])
    }

    func refresh(_ refreshToken: String) async throws(ServiceError) -> [IssuedToken] {
        try await tokens([("grant_type", "refresh_token"), ("refresh_token", refreshToken)])
    }

    func revoke(_ token: String) async throws(ServiceError) {
        _ = try await service.post("/v2/oauth2/token/revoke", clientFields + [("token", token)], credentials)
    }

    private func tokens(_ form: [(String, String)]) async throws(ServiceError) -> [IssuedToken] {
        let tokens = IssuedToken.all(try await service.post("/v2/oauth2/token", clientFields + form, credentials))
        guard !tokens.isEmpty else { throw ServiceError(.protocolViolation, "Globus Auth returned no token") }
        return tokens
    }

    private var clientFields: [(String, String)] {
        if case .publicClient = credentials { [("client_id", clientID)] } else { [] }
    }
}

/// A login by a program on the user's own machine: a public client without a secret.
public struct NativeLogin: Sendable {
    private let flow: LoginFlow

    /// - Parameter redirectURI: The registered redirect URI: `http://localhost:PORT`, or `https://auth.globus.org/v2/web/auth-code`, which shows
    ///   the code to copy.
    public init(clientID: String, scopes: [String], redirectURI: String, services: GlobusServices, web: WebClient) {
        flow = LoginFlow(
            service: AuthService(services: services, web: web), clientID: clientID, credentials: .publicClient,
            redirectURI: redirectURI, scopes: scopes)
    }

    /// - Parameter challenge: The result of `LoginChallenge.challenge`.
    public func authorizationURL(state: String, challenge: String, options: LoginOptions = LoginOptions()) -> String {
        flow.authorizationURL(state: state, challenge: challenge, options)
    }

    /// The tokens of all resource servers whose scopes were granted.
    public func exchange(code: String, verifier: String) async throws(ServiceError) -> [IssuedToken] {
        try await flow.exchange(code: code, verifier: verifier)
    }

    public func refresh(_ refreshToken: String) async throws(ServiceError) -> [IssuedToken] {
        try await flow.refresh(refreshToken)
    }

    public func revoke(_ token: String) async throws(ServiceError) { try await flow.revoke(token) }
}

/// A login through the node's own web page: a confidential client.
public struct WebLogin: Sendable {
    private let flow: LoginFlow

    /// - Parameter redirectURI: The registered page that the browser returns to.
    public init(client: ConfidentialClient, scopes: [String], redirectURI: String, services: GlobusServices, web: WebClient)
    {
        flow = LoginFlow(
            service: AuthService(services: services, web: web), clientID: client.clientID,
            credentials: .confidential(client), redirectURI: redirectURI, scopes: scopes)
    }

    public func authorizationURL(state: String, challenge: String, options: LoginOptions = LoginOptions()) -> String {
        flow.authorizationURL(state: state, challenge: challenge, options)
    }

    /// The tokens of all resource servers whose scopes were granted; pick by `resourceServer`.
    public func exchange(code: String, verifier: String) async throws(ServiceError) -> [IssuedToken] {
        try await flow.exchange(code: code, verifier: verifier)
    }

    public func revoke(_ token: String) async throws(ServiceError) { try await flow.revoke(token) }
}
