import APITypes
import Base
import CLinux
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Synchronization
import Transport
import Trust

extension NodeAPI {
    /// Authenticates and authorizes the caller, and records them in the call.
    @inline(__always)
    package func authorize(_ call: HTTPCall, _ role: Role, _ path: @autoclosure () -> String) async throws(APIError) {
        if try !authorizeStoredToken(call, role, path) { try await authorizeProviderToken(call, role, path) }
    }

    /// Returns false if the token is not one that this node stores.
    @inline(never)
    private func authorizeStoredToken(_ call: HTTPCall, _ role: Role, _ path: () -> String) throws(APIError) -> Bool {
        guard let token = token(of: call) else { throw missingToken() }
        let found = authenticator.identify(
            token, digest: call.exchange.inFlight.digest(of: token), nowSeconds: wallSeconds())
        if case .unknown = found { return false }
        if case .refused(let refusal) = found, refusal.isForUnknownSecret, replicas != nil { return false }
        try accept(found, for: call, role, path)
        return true
    }

    @inline(never)
    private func authorizeProviderToken(_ call: HTTPCall, _ role: Role, _ path: () -> String) async throws(APIError) {
        guard let token = token(of: call) else { throw missingToken() }
        if replicas != nil, KeyText.site(token) != nil { return try await authorizeAfterCatchingUp(call, role, path) }
        let found = await authenticator.introspect(token, nowSeconds: wallSeconds()) { clientAddress(call.exchange) }
        try accept(found, for: call, role, path)
    }

    /// Another replica may have made a key or a login while it could not reach this one.
    private func authorizeAfterCatchingUp(_ call: HTTPCall, _ role: Role, _ path: () -> String) async throws(APIError) {
        await catchUp()
        guard let token = token(of: call) else { throw missingToken() }
        let found = authenticator.identify(token, digest: Digest.sha256(token), nowSeconds: wallSeconds())
        try accept(found, for: call, role, path)
    }

    private func token(of call: HTTPCall) -> UnsafeRawBufferPointer? {
        bearerToken(call.client).map { UnsafeRawBufferPointer(rebasing: call.exchange.headBytes[$0]) }
    }

    private func accept(_ found: Authentication, for call: HTTPCall, _ role: Role, _ path: () -> String) throws(APIError) {
        var caller: Caller
        do throws(APIError) {
            caller = try self.caller(of: call.exchange, found)
            if endUserKeys.hasAny { caller = try endUserKeys.namingEndUser(of: call, caller, at: meshState) }
        } catch {
            auditRefusal(of: call, error)
            throw error
        }
        guard caller.role >= role else { throw refuse(caller, lacking: role, at: path()) }
        call.caller = caller
        call.client.user = caller.name
        try checkBlocks(caller)
    }

    @inline(never)
    private func auditRefusal(of call: HTTPCall, _ error: APIError) {
        guard error.status == 403 || error.code == "invalid_token" else { return }
        audit?.record(
            .refusal, actor: clientAddress(call.exchange)?.host ?? "unknown", subject: "API: \(error.code ?? "refused")",
            detail: error.message)
    }

    @inline(never)
    private func refuse(_ caller: Caller, lacking role: Role, at path: String) -> APIError {
        audit?.record(
            .refusal, actor: caller.user.identity.auditName, subject: "API: role_too_low",
            detail: "\(path) needs the role \(role.name)")
        return APIError(
            403, type: "permission_error", code: "role_too_low",
            "\(path) needs the role \(role.name); this token has \(caller.role.name)")
    }

    /// Rejects any request from a caller whom this node's operator has blocked.
    @inline(never)
    package func checkBlocks(_ caller: Caller) throws(APIError) {
        guard let blocks = meshState.blocks.current else { return }
        let identity = caller.user.identity
        let now = wallSeconds()
        guard
            let block = blocks.user(of: caller.user, nowSeconds: now)
                ?? blocks.key(caller.key?.id, of: identity, nowSeconds: now)
        else { return }
        audit?.record(
            .refusal, actor: caller.user.identity.auditName, subject: "API",
            detail: "\(block.kind.rawValue) \(block.subject) is blocked")
        throw APIError(
            403, type: "permission_error", code: block.kind.failure.rawValue, block.message(at: meshState.me))
    }

    @inline(never)
    private func missingToken() -> APIError {
        challenged(
            APIError(
                401, type: "authentication_error", code: "missing_token",
                "this route needs a token: send it as `Authorization: Bearer TOKEN`"))
    }

    @inline(never)
    private func caller(of exchange: HTTPExchange, _ found: Authentication) throws(APIError) -> Caller {
        let caller = try caller(from: found)
        if let key = caller.key, !key.allows(clientAddress(exchange)) {
            throw APIError(
                403, type: "permission_error", code: "key_network_not_allowed",
                "this key may not be used from your network address")
        }
        return caller
    }

    @inline(__always)
    func caller(from found: Authentication) throws(APIError) -> Caller {
        switch found {
        case .caller(let caller): return caller
        case .unknown:
            throw challenged(
                APIError(
                    401, type: "authentication_error", code: "invalid_token", "this node does not recognize this token"),
                error: "invalid_token")
        case .refused(let refusal):
            var error = APIError(
                refusal.status, type: refusal.status == 401 ? "authentication_error" : "permission_error",
                code: refusal.code, refusal.message)
            if ["policy_not_met", "insufficient_scope", "consent_required"].contains(refusal.code) {
                error.loginRequirements = loginRequirements(refusal.message, needsLogin: refusal.code == "policy_not_met")
            }
            throw refusal.status == 401 ? challenged(error, error: "invalid_token", scope: refusal.scope) : error
        case .unavailable(let seconds, let message):
            throw APIError(
                503, type: "server_error", code: "authentication_unavailable", message, retryAfterSeconds: seconds)
        }
    }

    /// Builds a Globus Auth Requirements Error, which makes the Globus SDKs log the user in again.
    ///
    /// - Parameter needsLogin: true if consent alone is not enough.
    private func loginRequirements(_ message: String, needsLogin: Bool) -> String? {
        guard let login = self.login, let scope = login.scope else { return nil }
        return JSONWriter.object {
            $0.field("code", needsLogin ? "AuthorizationRequired" : "ConsentRequired")
            $0.key("authorization_parameters")
            $0.object {
                $0.field("session_message", message)
                $0.field("required_scopes", [scope])
                if !login.policies.isEmpty { $0.field("session_required_policies", login.policies) }
                if needsLogin { $0.field("prompt", "login") }
            }
        }
    }

    /// Adds the challenge that points a 401 at the resource metadata (RFC 9728 §5.1).
    private func challenged(_ error: APIError, error code: String? = nil, scope: String? = nil) -> APIError {
        guard login != nil || !issuers.isEmpty else { return error }
        var error = error
        var challenge = #"Bearer resource_metadata="\#(url)/.well-known/oauth-protected-resource""#
        if let code { challenge += #", error="\#(code)""# }
        if let scope = scope ?? login?.scope { challenge += #", scope="\#(scope)""# }
        error.challenge = challenge
        return error
    }

    /// The range of the token within the request head.
    package func bearerToken(_ client: RequestBytes) -> Range<Int>? {
        let bytes = client.bytes
        if let value = client.head.first(.authorization) {
            guard value.count > 7, equalsFolded(UnsafeRawBufferPointer(rebasing: bytes[value].prefix(7)), "bearer ") else {
                return nil
            }
            var start = value.lowerBound + 7
            while start < value.upperBound, bytes[start] == 32 { start += 1 }
            return start < value.upperBound ? start..<value.upperBound : nil
        }
        return client.head.first(.xAPIKey).flatMap { $0.isEmpty ? nil : $0 }
    }

    /// The client's address: the connection's peer or, if that is a trusted proxy, the last `X-Forwarded-For` entry that is not one. Earlier
    /// entries can be forged.
    package func clientAddress(_ exchange: HTTPExchange) -> SocketAddress? {
        guard let peer = exchange.stream.remoteAddress else { return nil }
        guard isProxy(peer) else { return peer }
        // A proxy may extend the client's header or append its own. Either way the last entry is the nearest hop.
        let hops = exchange.texts(.xForwardedFor).flatMap { $0.split(separator: ",") }
        for hop in hops.reversed().prefix(16) {
            guard let address = SocketAddress(forwarded: hop.trimmed) else { return nil }
            if !isProxy(address) { return address }
        }
        return peer
    }

    /// Adds the caller and the data requirements to `needs`, and checks this node's federation-wide access rules. Listings call it directly,
    /// and work reaches it through `needs(under:)`.
    package func admit(_ caller: Caller?, _ needs: inout RequestNeeds, label: DataLabel = DataLabel()) throws(APIError) {
        needs.user = caller?.user
        needs.nowSeconds = wallSeconds()
        needs.blocks = meshState.blocks.current
        if !label.isEmpty || hasDataPolicy { needs.data = try demands(of: caller?.user.identity, label) }
        guard !rules.isEmpty, let refusal = self.rules.refusal(of: caller?.user.identity, nowSeconds: needs.nowSeconds)
        else { return }
        meshState.counters.forbidden.add(1, ordering: .relaxed)
        var error = APIError(403, type: "permission_error", code: "access_denied", "\(refusal)")
        if refusal.part == .authenticationAge, let user = caller?.user.identity, !user.isProgram, !user.isOpenID {
            error.loginRequirements = loginRequirements(error.message, needsLogin: true)
        }
        throw error
    }

    /// Whether the caller, with the presented key, may use the model at any site.
    package func mayUse(_ routes: ModelRoutes, _ needs: RequestNeeds, _ caller: Caller?) -> Bool {
        if let key = caller?.key, !allows(key, model: routes.id) { return false }
        if needs.blocks?.model(routes.id, nowSeconds: needs.nowSeconds) != nil { return false }
        return routes.candidates.contains { meshState.choice.policyExclusion(of: $0, for: needs) == nil }
    }

    /// A key may list any alias of a model, a model that it has replaced, or a group that it is in.
    private func allows(_ key: APIKey, model id: String) -> Bool {
        guard let names = key.limits.models else { return true }
        if names.contains(id) || names.contains(where: { currentModel($0)?.id == id }) { return true }
        let groups = names.compactMap { group(called: $0, for: key.owner.current.user) }
        return groups.contains { members(of: $0).contains { $0.id == id } }
    }

    /// Rejects a model that the caller's API key does not allow.
    package func checkKey(_ caller: Caller?, model id: String) throws(APIError) {
        guard let key = caller?.key, !allows(key, model: id) else { return }
        throw APIError(
            403, type: "permission_error", code: "key_model_not_allowed", parameter: "model",
            "this key may not be used for \(id)")
    }
}

/// Identifies the caller behind a token.
package protocol Authenticator: Sendable {
    /// Looks the token up among those that this node stores.
    ///
    /// - Parameters:
    ///   - token: as sent, without `Bearer `.
    ///   - digest: the SHA-256 of the token.
    ///   - nowSeconds: Unix time.
    func identify(_ token: UnsafeRawBufferPointer, digest: SHA256Digest, nowSeconds: UInt64) -> Authentication

    /// Asks the identity providers about a token that `identify` does not know.
    ///
    /// - Parameters:
    ///   - token: valid until the call first suspends.
    ///   - client: returns the client's network address; called only when needed.
    func introspect(_ token: UnsafeRawBufferPointer, nowSeconds: UInt64, client: () -> SocketAddress?) async
        -> Authentication
}

extension Authenticator {
    package func introspect(_ token: UnsafeRawBufferPointer, nowSeconds: UInt64, client: () -> SocketAddress?) async
        -> Authentication
    { .unknown }
}

/// Authenticates a token against, in order, the static tokens, the API keys and the identity providers.
package final class AuthenticationChain: Authenticator {
    package let tokens: Snapshot<StaticTokens>
    private let keys: KeyStore?
    private let users: LoggedInUsers?

    package init(tokens: StaticTokens, keys: KeyStore? = nil, users: LoggedInUsers? = nil) {
        self.tokens = Snapshot(tokens)
        self.keys = keys
        self.users = users
    }

    /// Replaces the static tokens, for a configuration reload.
    package func replaceTokens(with tokens: StaticTokens) { self.tokens.replace(with: tokens) }

    package func identify(_ token: UnsafeRawBufferPointer, digest: SHA256Digest, nowSeconds: UInt64) -> Authentication {
        if let caller = tokens.current.caller(digest: digest) { return .caller(caller) }
        return keys?.identify(token, digest: digest, nowSeconds: nowSeconds) ?? .unknown
    }

    package func introspect(_ token: UnsafeRawBufferPointer, nowSeconds: UInt64, client: () -> SocketAddress?) async
        -> Authentication
    {
        guard let users else { return .unknown }
        // Copy the token before suspending: the connection's buffer may move meanwhile.
        return await users.identify(Array(token), from: client()?.clientName, nowSeconds: nowSeconds, keys: keys)
    }
}

extension SocketAddress {
    /// Identifies the client behind this address: the host for IPv4, the /64 network for IPv6.
    var clientName: String {
        guard bytes.count == 16 else { return host }
        let isMapped = bytes.prefix(10).allSatisfy { $0 == 0 } && bytes[10] == 0xff && bytes[11] == 0xff
        if isMapped { return SocketAddress(bytes: Array(bytes.suffix(4)), port: 0).host }
        return SocketAddress(bytes: bytes.prefix(8) + [UInt8](repeating: 0, count: 8), port: 0).host
    }
}

/// Tokens listed in the configuration by their SHA-256: service accounts and demo tokens.
///
/// Lookup is by digest, so its timing reveals nothing about a nearly correct token.
package struct StaticTokens: Authenticator {
    private let callers: [SHA256Digest: Caller]

    package init(_ callers: [SHA256Digest: Caller]) { self.callers = callers }

    package func caller(digest: SHA256Digest) -> Caller? { callers[digest] }

    /// The proof for a `TokenChallenge`; nil if the challenge matches none of these tokens.
    package func proof(for challenge: String, api: String) -> String? {
        callers.keys.lazy.map {
            TokenChallenge(digest: $0.bytes, api: api, nonce: String(decoding: challenge.utf8.prefix(32), as: UTF8.self))
        }
        .first { constantTimeEqual(Array($0.question.utf8), Array(challenge.utf8.prefix(97))) }?.proof
    }

    package func identify(_ token: UnsafeRawBufferPointer, digest: SHA256Digest, nowSeconds: UInt64) -> Authentication {
        caller(digest: digest).map { .caller($0) } ?? .unknown
    }
}

extension SocketAddress {
    /// An entry of `X-Forwarded-For`. Azure's gateways, IIS and others add the client's port: `192.0.2.7:50312`, `[2001:db8::7]:50312`.
    init?(forwarded entry: Substring) {
        let host =
            entry.hasPrefix("[")
            ? entry.dropFirst().prefix { $0 != "]" } : entry.count { $0 == ":" } == 1 ? entry.prefix { $0 != ":" } : entry
        self.init(literal: String(host), port: 0)
    }
}
