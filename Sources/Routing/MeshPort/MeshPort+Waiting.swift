import APITypes
import Gossip
import LocalModels
import Selection
import Transport

/// Requests from other nodes that cannot start at once.
extension MeshPort {
    /// Waits for the request's quota and slot, also across reloads.
    ///
    /// - Returns: the model that has admitted it; nil if it was refused.
    @inline(never)
    func wait(
        _ request: InferenceRequest, _ first: LocalModel, _ fields: PeerFields, from peer: NodeID, link: LinkedFederation?,
        _ exchange: HTTPExchange
    ) async -> LocalModel? {
        var model = first
        var hasTried = !request.lacksQuota
        while true {
            var ended: Attempt?
            if request.lacksQuota {
                ended = await local.waiting.awaitQuota(of: request, mayWait: fields.mayQueue).map(Attempt.failed)
            } else {
                if !hasTried, local.enterNow(model, request, queues: fields.mayQueue) { return model }
                ended = await local.queue(request, at: model, fields.mayQueue, from: peer.siteName)
                if ended == nil { return model }
            }
            switch request.takeRecall() {
            case .again: ended = nil
            case .refused(let failure): ended = .refused(retryAfterSeconds: failure.retryAfterSeconds ?? 1)
            case nil: break
            }
            if let ended {
                await refuse(exchange, model, withoutSlot: ended, request)
                return nil
            }
            guard let current = await checkAgain(request, fields, from: peer, link: link, exchange) else { return nil }
            model = current
            hasTried = false
        }
    }

    /// Applies the present settings to a request that has waited.
    ///
    /// - Returns: its model as it is now; nil if it was refused.
    private func checkAgain(
        _ request: InferenceRequest, _ fields: PeerFields, from peer: NodeID, link: LinkedFederation?,
        _ exchange: HTTPExchange
    ) async -> LocalModel? {
        guard let model = offered(fields.model, link) else {
            await refuse(exchange, nil, "no_such_model")
            return nil
        }
        do throws(IdentityRefusal) { try checkAssurance(of: model) } catch {
            await refuse(exchange, peer, error, at: model)
            return nil
        }
        guard await permits(exchange, request.inFlight.user, to: model, from: peer, link: link, mustStay: fields.mustStay)
        else {
            return nil
        }
        if let reason = reasonToRefuse(model, to: peer, exchange) {
            await refuse(exchange, model, reason)
            return nil
        }
        do throws(HTTPSyntaxError) {
            if request.needs.data.hasURLs { try checkFetching(for: request, by: model) }
            return model
        } catch { await refuse(exchange, model, body: error) }
        return nil
    }
}
