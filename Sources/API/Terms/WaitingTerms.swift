import APITypes
import Base
import Gossip
import Routing
import Selection
import Transport
import Trust

/// Checks a request that has waited, as if it arrived now.
extension NodeAPI: TermsChecker {
    package func checkAgain(_ request: InferenceRequest) async -> RoutingFailure? {
        let inFlight = request.inFlight
        guard let user = request.needs.user, let range = bearerToken(inFlight.client) else { return nil }
        let token = UnsafeRawBufferPointer(rebasing: inFlight.client.bytes[range])
        var found = authenticator.identify(token, digest: inFlight.digest(of: token), nowSeconds: wallSeconds())
        let model = request.needs.model
        // The connection may have another request after a suspension.
        let conditions = try? RequestConditions(inFlight.client)
        if case .unknown = found { found = await authenticator.introspect(token, nowSeconds: wallSeconds()) { nil } }
        // A provider that is down has withdrawn nothing.
        if case .unavailable = found { return nil }
        do throws(APIError) {
            let holder = try caller(from: found)
            let isSame = holder.user.identity == user.identity
            let current = isSame ? user : RequestUser(holder.user.identity, endUser: user.endUser)
            let caller = Caller(user: current, role: holder.role, key: holder.key, token: holder.token)
            var needs = RequestNeeds(model: model)
            try admit(caller, &needs)
            try checkKey(caller, model: model)
            _ = try project(under: RequestTerms(caller, conditions ?? RequestConditions()))
            request.needs.user = current
            return nil
        } catch {
            guard let block = withdrawal(of: user, key: request.key) else { return RoutingFailure(refusing: error) }
            return RoutingFailure(block, at: meshState.me)
        }
    }

    /// The block with which a purge, a removal or a revocation ends requests. It may reach a worker after the credential has gone, and the
    /// client's error must not depend on that.
    private func withdrawal(of user: RequestUser, key: String?) -> Block? {
        let now = wallSeconds()
        if let block = meshState.blocks.current?.user(of: user, nowSeconds: now) { return block }
        guard let keys else { return nil }
        let identity = user.identity
        if identity.localUserID != nil, keys.currentToken(of: identity) == nil { return .removal(of: identity) }
        if let key, case .unknown = keys.identify(id: key, nowSeconds: now) { return .revocation(ofKey: key) }
        return nil
    }
}

extension RoutingFailure {
    fileprivate init(refusing error: APIError) {
        self.init(.forbidden, status: error.status, error.message)
        self.upstreamResponse = (error.status, "application/json", Array(error.body.utf8))
    }
}
