import Base
import Transport
import Trust

/// An OpenID provider's discovery document (OpenID Connect Discovery §3).
struct OpenIDMetadata: Sendable {
    enum Endpoint: String {
        case authorization = "authorization_endpoint"
        case token = "token_endpoint"
        case keys = "jwks_uri"
        case userinfo = "userinfo_endpoint"
        case introspection = "introspection_endpoint"
        case revocation = "revocation_endpoint"
        case device = "device_authorization_endpoint"
    }

    let issuer: String
    let document: WireValue

    func has(_ endpoint: Endpoint) -> Bool { document[endpoint.rawValue]?.text != nil }

    /// Plain HTTP is accepted only at the issuer's own origin, which the caller has checked.
    func url(_ endpoint: Endpoint) throws(GlobusError) -> String {
        guard let url = document[endpoint.rawValue]?.text else {
            throw GlobusError(.notFound, "\(issuer) announces no \(endpoint.rawValue)")
        }
        guard isSafe(url) else {
            throw GlobusError(.protocolViolation, "the \(endpoint.rawValue) of \(issuer) is not https")
        }
        return url
    }

    func isSafe(_ url: String) -> Bool {
        let origin = issuer.split(separator: "/", omittingEmptySubsequences: false).prefix(3).joined(separator: "/")
        return isVisibleASCII(url, atMost: 2048) && (url.hasPrefix("https://") || url.hasPrefix(origin + "/"))
    }

    /// The algorithms that the provider says it signs with.
    var algorithms: [String] {
        ["id_token", "access_token"].flatMap { document["\($0)_signing_alg_values_supported"]?.texts ?? [] }
    }
}

func isVisibleASCII(_ text: String, atMost bytes: Int) -> Bool {
    (1...bytes).contains(text.utf8.count) && text.utf8.allSatisfy { (33...126).contains($0) }
}

/// Calls one OpenID provider, without retries.
struct OpenIDService: Sendable {
    let issuer: String
    let web: WebClient

    /// Maximum size of a token, in bytes. Entra's tokens contain up to 200 groups.
    static let maxTokenBytes = 16_384

    func discover() async throws(GlobusError) -> OpenIDMetadata {
        let base = issuer.hasSuffix("/") ? String(issuer.dropLast()) : issuer
        let document = try await get(base + "/.well-known/openid-configuration")
        let named = document["issuer"]?.text ?? ""
        guard named == issuer else {
            let found = isVisibleASCII(named, atMost: 256) ? named : "something else"
            throw GlobusError(.protocolViolation, "\(issuer) calls itself \(found): `issuer` must be spelled as it does")
        }
        return OpenIDMetadata(issuer: issuer, document: document)
    }

    func get(_ url: String, token: String? = nil) async throws(GlobusError) -> WireValue {
        try json(await send(url, token.map { [("Authorization", "Bearer \($0)")] } ?? [], body: nil))
    }

    /// - Parameter client: nil for a public client, whose id is in the form.
    func post(_ url: String, _ form: [(String, String)], as client: GlobusClient?) async throws(GlobusError) -> [UInt8] {
        var fields = [("Content-Type", "application/x-www-form-urlencoded")]
        if let client {
            // Escaped first (RFC 6749 §2.3.1): CILogon's client ids hold a colon.
            let pair = "\(FormBody.escape(client.clientID)):\(FormBody.escape(try client.secret()))"
            fields.append(("Authorization", "Basic " + Base64.encode(Array(pair.utf8))))
        }
        do throws(GlobusError) { return try await send(url, fields, body: Array(FormBody.encode(form).utf8)) } catch {
            guard client != nil, error.code == .unauthorized else { throw error }
            throw GlobusError(
                .unauthorized, "\(issuer) does not accept this node's clientId and secret", status: error.status)
        }
    }

    func json(_ body: [UInt8]) throws(GlobusError) -> WireValue {
        guard let value = WireValue.parseClaims(body), value.pairs != nil else {
            throw GlobusError(.protocolViolation, "\(issuer) returned an invalid response: no JSON object")
        }
        return value
    }

    private func send(_ url: String, _ fields: [(String, String)], body: [UInt8]?) async throws(GlobusError) -> [UInt8] {
        let request = WebRequest(
            method: body == nil ? "GET" : "POST", url: url,
            fields: (fields + [("Accept", "application/json")]).map { (name: $0.0, value: $0.1) }, body: body,
            timeoutSeconds: AuthService.timeoutSeconds, maxResponseBytes: AuthService.maxResponseBytes)
        let response: WebResponse
        do throws(WebError) { response = try await web.send(request) } catch { throw GlobusError(error, issuer) }
        guard (200..<300).contains(response.status) else { throw GlobusError(response, issuer) }
        return response.body
    }
}

/// Caches a document that a provider publishes. Concurrent callers share one fetch, at most one per second, and the stale copy is used during an
/// outage.
final class PublishedDocument<Value: Sendable>: Sendable {
    private typealias Fetch = Task<Result<Value, GlobusError>, Never>

    private struct State {
        var cached: (value: Value, at: UInt64)?
        var fetch: Fetch?
        var endedAt: UInt64?
        var hasFailed = false
    }

    private let state = Locked(State())
    private let freshSeconds: UInt64
    private let staleSeconds: UInt64
    private let clock: GlobusClock
    private let load: @Sendable () async throws(GlobusError) -> Value

    init(
        freshSeconds: UInt64, staleSeconds: UInt64, clock: GlobusClock,
        load: @escaping @Sendable () async throws(GlobusError) -> Value
    ) {
        self.freshSeconds = freshSeconds
        self.staleSeconds = max(staleSeconds, freshSeconds)
        self.clock = clock
        self.load = load
    }

    func current() async throws(GlobusError) -> Value {
        let (cached, hasFailed) = state.withLock { ($0.cached, $0.hasFailed) }
        guard let cached, case let age = (clock.monotonic() &- cached.at) / 1_000_000_000, age < staleSeconds else {
            return try await latest()
        }
        if age < freshSeconds { return cached.value }
        let fetch = startFetch()
        // In an outage only the first callers wait.
        if hasFailed { return cached.value }
        return (try? await fetch.value.get()) ?? cached.value
    }

    func latest() async throws(GlobusError) -> Value { try await startFetch().value.get() }

    private func startFetch() -> Fetch {
        state.withLock { state in
            let fetch = state.fetch ?? Task { [endedAt = state.endedAt] in await self.fetch(after: endedAt) }
            state.fetch = fetch
            return fetch
        }
    }

    private func fetch(after endedAt: UInt64?) async -> Result<Value, GlobusError> {
        if let endedAt, case let elapsed = Double(clock.monotonic() &- endedAt) / 1e9, elapsed < 1 {
            await clock.sleep(1 - elapsed)
        }
        let result: Result<Value, GlobusError>
        do throws(GlobusError) { result = .success(try await load()) } catch { result = .failure(error) }
        let (value, now) = (try? result.get(), clock.monotonic())
        state.withLock { $0 = State(cached: value.map { ($0, now) } ?? $0.cached, endedAt: now, hasFailed: value == nil) }
        return result
    }
}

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
    private let client: GlobusClient?

    init(_ service: OpenIDService, _ metadata: OpenIDMetadata, clientID: String, _ client: GlobusClient?) {
        (self.service, self.metadata, self.clientID, self.client) = (service, metadata, clientID, client)
    }

    /// A login through a public client.
    public static func discover(issuer: String, clientID: String, web: WebClient) async throws(GlobusError) -> OpenIDLogin {
        let service = OpenIDService(issuer: issuer, web: web)
        return OpenIDLogin(service, try await service.discover(), clientID: clientID, nil)
    }

    public var offersDeviceCode: Bool { metadata.has(.device) }

    public func authorizationURL(
        scopes: [String], redirect: String, state: String, challenge: String, forcesLogin: Bool = false
    ) throws(GlobusError) -> String {
        // The ID token is not used, but some providers demand a nonce.
        var query = [
            ("response_type", "code"), ("client_id", clientID), ("redirect_uri", redirect),
            ("scope", scopes.joined(separator: " ")), ("state", state), ("nonce", Random.token()),
            ("code_challenge", challenge), ("code_challenge_method", "S256"),
        ]
        if forcesLogin { query.append(("prompt", "login")) }
        let url = try metadata.url(.authorization)
        return url + (url.contains("?") ? "&" : "?") + FormBody.encode(query)
    }

    public func exchange(code: String, redirect: String, verifier: String) async throws(GlobusError) -> GlobusToken {
        try await token("authorization_code", [("code", code), ("redirect_uri", redirect), ("code_verifier", verifier)])
    }

    public func refresh(_ refreshToken: String) async throws(GlobusError) -> GlobusToken {
        try await token("refresh_token", [("refresh_token", refreshToken)])
    }

    public func revoke(_ token: String) async throws(GlobusError) { _ = try await post(.revocation, [("token", token)]) }

    public func requestDeviceGrant(scopes: [String], challenge: String) async throws(GlobusError) -> DeviceGrant {
        // Keycloak demands PKCE here too if the client has it; others ignore it.
        let form = [
            ("scope", scopes.joined(separator: " ")), ("code_challenge", challenge), ("code_challenge_method", "S256"),
        ]
        let reply = try service.json(await post(.device, form))
        guard let deviceCode = reply["device_code"]?.text, let userCode = reply["user_code"]?.text,
            isVisibleASCII(userCode.filter { $0 != " " }, atMost: 64),
            let page = (reply["verification_uri_complete"] ?? reply["verification_uri"])?.text, metadata.isSafe(page)
        else { throw GlobusError(.protocolViolation, "\(service.issuer) returned an invalid response: no device code") }
        return DeviceGrant(
            userCode: userCode, page: page, deviceCode: deviceCode,
            intervalSeconds: min(max(reply["interval"]?.count ?? 5, 1), 60),
            expiresInSeconds: min(reply["expires_in"]?.count ?? 600, 1800))
    }

    /// Polls until the user has answered, or the code has expired.
    public func token(for grant: DeviceGrant, verifier: String, clock: GlobusClock = .system) async throws(GlobusError)
        -> GlobusToken
    {
        let end = clock.monotonic() + grant.expiresInSeconds * 1_000_000_000
        var interval = grant.intervalSeconds
        while clock.monotonic() < end {
            await clock.sleep(Double(interval))
            do throws(GlobusError) {
                return try await token(
                    "urn:ietf:params:oauth:grant-type:device_code",
                    [("device_code", grant.deviceCode), ("code_verifier", verifier)])
            } catch {
                if error.name == "authorization_pending" { continue }
                guard error.name == "slow_down" || error.isTransient else { throw error }
                interval += 5
            }
        }
        throw GlobusError(.badRequest, "the code \(grant.userCode) expired before it was confirmed")
    }

    private func token(_ grant: String, _ form: [(String, String)]) async throws(GlobusError) -> GlobusToken {
        let reply = try service.json(await post(.token, [("grant_type", grant)] + form))
        guard let token = GlobusToken(reply, atMost: OpenIDService.maxTokenBytes) else {
            throw GlobusError(.protocolViolation, "\(service.issuer) returned an invalid response: no access token")
        }
        return token
    }

    private func post(_ endpoint: OpenIDMetadata.Endpoint, _ form: [(String, String)]) async throws(GlobusError) -> [UInt8] {
        try await service.post(
            try metadata.url(endpoint), client == nil ? [("client_id", clientID)] + form : form, as: client)
    }
}
