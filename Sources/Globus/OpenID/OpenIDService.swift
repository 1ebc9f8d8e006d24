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

/// Calls to one OpenID provider, each made once.
struct OpenIDService: Sendable {
    let issuer: String
    let web: WebClient

    /// Bytes of the longest token. Entra's hold up to 200 groups.
    static let tokenBytes = 16_384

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
            timeoutSeconds: AuthService.timeoutSeconds, answerBytes: AuthService.answerBytes)
        let answer: WebAnswer
        do throws(WebError) { answer = try await web.send(request) } catch { throw GlobusError(error, issuer) }
        guard (200..<300).contains(answer.status) else { throw GlobusError(answer, issuer) }
        return answer.body
    }
}

/// A document that a provider publishes. It is fetched once for all who wait, at most once a second, and kept through an outage.
final class PublishedDocument<Value: Sendable>: Sendable {
    private typealias Fetch = Task<Result<Value, GlobusError>, Never>

    private struct State {
        var known: (value: Value, at: UInt64)?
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
        let (known, hasFailed) = state.withLock { ($0.known, $0.hasFailed) }
        guard let known, case let age = (clock.monotonic() &- known.at) / 1_000_000_000, age < staleSeconds else {
            return try await latest()
        }
        if age < freshSeconds { return known.value }
        let fetch = startFetch()
        // In an outage only the first callers wait.
        if hasFailed { return known.value }
        return (try? await fetch.value.get()) ?? known.value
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
        if let endedAt, case let passed = Double(clock.monotonic() &- endedAt) / 1e9, passed < 1 {
            await clock.sleep(1 - passed)
        }
        let result: Result<Value, GlobusError>
        do throws(GlobusError) { result = .success(try await load()) } catch { result = .failure(error) }
        let (value, now) = (try? result.get(), clock.monotonic())
        state.withLock { $0 = State(known: value.map { ($0, now) } ?? $0.known, endedAt: now, hasFailed: value == nil) }
        return result
    }
}
