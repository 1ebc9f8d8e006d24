import Base
import Configuration
import Gossip
import Host
import NodeCore
import Routing
import Selection
import Storage
import Transport
import Trust

/// Reconciles the accounts of two nodes that took part in a request, by exchanging their rows for it.
final class AccountReconciler: Sendable {
    /// The path on the mesh port. The response has one result per row.
    static let path: StaticString = "/meshnode/v1/accounts"
    /// Maximum number of rows in one message.
    static let maxRowsPerMessage = 500
    static let maxMessageBytes = 2 << 20
    private static let responseTimeoutSeconds = 20.0
    /// Time after the end of a request in which both nodes may still be writing its accounts.
    private static let graceMilliseconds: UInt64 = 2000

    private let writer: AccountWriter
    private let me: NodeID
    private let mesh: MeshShell
    private let meshState: MeshState
    private let trust: MeshTrust
    private let settings: AccountConfiguration
    private let counts = Locked(AccountTally())

    init(
        _ writer: AccountWriter, me: NodeID, mesh: MeshShell, meshState: MeshState, trust: MeshTrust,
        settings: AccountConfiguration
    ) {
        self.writer = writer
        self.me = me
        self.mesh = mesh
        self.meshState = meshState
        self.trust = trust
        self.settings = settings
    }

    func start() {
        Task {
            while true {
                try? await Task.sleep(for: .seconds(settings.reconcileSeconds))
                await reconcileAll()
            }
        }
    }

    // MARK: Sending

    private func reconcileAll() async {
        do throws(StorageError) {
            for name in try await writer.store.unreconciledPeers() {
                guard let node = meshState.view.mesh.nodes.first(where: { "\($0.id)" == name }), node.state == .alive,
                    let address = node.identity?.mesh
                else { continue }
                try await sendReport(node.id, at: address)
            }
        } catch { mesh.log.warnThrottled("accounts", "accounts cannot be compared with other nodes': \(error.message)") }
    }

    private func sendReport(_ peer: NodeID, at address: String) async throws(StorageError) {
        let served = AccountWriter.now - Self.graceMilliseconds
        // If the serving node has not reported a request after several rounds, it has lost it.
        let entered = served - UInt64(settings.reconcileSeconds * 4000)
        var last: Int64 = 0
        while true {
            let due = try await writer.store.rowsToReport(
                "\(peer)", served: served, entered: entered, after: last, limit: Self.maxRowsPerMessage)
            guard !due.rows.isEmpty else { return }
            last = due.last
            do {
                let result = try await send(peer, at: address, due.rows)
                try await writer.store.save(result.message.storedForm)
                record(
                    try await writer.store.applyReplies(
                        due.rows, by: result.replies, now: AccountWriter.now,
                        disputeMilliseconds: UInt64(settings.disputeSeconds * 1000)), with: peer)
            } catch let error as StorageError {
                throw error
            } catch {
                return mesh.log.warnThrottled(
                    "accounts \(peer)", "accounts were not compared with those of \(peer): \(error)")
            }
        }
    }

    private func send(
        _ peer: NodeID, at address: String, _ rows: [AccountRow]
    ) async throws -> (message: SignedMessage, replies: [ReconciliationReply]) {
        let message = try SignedMessage.seal(
            AccountsJSON.encode(rows), .accounts, of: rows, sides(from: me, to: peer), by: trust.key(of: ""),
            now: AccountWriter.now)
        let response = try await mesh.post(
            Self.path, to: peer, at: address, fields: [("Content-Type", "application/octet-stream")], body: message,
            limit: Self.maxMessageBytes, seconds: Self.responseTimeoutSeconds)
        guard response.status == 200 else { throw TransportError(.protocolViolation, "it answered \(response.status)") }
        let reply = try open(Array(response.body), from: peer)
        let (peerName, ownName) = (peer.description, me.description)
        guard let replies = AccountsJSON.replies(reply.content), replies.count == rows.count,
            zip(rows, replies).allSatisfy({ Self.isValid($1, to: $0, peer: peerName, me: ownName) })
        else { throw TransportError(.protocolViolation, "its response does not match the rows that were sent") }
        return (reply, replies)
    }

    private static func isValid(_ reply: ReconciliationReply, to row: AccountRow, peer: String, me: String) -> Bool {
        guard let theirs = reply.row else { return reply.verdict != .known }
        return theirs.requestID == row.requestID && theirs.entry == row.entry && theirs.server == row.server
            && theirs.isValid(between: peer, and: me)
    }

    // MARK: Receiving

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: Self.maxMessageBytes) { [self] call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "accounts are compared within a federation")
            }
            do {
                return try await handle(call)
            } catch let error as StorageError {
                mesh.log.warnThrottled("accounts", "accounts cannot be compared with other nodes': \(error.message)")
                return .refusal(503, "storage_unavailable", "the accounts are temporarily unavailable")
            } catch { return .refusal(400, "bad_body", "invalid accounts between \(call.peer) and \(me): \(error)") }
        }
    }

    private func handle(_ call: MeshCall) async throws -> MeshResponse {
        let message = try open(call.body, from: call.peer)
        let (peerName, ownName) = (call.peer.description, me.description)
        guard let rows = AccountsJSON.rows(message.content), rows.count <= Self.maxRowsPerMessage,
            rows.allSatisfy({ $0.isValid(between: peerName, and: ownName) })
        else { throw TrustError(.malformedEncoding, "some rows are not for requests between the two nodes") }
        // Write the finished requests before comparing.
        try await writer.flush()
        let now = AccountWriter.now
        let result = try await writer.store.reconcile(
            rows, now: now, disputeMilliseconds: UInt64(settings.disputeSeconds * 1000))
        try await writer.store.save(message.storedForm)
        record(result.tally, with: call.peer)
        let reply = try SignedMessage.seal(
            AccountsJSON.encode(result.replies), .accounts, of: result.replies.compactMap(\.row),
            sides(from: me, to: call.peer),
            by: trust.key(of: ""), now: now)
        return MeshResponse(200, "application/octet-stream", reply)
    }

    private func open(_ bytes: [UInt8], from peer: NodeID) throws(TrustError) -> SignedMessage {
        try SignedMessage(bytes, .accounts, sides(from: peer, to: me)) { trust.gate.certificate(of: $0, keyID: $1) }
    }

    private func sides(from: NodeID, to: NodeID) -> SignedMessage.Sides {
        SignedMessage.Sides(federation: trust.federation, from: from, to: to)
    }

    // MARK: Results

    private func record(_ tally: AccountTally, with peer: NodeID) {
        counts.withLock {
            $0.agreed += tally.agreed
            $0.adopted += tally.adopted
            $0.disputed += tally.disputed
        }
        for siteBatch in tally.siteBatches { charge(siteBatch) }
        if tally.adopted > 0 {
            mesh.log.info("\(tally.adopted) accounts missing on this node were recovered from \(peer)")
        }
        if tally.disputed > 0 {
            mesh.log.warning(
                "\(peer) and this node do not agree on \(tally.disputed) requests: see meshnode usage disputes")
        }
    }

    /// Charges the usage of a site batch at its user's own site too, as soon as it is reported. The user comes from our own row, so without one
    /// nobody is charged.
    private func charge(_ siteBatch: AccountRow) {
        let user = UserIdentity(subject: siteBatch.subject, username: siteBatch.user)
        meshState.quotas?.charge(
            siteBatch.inputTokens + siteBatch.outputTokens, for: siteBatch.requestID,
            otherwise: QuotaRequest(
                user: RequestUser(user, project: siteBatch.project), project: siteBatch.project, model: siteBatch.model),
            now: AccountWriter.now)
    }

    func addMetrics(to page: inout MetricsPage) {
        let counts = counts.withLock { $0 }
        page.family(
            .counter, "meshnode_accounts_compared_total",
            "Requests that involved two nodes, by the result of reconciling their accounts."
        ) {
            $0.add(["result": "agreed"], counts.agreed)
            $0.add(["result": "adopted"], counts.adopted)
            $0.add(["result": "disputed"], counts.disputed)
        }
    }
}

extension SignedMessage {
    /// The statement in its stored form.
    var storedForm: UsageStatement {
        UsageStatement(
            peer: statement.from, at: statement.at, requests: statement.requests ?? 0,
            inputTokens: statement.inputTokens ?? 0,
            outputTokens: statement.outputTokens ?? 0, cachedTokens: statement.cachedTokens ?? 0, jws: token)
    }
}
