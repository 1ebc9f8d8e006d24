import APITypes
import Base
import Configuration
import Gossip
import OperatingSystem
import Routing
import Selection
import Transport
import Trust

/// Calls the other nodes of the site. It sends nothing over a connection before the other end has proved the secret on it.
final class ReplicaLink: Sendable {
    enum Failure: Error {
        case unreachable(String)
        /// The node has no `siteSecretFile`, or a release without replicas.
        case noReplica
        case otherSecret
        /// It is a replica, but has not answered this question.
        case unanswered
    }

    static let maxMessageBytes = 64 << 20
    private static let maxProofBytes = 1024
    private static let maxProvenConnections = 1024

    private let proofs: ReplicaProofs
    private let meshState: MeshState
    /// The channel bindings of the connections whose other end has proved the secret.
    private let proven = Locked<Set<[UInt8]>>([])
    /// A replica that stops has left the routing view while it still finishes its requests.
    private let lastUpstreams = Locked<[NodeID: Upstream]>([:])

    init(_ proofs: ReplicaProofs, _ meshState: MeshState) {
        self.proofs = proofs
        self.meshState = meshState
    }

    /// Sends a message, and returns the answer.
    func send(_ name: String, _ body: [UInt8], to node: NodeID, timeoutSeconds: Double, by worker: WorkerContext)
        async -> Result<[UInt8], Failure>
    {
        let deadline = worker.loop.now &+ nanoseconds(timeoutSeconds)
        do throws(Failure) {
            let response = try await withConnection(to: node, deadline: deadline, by: worker) {
                (connection, proof) throws(TransportError) in
                try await connection.post(name, body, proof: proof, limit: Self.maxMessageBytes, deadline: deadline)
            }
            return response.status == 200 ? .success(response.body) : .failure(Self.failure(of: response))
        } catch { return .failure(error) }
    }

    /// Passes a client's request on as it arrives, and returns the response. If the replica hangs up, so does this node.
    ///
    /// - Parameter body: nil if it has yet to be read.
    func pass(
        _ exchange: HTTPExchange, body: [UInt8]?, as name: String, fields: [(StaticString, String)], to node: NodeID,
        timeout: UInt64
    ) async throws(Failure) -> BufferedHTTPResponse {
        let worker = exchange.worker
        let deadline = worker.loop.now &+ Self.connectNanoseconds
        return try await withConnection(to: node, deadline: deadline, isRepeatable: false, by: worker) {
            (connection, proof) throws(TransportError) in
            connection.startRequest(name, proof: proof)
            for (name, value) in fields { connection.field(name, value) }
            connection.field("Transfer-Encoding", "chunked")
            connection.endFields()
            if let body {
                body.withUnsafeBytes(connection.appendChunk)
            } else {
                try await Self.copyBody(of: exchange, to: connection, timeout: timeout)
            }
            connection.stream.output.append("0\r\n\r\n")
            try await connection.stream.flush()
            return try await connection.response(limit: Self.maxMessageBytes, deadline: worker.loop.now &+ timeout)
        }
    }

    /// Sends a message whose answer may take long, and lets `read` have the connection.
    func send<Value>(
        _ name: String, _ body: [UInt8], to node: NodeID, by worker: WorkerContext,
        read: (HTTPClientConnection) async throws(TransportError) -> Value
    ) async throws(Failure) -> Value {
        let deadline = worker.loop.now &+ Self.connectNanoseconds
        return try await withConnection(to: node, deadline: deadline, isRepeatable: false, by: worker) {
            (connection, proof) throws(TransportError) in
            try await connection.send(name, body, proof: proof)
            return try await read(connection)
        }
    }

    private static let connectNanoseconds: UInt64 = 3_000_000_000

    private static func copyBody(of exchange: HTTPExchange, to connection: HTTPClientConnection, timeout: UInt64)
        async throws(TransportError)
    {
        connection.stream.hangUpAction = { exchange.abort(TransportError(.connectionLost, "the replica has hung up")) }
        defer { connection.stream.hangUpAction = nil }
        while true {
            try await connection.stream.flush()
            do throws(HTTPSyntaxError) {
                guard let part = try await exchange.nextBodyPart(limit: .max, timeout: timeout) else { return }
                connection.appendChunk(part)
            } catch { throw TransportError(.connectionLost, error.reason) }
        }
    }

    /// - Parameter isRepeatable: whether `body` may run again, if a connection from the pool turns out to be closed.
    private func withConnection<Value>(
        to node: NodeID, deadline: UInt64, isRepeatable: Bool = true, by worker: WorkerContext,
        _ body: (HTTPClientConnection, _ proof: String) async throws(TransportError) -> Value
    ) async throws(Failure) -> Value {
        let upstream = try upstream(of: node)
        var isFresh = false
        while true {
            let connection: HTTPClientConnection
            do throws(TransportError) {
                connection = try await worker.pool.acquire(upstream, fresh: isFresh, deadline: deadline)
            } catch { throw .unreachable(error.message) }
            var mayRepeat = connection.isReused && !isFresh
            let outcome: Result<Value, Failure>
            do throws(TransportError) {
                try connection.stream.checkPeer(is: node)
                switch try await proof(for: connection, isChecked: !isRepeatable, deadline: deadline) {
                case .success(let proof):
                    if !isRepeatable { mayRepeat = false }
                    outcome = .success(try await body(connection, proof))
                case .failure(let failure): outcome = .failure(failure)
                }
            } catch {
                connection.stream.close()
                guard mayRepeat, error.code == .endOfStream || error.code == .connectionLost else {
                    throw .unreachable(error.message)
                }
                isFresh = true
                continue
            }
            worker.pool.release(connection)
            return try outcome.get()
        }
    }

    /// This node's proof for a connection, once the other end has given its own.
    ///
    /// - Parameter isChecked: asks for that even if it was given before, which shows that the connection is still open.
    private func proof(for connection: HTTPClientConnection, isChecked: Bool, deadline: UInt64) async throws(TransportError)
        -> Result<String, Failure>
    {
        guard let binding = connection.stream.channelBinding else { throw TransportError(.tls, "the connection has no TLS") }
        let proof = proofs.ofRequest(on: binding)
        if !isChecked, proven.withLock({ $0.contains(binding) }) { return .success(proof) }
        let response = try await connection.post(
            ReplicaPort.greeting, [], proof: proof, limit: Self.maxProofBytes, deadline: deadline)
        if response.status == 404 { return .failure(.noReplica) }
        guard response.status == 200 else { return .failure(Self.failure(of: response)) }
        guard constantTimeEqual(response.body, Array(proofs.ofResponse(on: binding).utf8)) else {
            return .failure(.otherSecret)
        }
        proven.withLock { proven in
            if proven.count >= Self.maxProvenConnections { proven.removeAll() }
            proven.insert(binding)
        }
        try connection.beginNextRequest()
        return .success(proof)
    }

    private static func failure(of response: BufferedHTTPResponse) -> Failure {
        switch response.status {
        case ReplicaPort.wrongProofStatus: .otherSecret
        case ReplicaPort.unansweredStatus: .unanswered
        default: .unreachable("it answered \(response.status)")
        }
    }

    private func upstream(of node: NodeID) throws(Failure) -> Upstream {
        guard meshState.blocks.current?.peer(node, nowSeconds: wallSeconds()) == nil else {
            throw .unreachable("it is blocked here, or this node is isolated")
        }
        let current = meshState.view.upstream(of: node)
        let upstream = lastUpstreams.withLock { last in
            if let current { last[node] = current }
            return last[node]
        }
        guard let upstream else { throw .unreachable("its address is unknown") }
        return upstream
    }
}

extension HTTPClientConnection {
    fileprivate func startRequest(_ name: String, proof: String) {
        startRequest("POST", MeshPort.replicaPath + name)
        field(ReplicaProofs.field, proof)
    }

    fileprivate func send(_ name: String, _ body: [UInt8], proof: String) async throws(TransportError) {
        startRequest(name, proof: proof)
        field("Content-Length", body.count)
        endFields()
        stream.output.append(body)
        try await stream.flush()
    }

    fileprivate func post(_ name: String, _ body: [UInt8], proof: String, limit: Int, deadline: UInt64)
        async throws(TransportError) -> BufferedHTTPResponse
    {
        try await send(name, body, proof: proof)
        return try await response(limit: limit, deadline: deadline)
    }

    fileprivate func appendChunk(_ bytes: UnsafeRawBufferPointer) {
        guard !bytes.isEmpty else { return }
        stream.output.append("\(String(bytes.count, radix: 16))\r\n")
        stream.output.append(bytes)
        stream.output.append("\r\n")
    }

    fileprivate func response(limit: Int, deadline: UInt64) async throws(TransportError) -> BufferedHTTPResponse {
        let status = try await readHead(deadline: deadline)
        var body: [UInt8] = []
        while let part = try await nextBodyPart(deadline: deadline) {
            guard body.count + part.count <= limit else {
                throw TransportError(.limitExceeded, "the response is larger than \(limit) bytes")
            }
            body += part
        }
        return BufferedHTTPResponse(status: status, body: body)
    }
}
