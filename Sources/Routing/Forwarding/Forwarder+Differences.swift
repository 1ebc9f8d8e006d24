import APITypes
import Gossip
import LocalModels
import Selection
import Synchronization
import Transport
import Trust

/// Sends a distant node only what it does not have.
extension Forwarder {
    /// Returns nil if the request is to be sent as it is.
    @inline(never)
    func cachedTransfer(of request: InferenceRequest, to peer: Candidate) async -> CachedTransfer? {
        // A batch's lines would displace its owner's conversations.
        guard BodyCache.sizes.contains(request.bodyBytes.count), request.attempt.form.route.generatesText,
            request.priority == .interactive, request.needs.data.isCacheable, let user = request.needs.user
        else { return nil }
        let label = request.key.map { String(Digest.hex(Digest.sha256(cacheSecret + $0.utf8)).prefix(32)) } ?? "0"
        let (owner, now) = (BodyOwner(user.identity, label: label, peer: peer.node), request.loop.now)
        let (bases, memory) = (state.bodies.outlines(of: owner, now: now), request.inFlight.client.memory)
        let (original, splices) = (request.bodyBytes, request.attempt.form.allChanges(model: peer.variant.id))
        return try? await offLoop(.scanning(original.count * 2)) { () throws(MemoryShortage) in
            let body = try GeneratedBody(original, with: splices, charging: memory)
            defer { withExtendedLifetime(body) {} }
            let pieces = BodyOutline.pieces(of: body.bytes)
            let transfer = CachedTransfer(BodyOutline(body.bytes, pieces), of: owner, sentAt: now)
            let differences = bases.map { (base: $0, BodyDifference(pieces, from: $0)) }
            // A small saving is not worth the risk of a miss.
            guard let (base, best) = differences.max(by: { $0.1.copiedBytes < $1.1.copiedBytes }),
                best.copiedBytes >= max(best.size / 8, BodyCache.sizes.lowerBound / 2)
            else { return transfer }
            let reservation = try memory.reserve(best.encodedSize)
            transfer.difference = CachedTransfer.Difference(
                bytes: try GeneratedBody(best.encoded(body.bytes, transfer.outline.digest), reservation),
                base: base.digest, supersedesBase: best.supersedes(baseOf: base.size))
            return transfer
        }
    }

    /// Learns from a response what the peer has. Returns true if the connection was released and the body must be sent again in full.
    @inline(never)
    func isMiss(_ transfer: CachedTransfer, _ status: Int, _ connection: HTTPClientConnection, _ request: InferenceRequest)
        async -> Bool
    {
        let difference = transfer.difference
        if connection.head.first(named: "meshnode-kept", in: connection.headBytes) != nil {
            let superseded = difference?.supersedesBase == true ? difference?.base : nil
            state.bodies.remember(transfer.outline, for: transfer.owner, superseding: superseded, sentAt: transfer.sentAt)
            if let difference {
                state.bodies.savedBytes.add(max(transfer.outline.size - difference.bytes.bytes.count, 0), ordering: .relaxed)
            }
            return false
        }
        guard difference != nil, status == 409 else { return false }
        state.bodies.forgetOutlines(of: transfer.owner)
        state.bodies.misses.increment()
        transfer.difference = nil
        await drain(connection)
        request.worker.pool.release(connection, for: request.cancellation)
        return true
    }
}
