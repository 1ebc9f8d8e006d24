import Base
import Globus
import Gossip
import Routing
import Storage
import Synchronization
import Transport
import Trust

extension NodeAPI {
    /// `POST /resource_server/api/meshnode/batch/{id}`: our batch function tells how far it is, and is told whether to go on.
    func takeBatchReport(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        guard let id = KeptID(String(exchange.path.dropFirst(SiteBatches.reportPath.utf8.count))), id.kind == .siteBatch,
            id.keeper == router.me, let batches = facts.siteBatches
        else {
            callbackCounters.unknown.add(1, ordering: .relaxed)
            return await refuse(exchange, 404, "unknown_batch", "this node has no batch of this name")
        }
        guard let range = bearerToken(exchange.request) else {
            callbackCounters.refused.add(1, ordering: .relaxed)
            return await refuse(exchange, 401, "wrong_batch_token", "the batch's token is missing")
        }
        let token = Array(exchange.headBytes[range])
        let report: WireValue
        do throws(HTTPSyntaxError) {
            let body = try await exchange.readBody(limit: SiteBatches.reportBytes)
            guard let value = try? WireJSON.parse(Array(exchange.headBytes[body])) else {
                throw HTTPSyntaxError(status: 400, reason: "the body is no JSON")
            }
            report = value
        } catch { return await refuse(exchange, error.status, "bad_request", error.reason) }
        switch try await batches.hear("\(id)", token: token, report, refusal: refusal) {
        case .goOn: await call.json(#"{"stop":false}"#)
        case .stop: await call.json(#"{"stop":true}"#)
        case .stranger:
            callbackCounters.refused.add(1, ordering: .relaxed)
            await refuse(exchange, 401, "wrong_batch_token", "the batch's token is wrong")
        }
    }

    /// Why a batch may not go on, which may take days: its user, site, model or static token was blocked or taken away since it began.
    private func refusal(of batch: SiteBatch) -> String? {
        let identity = UserIdentity(subject: batch.owner.subject, username: batch.owner.username)
        let (entry, now) = (NodeID(batch.entry) ?? router.me, Self.nowSeconds)
        if let blocks = router.blocks.current,
            let block = blocks.user(identity, nowSeconds: now) ?? blocks.model(batch.model, nowSeconds: now)
                ?? (entry == router.me
                    ? blocks.key(nil, of: identity, nowSeconds: now) : blocks.peer(entry, nowSeconds: now))
        {
            return block.message(at: router.me)
        }
        guard identity.isStatic, entry == router.me, let keys = facts.keys else { return nil }
        // An earlier version did not write the token down: any of its name will do.
        if let known = keys.staticToken(identity.staticName), known.bytes == batch.token ?? known.bytes { return nil }
        return "the token by which this was made is not valid any more"
    }
}
