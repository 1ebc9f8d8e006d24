import Base
import CLinux
import Gossip
import Routing
import Synchronization
import Transport

extension NodeAPI {
    static var nowSeconds: UInt64 { mesh_realtime_ns() / 1_000_000_000 }

    /// Who makes a request.
    func identify(_ call: HTTPCall) async throws(APIError) -> Caller {
        let exchange = call.exchange
        guard let range = bearerToken(exchange.request) else { throw missingToken() }
        let token = UnsafeRawBufferPointer(rebasing: exchange.headBytes[range])
        let found = await authenticator.identify(token, nowSeconds: Self.nowSeconds) { clientAddress(exchange) }
        return try caller(of: exchange, found)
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
        switch found {
        case .caller(let caller):
            if let key = caller.key, !key.allows(clientAddress(exchange)) {
                throw APIError(
                    403, type: "permission_error", code: "key_network_not_allowed",
                    "this key may not be used from your network address")
            }
            return caller
        case .unknown:
            throw challenged(
                APIError(401, type: "authentication_error", code: "invalid_token", "this token is not known here"),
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

    /// A Globus Auth Requirements Error, by which Globus's SDKs log their user in again.
    ///
    /// - Parameter needsLogin: consent alone does not help.
    private func loginRequirements(_ message: String, needsLogin: Bool) -> String? {
        guard let login = facts.login, let scope = login.scope else { return nil }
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

    /// Says with a 401 where to learn what token is wanted (RFC 9728 §5.1).
    private func challenged(_ error: APIError, error code: String? = nil, scope: String? = nil) -> APIError {
        guard facts.login != nil || !facts.issuers.isEmpty else { return error }
        var error = error
        var challenge = #"Bearer resource_metadata="\#(facts.apiURL)/.well-known/oauth-protected-resource""#
        if let code { challenge += #", error="\#(code)""# }
        if let scope = scope ?? facts.login?.scope { challenge += #", scope="\#(scope)""# }
        error.challenge = challenge
        return error
    }

    /// Where the token stands in the head.
    func bearerToken(_ client: RequestBytes) -> Range<Int>? {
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

    /// The client's address: the connection's, or, where that is a declared proxy's, the last in `X-Forwarded-For` that is
    /// not one. What stands before that anyone may have written.
    func clientAddress(_ exchange: HTTPExchange) -> SocketAddress? {
        guard let peer = exchange.stream.remoteAddress, facts.isProxy(peer) else { return exchange.stream.remoteAddress }
        // A proxy may add to the client's field or append one of its own: the last of all is the nearest.
        let hops = exchange.texts(.xForwardedFor).flatMap { $0.split(separator: ",") }
        for hop in hops.reversed().prefix(16) {
            guard let address = SocketAddress(literal: String(hop.trimmed), port: 0) else { return nil }
            if !facts.isProxy(address) { return address }
        }
        return peer
    }

    /// Puts who asks, and what their data asks, into what is needed, having checked the rule that this node has for the whole
    /// federation. To be called for whatever leads to a model: requests, listings, batches.
    ///
    /// - Parameter dataClasses: labels that the request bears.
    func admit(_ caller: Caller?, _ needs: inout RequestNeeds, dataClasses: [String] = []) throws(APIError) {
        needs.user = caller?.user
        needs.nowSeconds = Self.nowSeconds
        needs.blocks = router.blocks.current
        needs.data = try demands(of: caller?.user.identity, dataClasses)
        guard !facts.rules.isEmpty,
            let refusal = facts.rules.refusal(of: caller?.user.identity, nowSeconds: needs.nowSeconds)
        else { return }
        router.counters.forbidden.add(1, ordering: .relaxed)
        var error = APIError(403, type: "permission_error", code: "access_denied", "\(refusal)")
        if refusal.part == .authenticationAge, let user = caller?.user.identity, !user.isProgram, !user.isOpenID {
            error.loginRequirements = loginRequirements(error.message, needsLogin: true)
        }
        throw error
    }

    /// Whether the caller may use a model anywhere, with the key that was brought.
    func mayUse(_ routes: ModelRoutes, _ needs: RequestNeeds, _ caller: Caller?) -> Bool {
        if let key = caller?.key, !allows(key, model: routes.id) { return false }
        if needs.blocks?.model(routes.id, nowSeconds: needs.nowSeconds) != nil { return false }
        return routes.candidates.contains { router.choice.policyExclusion(of: $0, for: needs) == nil }
    }

    /// A key may have been made for any name of a model, or for one that it has succeeded.
    private func allows(_ key: APIKey, model id: String) -> Bool {
        guard let names = key.limits.models else { return true }
        return names.contains(id) || names.contains { currentRoutes(of: $0)?.id == id }
    }

    /// Holds a request to the models of its key.
    func checkKey(_ caller: Caller?, model id: String) throws(APIError) {
        guard let key = caller?.key, !allows(key, model: id) else { return }
        throw APIError(
            403, type: "permission_error", code: "key_model_not_allowed", parameter: "model",
            "this key may not be used for \(id)")
    }
}
