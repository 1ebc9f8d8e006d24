import Base
import Transport
import Trust

/// Logs a user in at an OpenID provider: by authorization code with PKCE (RFC 7636), or by device code (RFC 8628).
public struct OpenIDLogin: Sendable {
    /// A login that the user confirms on another device.
    public struct DeviceGrant: Sendable {
        public let userCode: String
        public let page: String
        fileprivate let deviceCode: String
        fileprivate let intervalSeconds: UInt64
        fileprivate let expiresInSeconds: UInt64
    }

    private let service: OpenIDService
    private let metadata: OpenIDMetadata
    private let clientID: String
    /// nil for a public client.
    private let client: ConfidentialClient?

    init(_ service: OpenIDService, _ metadata: OpenIDMetadata, clientID: String, _ client: ConfidentialClient?) {
        (self.service, self.metadata, self.clientID, self.client) = (service, metadata, clientID, client)
    }

    /// A login through a public client.
    public static func discover(issuer: String, clientID: String, web: WebClient) async throws(ServiceError) -> OpenIDLogin {
        let service = OpenIDService(issuer: issuer, web: web)
        return OpenIDLogin(service, try await service.discover(), clientID: clientID, nil)
    }

    public var offersDeviceCode: Bool { metadata.has(.device) }

    public func authorizationURL(
        scopes: [String], redirect: String, state: String, challenge: String, forcesLogin: Bool = false
    ) throws(ServiceError) -> String {
        // The ID token is not used, but some providers demand a nonce.
        var query = [
            ("response_type", "code"), ("client_id", clientID), ("redirect_uri", redirect),
            ("scope", scopes.joined(separator: " ")), ("state", state), ("nonce", Random.token()),
            ("code_challenge", challenge), ("code_challenge_method", "S256"),
        ]
        // Without it a provider may ignore `offline_access` (OpenID Connect Core §11).
        let needsConsent = scopes.contains("offline_access") && !metadata.isEntra
        let prompts = (forcesLogin ? ["login"] : []) + (needsConsent ? ["consent"] : [])
        if !prompts.isEmpty { query.append(("prompt", prompts.joined(separator: " "))) }
        let url = try metadata.url(.authorization)
        return url + (url.contains("?") ? "&" : "?") + FormBody.encode(query)
    }

    public func exchange(code: String, redirect: String, verifier: String) async throws(ServiceError) -> IssuedToken {
        try await token("authorization_code", [("code", code), ("redirect_uri", redirect), ("code_verifier", verifier)])
    }

    public func refresh(_ refreshToken: String) async throws(ServiceError) -> IssuedToken {
        try await token("refresh_token", [("refresh_token", refreshToken)])
    }

    public func revoke(_ token: String) async throws(ServiceError) { _ = try await post(.revocation, [("token", token)]) }

    public func requestDeviceGrant(scopes: [String], challenge: String) async throws(ServiceError) -> DeviceGrant {
        // Keycloak demands PKCE here too if the client has it; others ignore it.
        let form = [
            ("scope", scopes.joined(separator: " ")), ("code_challenge", challenge), ("code_challenge_method", "S256"),
        ]
        let reply = try service.json(await post(.device, form))
        guard let deviceCode = reply["device_code"]?.text, let userCode = reply["user_code"]?.text,
            isVisibleASCII(userCode.filter { $0 != " " }, atMost: 64),
            let page = (reply["verification_uri_complete"] ?? reply["verification_uri"])?.text, metadata.isSafe(page)
        else { throw ServiceError(.protocolViolation, "\(service.issuer) returned an invalid response: no device code") }
        return DeviceGrant(
            userCode: userCode, page: page, deviceCode: deviceCode,
            intervalSeconds: min(max(reply["interval"]?.count ?? 5, 1), 60),
            expiresInSeconds: min(reply["expires_in"]?.count ?? 600, 1800))
    }

    /// Polls until the user has answered, or the code has expired.
    public func token(for grant: DeviceGrant, verifier: String, clock: ServiceClock = .system) async throws(ServiceError)
        -> IssuedToken
    {
        let end = clock.monotonic() + grant.expiresInSeconds * 1_000_000_000
        var interval = grant.intervalSeconds
        while clock.monotonic() < end {
            await clock.sleep(Double(interval))
            do throws(ServiceError) {
                return try await token(
                    "urn:ietf:params:oauth:grant-type:device_code",
                    [("device_code", grant.deviceCode), ("code_verifier", verifier)])
            } catch {
                if error.name == "authorization_pending" { continue }
                guard error.name == "slow_down" || error.isTransient else { throw error }
                interval += 5
            }
        }
        throw ServiceError(.badRequest, "the code \(grant.userCode) expired before it was confirmed")
    }

    private func token(_ grant: String, _ form: [(String, String)]) async throws(ServiceError) -> IssuedToken {
        let reply = try service.json(await post(.token, [("grant_type", grant)] + form))
        guard let token = IssuedToken(reply, atMost: WebToken.maxBytes) else {
            throw ServiceError(.protocolViolation, "\(service.issuer) returned an invalid response: no access token")
        }
        return token
    }

    private func post(_ endpoint: OpenIDMetadata.Endpoint, _ form: [(String, String)]) async throws(ServiceError) -> [UInt8]
    {
        try await service.post(
            try metadata.url(endpoint), client == nil ? [("client_id", clientID)] + form : form, as: client)
    }
}
