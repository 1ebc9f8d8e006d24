import APITypes
import Base
import CLinux
import Gossip
import Routing
import Synchronization
import Transport
import Trust

/// A request with an `Idempotency-Key` runs at the replica that has seen it first. The others fetch its response from there.
extension NodeAPI {
    /// The answer is empty, or has the digest of the request's body.
    private static let holdsKey = ReplicaQuestion<IdempotentRequests.Name, [String]>("idempotencyKey")
    private static let replayRequest = "replay"
    private static let maxNameBytes = 131_072
    /// A response may be dropped, or its replica may fail, just after that has said that it has it.
    private static let maxReplayAttempts = 3
    private static let keepAliveNanoseconds: UInt64 = 2_000_000_000
    /// How long the other replica may be silent before its response begins, and after that.
    private static let headSilenceNanoseconds = 5 * keepAliveNanoseconds
    private static let bodySilenceNanoseconds: UInt64 = 600_000_000_000

    func register(_ requests: IdempotentRequests, in registry: inout ReplicaRegistry) {
        registry.answer(Self.holdsKey) { name, _ in requests.find(name, now: mesh_monotonic_ns()).map { [$0.body.hex] } ?? []
        }
        registry.passedRequests[Self.replayRequest] = { await self.serveReplay(of: requests, to: $0) }
    }

    private enum Place {
        case here(IdempotentRequests.Claim)
        case replica(NodeID)
    }

    /// Returns nil if the client has got its response from another replica.
    func claimAtSite(
        _ name: IdempotentRequests.Name, body: SHA256Digest, in requests: IdempotentRequests, for call: HTTPCall
    )
        async throws(APIError) -> IdempotentRequests.Claim?
    {
        func claimHere() -> IdempotentRequests.Claim {
            requests.claim(name, username: call.caller?.name ?? "", body: body, now: call.worker.loop.now)
        }
        guard let replicas, requests.find(name, now: call.worker.loop.now) == nil else { return claimHere() }
        for _ in 0..<Self.maxReplayAttempts {
            let place = try await exclusively("request \(name.caller) \(name.key)") { () -> Place in
                let answers = await replicas.askAll(Self.holdsKey, name).answers
                guard let (node, digests) = answers.first(where: { !$0.answer.isEmpty }) else { return .here(claimHere()) }
                return digests == [body.hex] ? .replica(node) : .here(.bodyMismatch)
            }
            switch place {
            case .here(let claim): return claim
            case .replica(let node): if await replay(name, from: node, of: replicas, to: call) { return nil }
            }
        }
        throw APIError(
            502, type: "server_error", code: "mesh_upstream_failed",
            "the replica that has this request does not hand over its response", retryAfterSeconds: 1)
    }

    /// Returns false if the client still waits, and has got nothing.
    private func replay(_ name: IdempotentRequests.Name, from node: NodeID, of replicas: Replicas, to call: HTTPCall) async
        -> Bool
    {
        let exchange = call.exchange
        // A response that breaks off stays unfinished, which closes the client's connection.
        try? await replicas.link.send(Self.replayRequest, JSONCoding.encode(name) ?? [], to: node, by: call.worker) {
            (connection) throws(TransportError) in
            if let reason = call.cancellation.reason { throw reason }
            call.cancellation.attempts.0 = connection.stream
            defer { call.cancellation.attempts.0 = nil }
            try await copyResponse(of: connection, to: call)
        }
        return exchange.isHeadCommitted || exchange.clientIsGone
    }

    private func copyResponse(of connection: HTTPClientConnection, to call: HTTPCall) async throws(TransportError) {
        let (exchange, loop) = (call.exchange, call.worker.loop)
        let status = try await connection.readHead(
            interimTimeout: Self.headSilenceNanoseconds, deadline: loop.now &+ Self.headSilenceNanoseconds)
        let bytes = connection.headBytes
        guard connection.head.first(named: "idempotent-replayed", in: bytes) != nil else { return }
        let fields = connection.head.fields.filter { !$0.name.isHopByHop && $0.name != .contentLength && $0.name != .date }
        let head = SharedResponse.Head(
            status: status,
            fields: fields.map { .init(name: Array(bytes[$0.nameRange]), value: Array(bytes[$0.valueRange])) },
            length: connection.announcedLength, isEventStream: connection.isEventStream)
        exchange.begin(head) { call.writeOwnFields() }
        if head.isEventStream { try await exchange.flush() }
        while let part = try await connection.nextBodyPart(deadline: loop.now &+ Self.bodySilenceNanoseconds) {
            try await exchange.write(part)
        }
        try await exchange.finishResponse()
    }

    /// The other replica has checked the caller.
    private func serveReplay(of requests: IdempotentRequests, to exchange: HTTPExchange) async {
        inFlight.add(1, ordering: .relaxed)
        defer { inFlight.subtract(1, ordering: .relaxed) }
        exchange.startKeepAlives(every: Self.keepAliveNanoseconds)
        let body = try? await exchange.readBody(limit: Self.maxNameBytes)
        let name = body.flatMap { JSONCoding.decode(IdempotentRequests.Name.self, Array(exchange.headBytes[$0])) }
        if let name, let response = requests.find(name, now: exchange.worker.loop.now)?.response,
            let reader = response.join()
        {
            requests.replayed.add(1, ordering: .relaxed)
            try? await relay(response, reader, to: exchange) { exchange.field("Idempotent-Replayed", "true") }
        }
        if exchange.isHeadCommitted { return }
        await exchange.refuse(ReplicaPort.unansweredStatus, "unanswered", "this replica has no such response")
    }
}
