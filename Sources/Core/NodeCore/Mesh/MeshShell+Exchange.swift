import CLinux
import Gossip
import Membership
import OperatingSystem
import Routing
import Selection
import Transport

/// Sending and receiving messages between nodes.
extension MeshShell {
    package var metrics: GossipMetrics {
        GossipMetrics(
            counters: machine.counters, recordBytes: machine.recordBytes, tombstones: machine.tombstoneCount,
            nodes: Dictionary(grouping: meshState.view.mesh.nodes, by: \.state).mapValues(\.count))
    }

    /// Handles an exchange that a peer started.
    ///
    /// - Parameter isShort: whether it came on the short path, where an empty reply means `ack`.
    package func exchange(from peer: NodeID, _ bytes: [UInt8], isShort: Bool) -> GossipResponse {
        // Do not even decode a large message from a greylisted peer.
        guard bytes.count <= Self.maxGreylistedBytes || !machine.isGreylisted(peer) else { return .unanswered }
        let message: Message
        do throws(CodecError) {
            message = try Message.decode(bytes)
        } catch {
            gossipLog.decodingFailed(peer, error)
            perform(machine.onUndecodableMessage(from: peer, now: now, wallSeconds: wallSeconds))
            return .notUnderstood
        }
        let answered = machine.onExchange(
            message, from: peer, now: now, wallSeconds: wallSeconds, authority: authority)
        perform(answered.directives)
        refreshView()
        wakeForWork()
        guard let reply = answered.reply else { return .unanswered }
        return .reply(isShort && reply.isBareAcknowledgement ? [] : reply.encode())
    }

    /// Maximum size of a message from a greylisted peer that is decoded.
    private static let maxGreylistedBytes = 4096

    // MARK: Directives

    func perform(_ directives: [Directive]) {
        for directive in directives {
            switch directive {
            case .exchange(let id, let contact, let message, let timeout):
                Task(executorPreference: loop) { await self.send(id, contact, message, timeoutSeconds: timeout) }
            case .changed(let change):
                refreshSchedule.note(change)
                gossipLog.note(change)
            case .persistGeneration(let generation): generationStore.save(generation)
            case .log(let notice): gossipLog.note(notice)
            }
        }
    }

    /// An exchange that times out counts as failed, but continues for `lateSeconds` to preserve its connection. Otherwise nodes that are short of
    /// CPU time would spend all of it on handshakes that never finish.
    package func send(
        _ id: ExchangeID, _ contact: Contact, _ message: Message, timeoutSeconds: Double, lateSeconds: Double = 4
    )
        async
    {
        let nanoseconds = UInt64(timeoutSeconds * 1e9)
        guard lateExchanges.values.count(where: { $0 == contact.address }) < Self.maxLateExchanges else {
            await Alarm(loop: pool.loop).sleep(nanoseconds: nanoseconds)
            return fail(id, contact, TransportError(.timedOut, "earlier messages are still unanswered"))
        }
        let timer = Ticker(loop: pool.loop, every: nanoseconds) {
            self.lateExchanges[id] = contact.address
            self.fail(id, contact, TransportError(.timedOut, "no answer in time"))
            return false
        }
        defer {
            timer.stop()
            lateExchanges[id] = nil
        }
        do throws(TransportError) {
            let (peer, reply) = try await sendAndReceive(contact, message, timeoutSeconds: timeoutSeconds + lateSeconds)
            guard lateExchanges[id] == nil else { return }
            perform(
                machine.onReply(exchange: id, reply, from: peer, now: now, wallSeconds: wallSeconds, authority: authority))
            refreshView()
            wakeForWork()
        } catch { if lateExchanges[id] == nil { fail(id, contact, error) } }
    }

    /// No new exchange is started with an address that has this many late ones.
    private static let maxLateExchanges = 2

    private func fail(_ id: ExchangeID, _ contact: Contact, _ error: TransportError) {
        gossipLog.failed(contact, error.message, isRefusal: error.isRefusal)
        perform(machine.onExchangeFailed(id, now: now, wallSeconds: wallSeconds))
        refreshView()
        wakeForWork()
    }

    /// Sends a message, and returns the reply together with the node that the certificate identifies.
    private func sendAndReceive(
        _ contact: Contact, _ message: Message, timeoutSeconds: Double
    ) async throws(TransportError) -> (peer: NodeID, reply: Message) {
        if let node = contact.node { try checkBlocks(node) }
        guard let upstream = upstreams.upstream(for: contact, in: meshState.view) else {
            throw TransportError(.unknownHost, "\(contact.address) is not a valid address")
        }
        let deadline = mesh_monotonic_ns() &+ UInt64(timeoutSeconds * 1e9)
        // A handshake that begins just before the deadline would be wasted.
        try await pool.awaitTurn(for: upstream, deadline: deadline &- UInt64(timeoutSeconds / 2 * 1e9))
        var peer: NodeID?
        let response = try await pool.request(
            upstream, method: "POST", target: MeshWire.shortGossipPath.description, body: message.encode(),
            host: MeshWire.gossipHost,
            limit: WireLimits.messageBytes, deadline: deadline
        ) { (stream) throws(TransportError) in
            peer = stream.peerIdentity as? NodeID
            guard peer?.federation == nil else {
                throw TransportError(.tls, "a node of another federation answers there")
            }
        }
        guard let peer else { throw TransportError(.protocolViolation, "the peer did not authenticate") }
        if response.status == 204 { return (peer, Message(.ack)) }
        guard response.status == 200 else { throw TransportError(.protocolViolation, "it answered \(response.status)") }
        do throws(CodecError) {
            return (peer, try Message.decode(response.body))
        } catch {
            throw TransportError(.protocolViolation, "its reply is not gossip: \(error)")
        }
    }

    /// Sends a small message to another node's mesh port, over the gossip connections.
    ///
    /// - Parameters:
    ///   - address: the node's mesh address, as in its identity record.
    ///   - limit: maximum size of the response, in bytes.
    ///   - seconds: the timeout of the whole exchange.
    package func post(
        _ path: StaticString, to node: NodeID, at address: String, fields: [(StaticString, String)] = [], body: [UInt8],
        limit: Int, seconds: Double
    ) async throws(TransportError) -> BufferedHTTPResponse {
        try checkBlocks(node)
        guard let upstream = upstreams.upstream(for: Contact(node: node, address: address), in: meshState.view) else {
            throw TransportError(.unknownHost, "\(address) is not a valid address")
        }
        return try await pool.request(
            upstream, method: "POST", target: path.description, fields: fields, body: body, limit: limit,
            deadline: mesh_monotonic_ns() &+ UInt64(seconds * 1e9)
        ) { (stream) throws(TransportError) in
            guard stream.peerIdentity as? NodeID == node else {
                throw TransportError(.tls, "another node answers at \(address) instead of \(node)")
            }
        }
    }

    /// Paces messages to all nodes at once. Returns when a connection to this node exists or may be opened.
    package func awaitTurn(for contact: Contact, seconds: Double) async throws(TransportError) {
        guard let upstream = upstreams.upstream(for: contact, in: meshState.view) else { return }
        try await pool.awaitTurn(for: upstream, deadline: mesh_monotonic_ns() &+ UInt64(seconds * 1e9))
    }

    /// Throws if our operator has blocked the node.
    private func checkBlocks(_ node: NodeID) throws(TransportError) {
        guard meshState.blocks.current?.peer(node, nowSeconds: wallSeconds) != nil else { return }
        throw TransportError(.revoked, "it is blocked here")
    }
}

/// Reports direct uses of a site's endpoints to its nodes when they are back.
extension MeshShell {
    /// Interval between two attempts.
    private static let usesReportIntervalSeconds = 5.0

    func reportDirectUses() {
        let sites = meshState.directUses.sites
        guard !sites.isEmpty, nextUsesReportAt <= now else { return }
        for site in sites {
            let reachable = meshState.view.mesh.nodes.first {
                $0.id.site == site && $0.state == .alive
                    && meshState.blocks.current?.peer($0.id, nowSeconds: wallSeconds) == nil
            }
            guard let node = reachable, let address = node.identity?.mesh else { continue }
            let uses = meshState.directUses.take(of: site)
            nextUsesReportAt = now.adding(seconds: Self.usesReportIntervalSeconds)
            if !uses.isEmpty { Task(executorPreference: loop) { await self.send(uses, to: node.id, at: address) } }
        }
    }

    private func send(_ uses: [DirectUse], to node: NodeID, at address: String) async {
        do throws(TransportError) {
            guard let body = DirectUse.encode(uses) else { throw TransportError(.system, "the list cannot be encoded") }
            let response = try await post(
                MeshWire.directUsesPath, to: node, at: address, fields: [("Content-Type", "application/json")], body: body,
                limit: 65_536, seconds: 10)
            guard response.status == 200 else { throw TransportError(.protocolViolation, "it answered \(response.status)") }
            log.info("notified \(node) of \(uses.count) requests submitted to its endpoints while it was offline")
        } catch {
            meshState.directUses.putBack(uses, of: node.site)
            log.warnThrottled("uses \(node)", "\(node) could not be notified of the use of its endpoints: \(error.message)")
        }
    }
}
