import APITypes
import Base
import CLinux
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

extension MeshPort {
    enum Admission {
        /// Carries the user, if the entry node asserted one.
        case admitted(RequestUser?)
        /// Rejected, and the error response was sent.
        case rejected
    }

    /// Verifies the user and applies this node's own access and data policies, whatever the entry node allowed.
    ///
    /// - Parameter link: the link with the peer's federation, if that is another one. Its rule applies in addition to the model's.
    /// - Parameter mustStay: see `PeerFields.mustStay`.
    @inline(never)
    func admit(
        _ exchange: HTTPExchange, to model: LocalModel, from peer: NodeID, link: LinkedFederation? = nil,
        mustStay: Bool = false
    ) async -> Admission {
        let user: RequestUser?
        do throws(IdentityRefusal) {
            try checkAssurance(of: model)
            user = try identify(exchange, peer, wallSeconds())
        } catch {
            await refuse(exchange, peer, error, at: model)
            return .rejected
        }
        return await permits(exchange, user, to: model, from: peer, link: link, mustStay: mustStay)
            ? .admitted(user) : .rejected
    }

    /// Whether a request comes from a node of this site that has proved the site's secret.
    func isFromReplica(_ exchange: HTTPExchange, _ peer: NodeID) -> Bool {
        peer.siteName == state.me.site && state.replicaProofs?.isProven(exchange) == true
    }

    func checkAssurance(of model: LocalModel) throws(IdentityRefusal) {
        if model.served.variant.highAssurance { throw .highAssurance(api: state.view.mesh[state.me]?.identity?.api) }
    }

    @inline(never)
    func refuse(_ exchange: HTTPExchange, _ peer: NodeID, _ error: IdentityRefusal, at model: LocalModel) async {
        state.counters.identitiesRefused.increment()
        refusals(peer, "\(error.code) for the model \(model.id): \(error.message)")
        await forbid(exchange, error.status, type: error.type, code: error.code, "\(model.id): \(error.message)")
    }

    /// Applies the access and data policies to a verified user. Returns false if the request was refused.
    @inline(__always)
    func permits(
        _ exchange: HTTPExchange, _ user: RequestUser?, to model: LocalModel, from peer: NodeID, link: LinkedFederation?,
        mustStay: Bool
    ) async -> Bool {
        let served = model.served
        let rules = link?.rule.map { served.variant.access + [$0] } ?? served.variant.access
        if !rules.isEmpty, let refusal = rules.refusal(of: user?.identity, nowSeconds: wallSeconds()) {
            refusals(peer, "a user of the model \(model.id): \(refusal)")
            await forbid(exchange, .forbidden, "\(model.id) is not available to you: \(refusal)")
            return false
        }
        if let refusal = dataRefusal(exchange, served, from: peer, mustStay: mustStay) {
            refusals(peer, "data for the model \(model.id): \(refusal)")
            await forbid(exchange, .dataPolicy, "\(model.id) at site \(state.me.site): \(refusal)")
            return false
        }
        return true
    }

    /// Verifies the user of a peer's request that is not for a model.
    func admitUser(_ exchange: HTTPExchange, from peer: NodeID) async -> Admission {
        let nowSeconds = wallSeconds()
        do throws(IdentityRefusal) {
            guard let user = try identify(exchange, peer, nowSeconds) else { throw .missing }
            let block = state.blocks.current?.matchingBlock(
                user: user, key: nil, model: "", from: peer, nowSeconds: nowSeconds)
            guard let block else { return .admitted(user) }
            await refuse(exchange, block, nil)
        } catch {
            state.counters.identitiesRefused.increment()
            refusals(peer, "\(error.code) for a query: \(error.message)")
            await forbid(exchange, error.status, type: error.type, code: error.code, error.message)
        }
        return .rejected
    }

    /// Every request must carry an identity assertion. Without a verifier, none is trusted and only unrestricted models are accessible.
    private func identify(
        _ exchange: HTTPExchange, _ peer: NodeID, _ nowSeconds: UInt64
    ) throws(IdentityRefusal) -> RequestUser? {
        guard let identities else { return nil }
        guard let range = exchange.request.head.first(named: "meshnode-identity", in: exchange.headBytes) else {
            throw .missing
        }
        let token = UnsafeRawBufferPointer(rebasing: exchange.headBytes[range])
        return try identities.verify(token, from: peer, nowSeconds: nowSeconds)
    }

    /// Applies this site's policy to the restrictions that the entry node reports. That node may have an old catalog.
    private func dataRefusal(_ exchange: HTTPExchange, _ served: ServedVariant, from peer: NodeID, mustStay: Bool)
        -> DataRefusal?
    {
        guard mustStay || exchange.request.head.first(named: "meshnode-data-class", in: exchange.headBytes) != nil else {
            return nil
        }
        return forwardedRestrictions(exchange, mustStay: mustStay).refusal(
            by: served.variant, at: state.me.site, isRemote: peer.siteName != state.me.site)
    }

    func forwardedRestrictions(_ exchange: HTTPExchange, mustStay: Bool = false) -> DataRestrictions {
        // Read all headers with this name, so that none is overlooked.
        let classes = exchange.texts(named: "meshnode-data-class").flatMap(dataClassNames)
        var restrictions = data.demands(forwarded: Array(classes.prefix(DataClass.allowed + 1)))
        if mustStay { restrictions.restrictSites(at: [state.me.site]) }
        return restrictions
    }

    func forbid(_ exchange: HTTPExchange, _ kind: RoutingFailure.Kind, _ message: String) async {
        state.counters.forbidden.increment()
        await forbid(exchange, 403, type: "permission_error", code: kind.rawValue, message)
    }

    private func forbid(_ exchange: HTTPExchange, _ status: Int, type: String, code: String, _ message: String) async {
        let body = errorBody(message, type: type, code: code)
        await exchange.respond(status: status, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", code)
        }
    }
}

/// The names in a `Mesh-Data-Class` header, which is a list (RFC 9110 §5.6.1). Names contain no whitespace.
public func dataClassNames(_ text: String) -> [String] {
    text.split { $0 == "," || $0 == " " || $0 == "\t" }.map(String.init)
}

extension MeshPort {
    /// Whether a block applies to a peer's request. Call this after registering the request, so that later blocks find it.
    func isBlocked(_ inFlight: InFlightRequest) -> Bool {
        guard let blocks = state.blocks.current else { return false }
        inFlight.applyBlocks(blocks, me: state.me, nowSeconds: wallSeconds())
        return inFlight.isEndedByBlock
    }

    /// Refuses with the block's own code, which the entry node understands.
    @inline(never)
    func refuse(_ exchange: HTTPExchange, _ block: Block, _ model: LocalModel?) async {
        state.counters.refusals.increment()
        let failure = RoutingFailure(block, at: state.me)
        let code = failure.kind.rawValue
        let body = errorBody(failure.message, type: "permission_error", code: code)
        await exchange.respond(status: 403, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", code)
            if let model { $0.reportLoad(of: model) }
        }
    }

    // Quotas for other sites' users. Together with the gate's fair queueing, they give each site its fair share.

    /// Counts a peer's request against this site's peer quotas.
    @inline(never)
    func claimQuotas(for request: InferenceRequest, from peer: NodeID, mayWait: Bool) async throws(QuotaRefusal) {
        guard let claim = state.quotaClaim(for: request, from: peer, parent: request.inFlight.parentModel) else { return }
        try await claim.arrive(mayWait: mayWait)
        request.quota = claim
    }

    /// Rejects before queueing, as if no slot were free. The entry node reports the reason to its client.
    @inline(never)
    func refuse(_ exchange: HTTPExchange, _ model: LocalModel, _ refusal: QuotaRefusal, _ request: InferenceRequest) async {
        // The entry node sends it again to wait, if no other site has room.
        if refusal.reason == .busy, request.priority == .interactive { return await refuse(exchange, model, "full") }
        state.counters.refusals.increment()
        let body = Dialect.openAI.error(
            status: 429, type: refusal.type, code: refusal.code, parameter: nil, message: refusal.message)
        await exchange.respond(status: 503, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", MeshWire.overQuota)
            if let seconds = refusal.retryAfterSeconds { $0.field("Retry-After", seconds) }
            $0.reportLoad(of: model)
        }
    }
}

extension MeshPort {
    /// Serves a node of a linked federation, which may only list, start and use the models offered to it, and compare accounts.
    @inline(never)
    func handleLinked(_ exchange: HTTPExchange, _ peer: NodeID, of federation: String) async {
        guard let link = linked.first(where: { $0.federation == federation }) else {
            exchange.closesAfter = true
            return await sendError(exchange, 403, "not_linked", "this node is not linked with the federation \(federation)")
        }
        if exchange.withPath({ MeshWire.equal($0, LinkList.path) }) {
            do throws(HTTPSyntaxError) {
                _ = try await exchange.readBody(limit: 1024)
            } catch { return await sendError(exchange, error.status, "bad_body", error.reason) }
            let list = link.list(of: state.view.mesh, as: self.federation)
            return await exchange.respond(status: 200, contentType: "application/json", body: list.encode())
        }
        for route in InferenceRoute.allCases where exchange.withPath({ MeshWire.equal($0, route.path) }) {
            return await serve(exchange, route, peer, link: link)
        }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.startPath) }) { return await start(exchange, peer, link: link) }
        for route in routes where route.isForLinked && exchange.withPath({ MeshWire.equal($0, route.path) }) {
            return await serve(exchange, by: route, peer)
        }
        await sendError(exchange, 403, "not_for_linked", "a linked federation may use only the models offered to it")
    }
}
