import Base
import CLinux
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

/// The result of importing statements.
struct StatementImportResult: Sendable {
    var newStatements: [Trust.Statement] = []
    var refusals: [StatementRefusal] = []
}

/// How statements spread: new ones are pushed immediately, to as many peers as a node has in a small federation, and a peer whose identity shows
/// a different ledger is queried. Both are bounded and idempotent.
extension TrustService {
    /// Maximum number of peers that new statements are pushed to.
    private static let pushFanout = 16
    private static let maxConcurrentExchanges = 4
    /// How many peers' ledgers are compared with ours in one pass.
    private static let maxComparedPeers = 64
    private static let exchangeSeconds = 5.0
    /// Seconds until a peer is queried again: after an exchange that transferred something, and after one that did not.
    private static let pauseSeconds = 1.0
    private static let idlePauseSeconds = 30.0
    /// After this many forgeries in one peer message, the rest is ignored, because each costs signature checks.
    private static let maxForgeries = 8
    /// Timeout for notifying a revoked node, in seconds.
    private static let revocationNoticeSeconds = 1.0

    // MARK: Importing

    /// Imports statements from any source, verifying each signature. New ones are stored, applied and forwarded.
    func importStatements(_ tokens: [[UInt8]], from peer: NodeID?) async -> StatementImportResult {
        var result = StatementImportResult()
        var newStatements: [[UInt8]] = []
        let serial = ledger.bundle.serial
        var forgeries = 0
        for token in tokens where peer == nil || forgeries < Self.maxForgeries {
            do throws(StatementRefusal) {
                guard let statement = try ledger.take(token, now: PeerGate.now) else { continue }
                result.newStatements.append(statement)
                newStatements.append(token)
            } catch {
                result.refusals.append(error)
                // An honest peer never forwards these.
                if error == .badSignature || error == .malformed || error == .foreignFederation { forgeries += 1 }
                if let peer, error != .expired {
                    log.warnThrottled(
                        "statement \(error) \(peer)", "a statement received from \(peer) is refused: \(error.rawValue)")
                }
            }
        }
        guard !newStatements.isEmpty else { return result }
        for statement in result.newStatements {
            log.warning("statement from the federation's operator: \(statement.summary)")
            auditStatement(statement, from: peer)
        }
        await applyLedgerChange(bundleChanged: ledger.bundle.serial != serial)
        // Collect the peers first, including the revoked ones: afterwards they can no longer be notified.
        let revoked = Self.revocations(result.newStatements)
        let addresses = peers()
        push(newStatements, except: peer, to: addresses.filter { !revoked.includes($0.id) })
        Task(executorPreference: loop) { await self.applyRevocations(revoked, newStatements, addresses) }
        return result
    }

    /// Stores, applies and publishes a changed ledger.
    func applyLedgerChange(bundleChanged: Bool) async {
        store.save(ledger)
        do throws(TrustError) {
            try trust.refresh(bundleChanged: bundleChanged)
        } catch { log.finding(.storage).error("the federation's new roots are active, but: \(error)") }
        await publish()
        wake()
    }

    // MARK: Revocations

    static func revocations(_ statements: [Trust.Statement]) -> [Revocation] {
        statements.compactMap { if case .revocation(let revocation) = $0.body { revocation } else { nil } }
    }

    /// Applies revocations: drops the revoked nodes' records and offers, notifies them, and closes their links.
    private func applyRevocations(_ revoked: [Revocation], _ newStatements: [[UInt8]], _ peers: [(id: NodeID, mesh: String)])
        async
    {
        let gate = trust.gate
        await mesh.forgetNodes(withdrawnBy: gate)
        guard !revoked.isEmpty else { return }
        let revokedPeers = peers.filter { revoked.includes($0.id) }
        gate.beginRevocationNotice(to: revokedPeers.map(\.id))
        let body = StatementExchange(of: ledger.held, newStatements: newStatements).encode()
        await withTaskGroup(of: Void.self) { group in
            for peer in revokedPeers {
                group.addTask { [mesh] in
                    _ = try? await mesh.post(
                        StatementExchange.path, to: peer.id, at: peer.mesh, body: body,
                        limit: StatementExchange.maxMessageBytes, seconds: Self.revocationNoticeSeconds)
                }
            }
        }
        gate.endRevocationNotice(to: revokedPeers.map(\.id))
        var ended = 0
        for worker in workers {
            ended += await worker.endConnections(
                TransportError(.revoked, "the federation's operator revoked the node at its other end")
            ) { identity in (identity as? NodeID).map { revoked.includes($0) } ?? false }
        }
        if ended > 0 { log.warning("\(ended) connections with revoked nodes were ended") }
    }

    // MARK: Spreading

    private func peers() -> [(id: NodeID, mesh: String)] {
        meshState.view.mesh.nodes.compactMap { node in
            guard node.id != me, node.state == .alive || node.state == .suspect, let identity = node.identity else {
                return nil
            }
            return (node.id, identity.mesh)
        }
    }

    private func push(_ newStatements: [[UInt8]], except source: NodeID?, to peers: [(id: NodeID, mesh: String)]) {
        let body = StatementExchange(of: ledger.held, newStatements: newStatements).encode()
        for peer in peers.filter({ $0.id != source }).shuffled(using: &random).prefix(Self.pushFanout) {
            Task(executorPreference: loop) { await self.exchangeStatements(with: peer, body) }
        }
    }

    /// Queries the peers whose identity shows a different ledger.
    func pullFromDivergedPeers() {
        let digest = ledger.digest
        let now = mesh_monotonic_ns()
        if nextExchangeAt.count > 4096 { nextExchangeAt.removeAll() }
        let nodes = meshState.view.mesh.nodes
        guard let first = nodes.indices.randomElement(using: &random) else { return }
        for offset in 0..<min(nodes.count, Self.maxComparedPeers) {
            let node = nodes[(first + offset) % nodes.count]
            guard exchangesInFlight < Self.maxConcurrentExchanges else { return }
            guard node.id != me, node.state == .alive, let identity = node.identity,
                identity.ledger ?? "" != digest, nextExchangeAt[node.id] ?? 0 <= now
            else { continue }
            nextExchangeAt[node.id] = now + UInt64(Self.exchangeSeconds * 1e9)
            exchangesInFlight += 1
            let body = StatementExchange(of: ledger.held, newStatements: []).encode()
            Task(executorPreference: loop) {
                await self.pull(from: (node.id, identity.mesh), body)
            }
        }
    }

    private func pull(from peer: (id: NodeID, mesh: String), _ body: [UInt8]) async {
        await exchangeStatements(with: peer, body)
        exchangesInFlight -= 1
    }

    /// One exchange: our message, the peer's response, then the statements that it lacks.
    private func exchangeStatements(with peer: (id: NodeID, mesh: String), _ body: [UInt8]) async {
        var hasNewStatements = false
        if let reply = await send(peer, body) {
            hasNewStatements = !(await importStatements(reply.tokenData, from: peer.id).newStatements.isEmpty)
            let missing = StatementExchange(of: ledger.held, lackedBy: reply.have)
            if !missing.tokens.isEmpty {
                hasNewStatements = true
                _ = await send(peer, missing.encode())
            }
        }
        let pause = hasNewStatements ? Self.pauseSeconds : Self.idlePauseSeconds
        nextExchangeAt[peer.id] = mesh_monotonic_ns() + UInt64(pause * (0.8 + 0.4 * randomFraction()) * 1e9)
    }

    private func send(_ peer: (id: NodeID, mesh: String), _ body: [UInt8]) async -> StatementExchange? {
        do throws(TransportError) {
            let response = try await mesh.post(
                StatementExchange.path, to: peer.id, at: peer.mesh, body: body, limit: StatementExchange.maxMessageBytes,
                seconds: Self.exchangeSeconds)
            guard response.status == 200, let reply = StatementExchange.decode(response.body) else {
                throw TransportError(.protocolViolation, "it answered \(response.status)")
            }
            return reply
        } catch {
            log.debug("statements could not be exchanged with \(peer.id): \(error.message)")
            return nil
        }
    }

    /// Handles a peer's message.
    func reply(to message: StatementExchange, from peer: NodeID) async -> StatementExchange {
        _ = await importStatements(message.tokenData, from: peer)
        return StatementExchange(of: ledger.held, lackedBy: message.have)
    }
}

extension Trust.Statement {
    /// A one-line description for the log.
    package var summary: String {
        switch body {
        case .bundle(let bundle): "the trust bundle \(serial) with \(bundle.roots.count) roots is active"
        case .admission(let admission):
            "site \(admission.site) is admitted, "
                + (admission.domains.isEmpty
                    ? "but may vouch for no domain" : "for users of \(admission.domains.joined(separator: ", "))")
        case .revocation(let revocation):
            "\(revocation.node.map { "node \(revocation.site)/\($0)" } ?? "site \(revocation.site)") is revoked: \(revocation.reason)"
        }
    }
}

extension TrustService {
    /// Records a statement of the federation's operator in the audit log.
    nonisolated func auditStatement(_ statement: Trust.Statement, from peer: NodeID?) {
        let kind: AuditKind =
            switch statement.body {
            case .bundle: .rollover
            case .admission: .policy
            case .revocation: .revocation
            }
        audit.record(
            kind, actor: "the federation's operator", subject: statement.subject,
            detail: "\(statement.summary); by way of \(peer.map { "\($0)" } ?? "the API")")
    }
}

/// One message of the statement exchange, in either direction: what the sender holds, and the tokens that it sends.
struct StatementExchange: Codable, Sendable, Equatable {
    /// The names of all statements that the sender holds (`name(of:)`).
    var have: [String]
    /// Tokens that the receiver lacks, or that are new.
    var tokens: [String]

    /// The path on the mesh port.
    static let path: StaticString = "/meshnode/v1/statements"
    static let maxMessageBytes = 2 << 20
    /// Maximum bytes of tokens in one message; the rest goes in the next.
    static let maxTokenBytes = 1 << 20

    /// - Parameters:
    ///   - all: The statements in our ledger.
    ///   - peerNames: The names of the statements that the receiver holds.
    init(of all: [TrustLedger.Held], lackedBy peerNames: [String]) {
        let known = Set(peerNames)
        // Send the bundle first: without its roots, the receiver cannot verify anything signed under them.
        let held = all.filter(\.isBundle) + all.filter { !$0.isBundle }
        have = held.map { Self.name(of: $0.token) }
        tokens = []
        var bytes = 0
        for (entry, name) in zip(held, have) where !known.contains(name) {
            bytes += entry.token.count
            guard tokens.isEmpty || bytes <= Self.maxTokenBytes else { break }
            tokens.append(String(decoding: entry.token, as: UTF8.self))
        }
    }

    /// A message that pushes new statements.
    init(of held: [TrustLedger.Held], newStatements: [[UInt8]]) {
        have = held.map { Self.name(of: $0.token) }
        tokens = newStatements.map { String(decoding: $0, as: UTF8.self) }
    }

    /// 16 bytes of a token's SHA-256, in hexadecimal.
    static func name(of token: [UInt8]) -> String { Digest.hex(Array(Digest.sha256(token).prefix(16))) }

    func encode() -> [UInt8] { JSONCoding.encode(self) ?? [] }

    /// Decodes a message; nil if it is invalid or exceeds the limits.
    static func decode(_ bytes: [UInt8]) -> StatementExchange? {
        guard bytes.count <= maxMessageBytes,
            let message = JSONCoding.decode(StatementExchange.self, bytes),
            message.have.count <= TrustLedger.maximumStatements, message.tokens.count <= TrustLedger.maximumStatements
        else { return nil }
        return message
    }

    var tokenData: [[UInt8]] { tokens.map { Array($0.utf8) } }
}

extension TrustLedger.Held {
    var isBundle: Bool {
        if case .bundle = statement.body { true } else { false }
    }
}
