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
    func url(_ endpoint: Endpoint) throws(ServiceError) -> String {
        guard let url = document[endpoint.rawValue]?.text else {
            throw ServiceError(.notFound, "\(issuer) announces no \(endpoint.rawValue)")
        }
        guard isSafe(url) else {
            throw ServiceError(.protocolViolation, "the \(endpoint.rawValue) of \(issuer) is not https")
        }
        return url
    }

    func isSafe(_ url: String) -> Bool {
        let origin = issuer.split(separator: "/", omittingEmptySubsequences: false).prefix(3).joined(separator: "/")
        return isVisibleASCII(url, atMost: 2048) && (url.hasPrefix("https://") || url.hasPrefix(origin + "/"))
    }

    /// Microsoft Entra ID gives refresh tokens without a prompt for consent, and with one demands an administrator where users may not consent.
    var isEntra: Bool { document["cloud_instance_name"] != nil }

    /// The algorithms that the provider says it signs with.
    var algorithms: [String] {
        ["id_token", "access_token"].flatMap { document["\($0)_signing_alg_values_supported"]?.texts ?? [] }
    }
}

/// Calls one OpenID provider, without retries.
struct OpenIDService: Sendable {
    let issuer: String
    let web: WebClient

    private static let maxResponseBytes = 1 << 20
    private static let timeoutSeconds = 10.0

    func discover() async throws(ServiceError) -> OpenIDMetadata {
        let base = issuer.hasSuffix("/") ? String(issuer.dropLast()) : issuer
        let document = try await get(base + "/.well-known/openid-configuration")
        let named = document["issuer"]?.text ?? ""
        guard named == issuer else {
            let found = isVisibleASCII(named, atMost: 256) ? named : "something else"
            throw ServiceError(.protocolViolation, "\(issuer) calls itself \(found): `issuer` must be spelled as it does")
        }
        return OpenIDMetadata(issuer: issuer, document: document)
    }

    func get(_ url: String, token: String? = nil, accepting types: String = "application/json") async throws(ServiceError)
        -> WireValue
    {
        try json(await send(url, [("Accept", types)] + (token.map { [("Authorization", "Bearer \($0)")] } ?? []), body: nil))
    }

    /// - Parameter client: nil for a public client, whose id is in the form.
    func post(_ url: String, _ form: [(String, String)], as client: ConfidentialClient?) async throws(ServiceError)
        -> [UInt8]
    {
        var fields = [("Accept", "application/json"), ("Content-Type", "application/x-www-form-urlencoded")]
        if let client {
            // Escaped first (RFC 6749 §2.3.1): CILogon's client ids hold a colon.
            let pair = "\(FormBody.escape(client.clientID)):\(FormBody.escape(try client.secret()))"
            fields.append(("Authorization", "Basic " + Base64.encode(Array(pair.utf8))))
        }
        do throws(ServiceError) { return try await send(url, fields, body: Array(FormBody.encode(form).utf8)) } catch {
            guard client != nil, error.code == .unauthorized else { throw error }
            throw ServiceError(
                .unauthorized, "\(issuer) does not accept this node's clientId and secret", status: error.status)
        }
    }

    func json(_ body: [UInt8]) throws(ServiceError) -> WireValue {
        guard let value = WireValue.parseClaims(body), value.pairs != nil else {
            throw ServiceError(.protocolViolation, "\(issuer) returned an invalid response: no JSON object")
        }
        return value
    }

    private func send(_ url: String, _ fields: [(String, String)], body: [UInt8]?) async throws(ServiceError) -> [UInt8] {
        let request = WebRequest(
            method: body == nil ? "GET" : "POST", url: url,
            fields: fields.map { (name: $0.0, value: $0.1) }, body: body,
            timeoutSeconds: Self.timeoutSeconds, maxResponseBytes: Self.maxResponseBytes)
        let response: WebResponse
        do throws(WebError) { response = try await web.send(request) } catch { throw ServiceError(error, issuer) }
        guard (200..<300).contains(response.status) else { throw ServiceError(response, issuer) }
        return response.body
    }
}

/// Caches a document that a provider publishes. Concurrent callers share one fetch, at most one per second, and the stale copy is used during an
/// outage.
final class PublishedDocument<Value: Sendable>: Sendable {
    private typealias Fetch = Task<Result<Value, ServiceError>, Never>

    private struct State {
        var cached: (value: Value, at: UInt64)?
        var fetch: Fetch?
        var endedAt: UInt64?
        var hasFailed = false
    }

    private let state = Locked(State())
    private let freshSeconds: UInt64
    private let staleSeconds: UInt64
    private let clock: ServiceClock
    private let load: @Sendable () async throws(ServiceError) -> Value

    init(
        freshSeconds: UInt64, staleSeconds: UInt64, clock: ServiceClock,
        load: @escaping @Sendable () async throws(ServiceError) -> Value
    ) {
        self.freshSeconds = freshSeconds
        self.staleSeconds = max(staleSeconds, freshSeconds)
        self.clock = clock
        self.load = load
    }

    func current() async throws(ServiceError) -> Value {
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

    func latest() async throws(ServiceError) -> Value { try await startFetch().value.get() }

    private func startFetch() -> Fetch {
        state.withLock { state in
            let fetch = state.fetch ?? Task { [endedAt = state.endedAt] in await self.fetch(after: endedAt) }
            state.fetch = fetch
            return fetch
        }
    }

    private func fetch(after endedAt: UInt64?) async -> Result<Value, ServiceError> {
        if let endedAt, case let elapsed = Double(clock.monotonic() &- endedAt) / 1e9, elapsed < 1 {
            await clock.sleep(1 - elapsed)
        }
        let result: Result<Value, ServiceError>
        do throws(ServiceError) { result = .success(try await load()) } catch { result = .failure(error) }
        let (value, now) = (try? result.get(), clock.monotonic())
        state.withLock { $0 = State(cached: value.map { ($0, now) } ?? $0.cached, endedAt: now, hasFailed: value == nil) }
        return result
    }
}
