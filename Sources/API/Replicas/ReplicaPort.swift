import APITypes
import Base
import Gossip
import Routing
import Transport
import Trust

/// Serves the other replicas on the mesh port. A certificate of the site is not enough: each request must prove the site's secret.
struct ReplicaPort: HTTPHandler {
    /// The request that carries nothing but a proof, and is answered with one.
    static let greeting = "hello"
    static let wrongProofStatus = 401
    /// For a question that this node does not know, or cannot answer now.
    static let unansweredStatus = 501

    let replicas: Replicas
    let proofs: ReplicaProofs

    func refused(_ error: TransportError, from address: SocketAddress?) {}

    func handle(_ exchange: HTTPExchange) async {
        guard let peer = exchange.stream.peerIdentity as? NodeID, peer.siteName == replicas.me.site,
            let binding = exchange.stream.channelBinding, proofs.isProven(exchange)
        else {
            return await exchange.refuse(Self.wrongProofStatus, "not_a_replica", "the proof of the site's secret is wrong")
        }
        replicas.members.withLock { $0.onHeard(from: peer) }
        let name = String(exchange.path.dropFirst(MeshPort.replicaPath.count))
        if name == Self.greeting {
            return await exchange.respond(status: 200, contentType: "text/plain", body: proofs.ofResponse(on: binding))
        }
        let registry = replicas.registry.current
        if let serve = registry.passedRequests[name] { return await serve(exchange) }
        let body: [UInt8]
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: ReplicaLink.maxMessageBytes)
            body = Array(exchange.headBytes[range])
        } catch { return await exchange.refuse(error.status, "bad_body", error.reason) }
        let answer = Task.detached { [replicas] in
            await replicas.awaitStores()
            return await registry.handlers[name]?(body, peer)
        }
        guard let answer = await answer.value else {
            return await exchange.refuse(Self.unansweredStatus, "unanswered", "this replica cannot answer that")
        }
        await exchange.respond(status: 200, contentType: "application/json", body: answer)
    }
}
