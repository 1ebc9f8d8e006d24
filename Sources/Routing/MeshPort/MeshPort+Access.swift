import CLinux
import Gossip
import Transport

extension MeshPort {
    enum Admission {
        /// The user, where the entry node said who that is.
        case admitted(RequestUser?)
        /// Refused, and answered.
        case answered
    }

    /// Checks who the user is, and what this node's own configuration says of the model and of the data, whatever the entry node
    /// let pass.
    ///
    /// - Parameter link: with the peer's federation, where that is another: its rule stands beside the model's own.
    @inline(never)
    func admit(
        _ exchange: HTTPExchange, to model: LocalModel, from peer: NodeID, link: LinkedFederation? = nil
    ) async -> Admission {
        let variant = model.variant
        let nowSeconds = mesh_realtime_ns() / 1_000_000_000
        let user: RequestUser?
        do throws(IdentityRefusal) {
            if variant.highAssurance {
                throw IdentityRefusal.highAssurance(api: router.view.mesh[router.me]?.identity?.api)
            }
            user = try identify(exchange, peer, nowSeconds)
        } catch {
            router.counters.identitiesRefused.increment()
            refusals(peer, "\(error.code) for the model \(model.id): \(error.message)")
            await forbid(exchange, error.status, type: error.type, code: error.code, "\(model.id): \(error.message)")
            return .answered
        }
        let rules = link?.rule.map { variant.access + [$0] } ?? variant.access
        if let refusal = rules.refusal(of: user?.identity, nowSeconds: nowSeconds) {
            refusals(peer, "a user of the model \(model.id): \(refusal)")
            await forbid(exchange, .forbidden, "\(model.id) is not for you: \(refusal)")
            return .answered
        }
        if let refusal = dataRefusal(exchange, variant, from: peer) {
            refusals(peer, "data for the model \(model.id): \(refusal)")
            await forbid(exchange, .dataPolicy, "\(model.id) at site \(router.me.site): \(refusal)")
            return .answered
        }
        return .admitted(user)
    }

    /// Checks who the user is for whom a peer asks something that is no model's.
    func admitUser(_ exchange: HTTPExchange, from peer: NodeID) async -> Admission {
        let nowSeconds = mesh_realtime_ns() / 1_000_000_000
        do throws(IdentityRefusal) {
            guard let user = try identify(exchange, peer, nowSeconds) else { throw .missing }
            let block = router.blocks.current?.against(
                user: user.identity, key: nil, model: "", from: peer, nowSeconds: nowSeconds)
            guard let block else { return .admitted(user) }
            await refuse(exchange, block, nil)
        } catch {
            router.counters.identitiesRefused.increment()
            refusals(peer, "\(error.code) for a question: \(error.message)")
            await forbid(exchange, error.status, type: error.type, code: error.code, error.message)
        }
        return .answered
    }

    /// Every request says who its user is. Without somebody to check it nothing is believed, and only what is open to all is open.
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

    /// What this site's own policy says of data that bears the labels the entry node tells.
    private func dataRefusal(_ exchange: HTTPExchange, _ variant: Variant, from peer: NodeID) -> DataRefusal? {
        guard exchange.request.head.first(named: "meshnode-data-class", in: exchange.headBytes) != nil else { return nil }
        // Of two fields one might be overlooked: all count.
        let classes = exchange.texts(named: "meshnode-data-class").flatMap(dataClassNames)
        return data.demands(told: Array(classes.prefix(DataClass.allowed + 1))).refusal(
            by: variant, at: router.me.site, isAway: peer.siteName != router.me.site)
    }

    private func forbid(_ exchange: HTTPExchange, _ kind: RoutingFailure.Kind, _ message: String) async {
        router.counters.forbidden.increment()
        await forbid(exchange, 403, type: "permission_error", code: kind.rawValue, message)
    }

    private func forbid(_ exchange: HTTPExchange, _ status: Int, type: String, code: String, _ message: String) async {
        let body = errorBody(message, type: type, code: code)
        await exchange.respond(status: status, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", code)
        }
    }
}

/// The names in a `Mesh-Data-Class` field, which is a list (RFC 9110 §5.6.1); no name holds a blank.
public func dataClassNames(_ text: String) -> [String] {
    text.split { $0 == "," || $0 == " " || $0 == "\t" }.map(String.init)
}
