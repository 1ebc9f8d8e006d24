import Base
import Gossip
import Selection
import Transport

/// Speaks to other nodes in a user's name, and probes their load. Inference requests go through `Forwarder`.
public final class PeerClient: Sendable {
    private let state: MeshState
    /// Signs user identities for serving sites. If nil, those sites reject requests for restricted models.
    private let asserter: IdentityAsserter?

    init(state: MeshState, asserter: IdentityAsserter?) {
        self.state = state
        self.asserter = asserter
    }

    /// Number of identity assertions signed.
    public var identitiesSigned: Int { asserter?.signatures ?? 0 }

    /// The identity assertion for a candidate's site, signed with the key of the link that carries it. Nil if there is no user or no signing key.
    @inline(never)
    func assertion(
        of request: InferenceRequest, for candidate: Candidate, over stream: Stream
    ) -> [UInt8]? {
        guard let asserter, let user = request.needs.user else { return nil }
        return asserter.assertion(
            of: user.identity, for: candidate.node.siteName, rules: candidate.variant.access, project: request.project,
            endUser: user.endUser, nowSeconds: wallSeconds(), link: stream.contextName)
    }

    /// The header that shows a node of this site that this one has the site's secret. Empty for any other node.
    @inline(never)
    func replicaFields(for node: NodeID, over stream: Stream) -> [(StaticString, String)] {
        guard node.siteName == state.me.site, let proofs = state.replicaProofs, let binding = stream.channelBinding else {
            return []
        }
        return [(ReplicaProofs.field, proofs.ofRequest(on: binding))]
    }

    /// Sends a user's request to another node, on one of its `MeshRoute`s for users.
    ///
    /// - Parameters:
    ///   - limit: maximum size of the response, in bytes.
    ///   - deadline: the deadline for the whole exchange, in monotonic nanoseconds.
    /// - Throws: if the node is unreachable or does not respond in time.
    public func ask(
        _ node: NodeID, _ path: StaticString, _ body: [UInt8], for user: RequestUser, limit: Int,
        reservation: Reservation? = nil, deadline: UInt64,
        _ worker: WorkerContext
    ) async throws(TransportError) -> BufferedHTTPResponse {
        if let block = state.blocks.current?.matchingBlock(sendingTo: node, nowSeconds: wallSeconds()) {
            throw TransportError(.connectionLost, block.message(at: state.me))
        }
        guard let upstream = state.view.upstream(of: node) else {
            throw TransportError(.connectionLost, "its address is unknown")
        }
        return try await worker.pool.request(
            upstream, method: "POST", target: path.description, fields: [("Content-Type", "application/json")], body: body,
            limit: limit, reservation: reservation, deadline: deadline,
            checkPeer: { (stream) throws(TransportError) in try stream.checkPeer(is: node) },
            identify: { stream -> [(StaticString, String)] in
                guard
                    let token = asserter?.assertion(
                        of: user.identity, for: node.siteName, rules: [], endUser: user.endUser, nowSeconds: wallSeconds(),
                        link: stream.contextName)
                else { return [] }
                return [("Meshnode-Identity", String(decoding: token, as: UTF8.self))]
                    + replicaFields(for: node, over: stream)
            })
    }

    private static let probeTimeoutNanoseconds: UInt64 = 2_000_000_000

    /// Sends load probes to candidates without waiting for the responses.
    ///
    /// - Parameter claimed: the bit mask from `Choice.claimProbes`.
    func probe(_ claimed: UInt64, of routes: ModelRoutes, from context: WorkerContext) {
        Shortlist.forEach(in: claimed) { index in
            guard case .peer(let upstream) = routes.targets[index] else { return }
            let candidate = routes.candidates[index]
            context.spawn { context in
                let response = try? await context.pool.request(
                    upstream, method: "POST", target: MeshWire.loadPath.description, fields: [("Meshnode-Work", "1")],
                    body: Array(candidate.variant.id.utf8),
                    limit: 1024, deadline: context.loop.now &+ Self.probeTimeoutNanoseconds,
                    checkPeer: { (stream) throws(TransportError) in try stream.checkPeer(is: candidate.node) })
                let lines = response?.body.split(separator: UInt8(ascii: "\n")) ?? []
                guard let report = lines.first?.withUnsafeBytes({ LoadReport($0) }) else { return }
                if let work = lines.dropFirst().first?.withUnsafeBytes({ WorkReport($0) }) {
                    candidate.load.update(work, now: context.loop.now)
                }
                candidate.load.probeAnswered(
                    slots: report.slots, running: report.running, waiting: report.waiting, now: context.loop.now)
                self.state.counters.probes.increment()
            }
        }
    }
}
