import Base
import CLinux
import Configuration
import Gossip
import Membership
import OperatingSystem
import Routing
import Selection
import Transport
import Trust

/// Keeps the revocations of linked federations, and gives them those of this one.
///
/// A node that has gateways calls all nodes of the other federation that it knows, in turn. So a revoked gateway cannot keep its own revocation
/// back, and a node that only serves learns without calling anyone.
actor LinkedRevocations {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    /// A node of a linked federation.
    private struct Peer {
        let address: String
        let upstream: Upstream
        /// Monotonic nanoseconds.
        var nextCallAt: UInt64 = 0
    }

    /// The nodes to call, by federation. The gateways come first. Nodes stay when a gateway no longer lists them.
    private var peers: [String: [Peer]] = [:]
    private var gatewayCounts: [String: Int] = [:]
    private let gate: PeerGate
    private let links: MeshLinks
    private let workers: [Worker]
    private let stateDirectory: String
    private let log: Logger
    private lazy var pool = ConnectionPool(loop: loop)

    /// Maximum number of nodes of one federation that are called in one round.
    private static let callsPerRound = 8
    private static let timeoutNanoseconds: UInt64 = 5_000_000_000
    /// The pause after a failed call. A node of release 0.5 refuses every call.
    private static let retryNanoseconds: UInt64 = 10_000_000_000

    init(gate: PeerGate, links: MeshLinks, workers: [Worker], stateDirectory: String, log: Logger) {
        self.gate = gate
        self.links = links
        self.workers = workers
        self.stateDirectory = stateDirectory
        self.log = log
        loop = workers[0].loop
    }

    /// Admits a federation's nodes under these roots, but for those whose revocation is stored.
    func link(_ configured: LinkConfiguration, roots: [Certificate]) {
        let federation = configured.link.federation
        let ledger = TrustLedger(federation: federation, roots: roots)
        store(of: federation).load(into: ledger, now: PeerGate.now)
        gate.link(ledger)
        guard peers[federation] == nil else { return }
        addNodes(at: configured.gateways.map(\.description), of: federation)
        gatewayCounts[federation] = peers[federation]?.count
    }

    /// Adds nodes to call. If there are too many, those that were listed first make room.
    func addNodes(at addresses: [String], of federation: String) {
        var known = peers[federation] ?? []
        var knownAddresses = Set(known.map(\.address))
        for url in addresses {
            guard let target = HostAndPort(meshURL: url) ?? HostAndPort(url) else { continue }
            guard knownAddresses.insert(target.description).inserted else { continue }
            known.append(Peer(address: target.description, upstream: links.upstream(at: target)))
        }
        let gateways = gatewayCounts[federation] ?? 0
        peers[federation] = Array(known.prefix(gateways) + known.dropFirst(gateways).suffix(LinkList.maxNodes))
    }

    private func store(of federation: String) -> StatementStore {
        StatementStore(path: "\(stateDirectory)/linked-\(federation).jws", log: log)
    }

    // MARK: Calling

    /// Starts an exchange with the nodes that have waited longest for one.
    func exchangeWithNextNodes() {
        let now = mesh_monotonic_ns()
        for (federation, known) in peers {
            let due = known.filter { $0.nextCallAt <= now }.sorted { $0.nextCallAt < $1.nextCallAt }
            for peer in due.prefix(Self.callsPerRound) {
                schedule(peer, of: federation, at: .max)
                Task(executorPreference: loop) { await self.exchange(with: peer, of: federation) }
            }
        }
    }

    private func schedule(_ peer: Peer, of federation: String, at time: UInt64) {
        guard let index = peers[federation]?.firstIndex(where: { $0.address == peer.address }) else { return }
        peers[federation]?[index].nextCallAt = time
    }

    /// Fetches the peer's revocations, and then sends those that it lacks.
    private func exchange(with peer: Peer, of federation: String) async {
        var pause: UInt64 = 0
        defer { schedule(peer, of: federation, at: mesh_monotonic_ns() + pause) }
        guard let ledger = gate.ledger(ofLinked: federation) else { return }
        do throws(TransportError) {
            let question = RevocationExchange(own: gate.ledger, linked: ledger, receiver: nil)
            let reply = try await send(question, to: peer, of: federation)
            await take(reply, of: federation)
            let missing = RevocationExchange(own: gate.ledger, linked: ledger, receiver: reply.have)
            if !missing.tokens.isEmpty { _ = try await send(missing, to: peer, of: federation) }
        } catch {
            pause = Self.retryNanoseconds
            log.debug("revocations could not be exchanged: federation=\(federation) error=\(error.message)")
        }
    }

    private func send(_ message: RevocationExchange, to peer: Peer, of federation: String) async throws(TransportError)
        -> RevocationExchange
    {
        let response = try await pool.request(
            peer.upstream, method: "POST", target: RevocationExchange.path.description, body: message.encode(),
            limit: RevocationExchange.maxBytes, deadline: mesh_monotonic_ns() &+ Self.timeoutNanoseconds
        ) { (stream) throws(TransportError) in
            guard (stream.peerIdentity as? NodeID)?.federation == federation else {
                throw TransportError(.tls, "no node of \(federation) answers there")
            }
        }
        guard response.status == 200, let reply = RevocationExchange(response.body) else {
            throw TransportError(.protocolViolation, "it answered \(response.status)")
        }
        return reply
    }

    // MARK: Answering

    nonisolated var route: MeshRoute {
        MeshRoute(RevocationExchange.path, bodyLimit: RevocationExchange.maxBytes, isForLinked: true) { call in
            guard let federation = call.peer.federation, let ledger = self.gate.ledger(ofLinked: federation),
                let message = RevocationExchange(call.body)
            else { return .refusal(400, "bad_statements", "expected the revocations of a linked federation") }
            await self.take(message, of: federation)
            let reply = RevocationExchange(own: self.gate.ledger, linked: ledger, receiver: message.have)
            return MeshResponse(200, "application/json", reply.encode())
        }
    }

    // MARK: Applying

    /// Stores the new statements, and closes the connections with the nodes that they revoke.
    private func take(_ message: RevocationExchange, of federation: String) async {
        guard let ledger = gate.ledger(ofLinked: federation) else { return }
        let hasExpired = ledger.expire(now: Retention.seconds(PeerGate.now))
        let statements = message.apply(to: ledger, now: PeerGate.now)
        guard hasExpired || !statements.isEmpty else { return }
        gate.refresh()
        store(of: federation).save(ledger)
        for statement in statements {
            guard case .revocation(let revocation) = statement.body else { continue }
            log.warning("a linked federation has revoked a member: federation=\(federation) subject=\(statement.subject)")
            let error = TransportError(.revoked, "its federation's operator revoked the node at the other end")
            for worker in workers {
                _ = await worker.endConnections(error) { identity in
                    guard let node = identity as? NodeID, node.federation == federation else { return false }
                    return revocation.names(node)
                }
            }
        }
    }
}
