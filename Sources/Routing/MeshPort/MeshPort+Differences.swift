import Gossip
import Selection
import Transport
import Trust

/// Rebuilds and keeps the bodies of distant nodes.
extension MeshPort {
    static let unknownBase = HTTPSyntaxError(status: 409, reason: "this node cannot rebuild the body; send it in full")

    /// Reads the headers of a request that has `Meshnode-Keep`.
    ///
    /// - Throws: if the body is a difference from one that this user has not sent through this peer.
    @inline(never)
    func transfer(_ exchange: HTTPExchange, of user: RequestUser?, from peer: NodeID) throws(HTTPSyntaxError)
        -> ReceivedTransfer
    {
        let label = exchange.text(named: "meshnode-keep") ?? ""
        let owner = user.flatMap {
            forwardedRestrictions(exchange).isCacheable ? BodyOwner($0.identity, label: label, peer: peer) : nil
        }
        guard let text = exchange.text(named: "meshnode-base") else { return ReceivedTransfer(owner: owner, base: nil) }
        guard let owner, let base = SHA256Digest(hex: text),
            state.bodies.body(base, of: owner, now: exchange.stream.now) != nil
        else { throw Self.unknownBase }
        return ReceivedTransfer(owner: owner, base: base)
    }

    /// Replaces a difference with the body that it stands for, and keeps the body.
    ///
    /// - Returns: the body's range in the exchange's bytes.
    @inline(never)
    func complete(_ transfer: ReceivedTransfer, _ range: Range<Int>, _ exchange: HTTPExchange) async throws(HTTPSyntaxError)
        -> Range<Int>
    {
        guard let owner = transfer.owner else { return range }
        let (cache, received) = (state.bodies, UnsafeRawBufferPointer(rebasing: exchange.headBytes[range]))
        func keep(_ body: [UInt8], _ digest: SHA256Digest, superseding base: SHA256Digest?) {
            // A block that came during the upload has emptied the cache already.
            guard cache.accepts(size: body.count), !isBlocked(exchange.inFlight) else { return }
            cache.keep(body, digest, for: owner, superseding: base, now: exchange.stream.now)
            transfer.isKept = true
        }
        guard let baseDigest = transfer.base else {
            guard cache.accepts(size: received.count) else { return range }
            let (body, digest) = await offLoop(.scanning(received.count)) { (Array(received), Digest.sha256(received)) }
            keep(body, digest, superseding: nil)
            return range
        }
        guard let base = cache.body(baseDigest, of: owner, now: exchange.stream.now) else { throw Self.unknownBase }
        let size = WorkSize.scanning(received.count + base.count)
        guard let difference = await offLoop(size, { BodyDifference(parsing: received, baseSize: base.count) }) else {
            throw Self.unknownBase
        }
        try exchange.reserveBody(size: difference.size, limit: bodyLimit)
        guard let (body, digest) = await offLoop(size, { difference.rebuild(received, on: base) }) else {
            throw Self.unknownBase
        }
        let rebuilt = try exchange.replaceBody(with: body)
        keep(body, digest, superseding: difference.supersedes(baseOf: base.count) ? baseDigest : nil)
        return rebuilt
    }
}
