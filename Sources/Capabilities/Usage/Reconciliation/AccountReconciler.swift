import Base
import Configuration
import Dialects
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust
import UsageSettings

/// Reconciles the accounts of two nodes that took part in a request, by exchanging their rows for it.
final class AccountReconciler: Sendable {
    /// The path on the mesh port. The response has one result per row.
    static let path: StaticString = "/meshnode/v1/accounts"
    /// For a linked node that this one cannot call. An empty message fetches a report, and the next one brings the replies.
    private static let fetchPath: StaticString = "/meshnode/v1/accounts/fetch"
    /// Reports are fetched seldom. They have only the requests that the entry node has not reported itself.
    private static let roundsPerFetch = 6.0
    private static let maxFetchedReports = 64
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
    /// The rows that each peer has fetched, until its replies arrive.
    private let fetched = Locked<[NodeID: [AccountRow]]>([:])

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
        Task {
            while true {
                try? await Task.sleep(for: .seconds(settings.reconcileSeconds * Self.roundsPerFetch))
                for node in meshState.view.linked { await fetchReport(from: node) }
            }
        }
    }

    // MARK: Sending

    private func reconcileAll() async {
        do throws(StorageError) {
            for name in try await writer.store.unreconciledPeers() {
                guard let peer = reachablePeer(named: name) else { continue }
                try await sendReport(peer.id, at: peer.address)
            }
        } catch { mesh.log.warnThrottled("accounts", "accounts cannot be compared with other nodes': \(error.message)") }
    }

    /// Across a link, only nodes that offer us a model have a known address. The others fetch their reports.
    private func reachablePeer(named name: String) -> (id: NodeID, address: String)? {
        let view = meshState.view
        if let node = view.linked.first(where: { "\($0.id)" == name }) { return (node.id, node.mesh) }
        guard let node = view.mesh.nodes.first(where: { "\($0.id)" == name }), node.state == .alive else { return nil }
        return node.identity.map { (node.id, $0.mesh) }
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
                try await report(sendable(due.rows, to: peer), to: peer, at: address)
            } catch let error as StorageError {
                throw error
            } catch {
                return mesh.log.warnThrottled(
                    "accounts \(peer)", "accounts were not compared with those of \(peer): \(error)")
            }
        }
    }

    private func report(_ rows: [AccountRow], to peer: NodeID, at address: String) async throws {
        guard !rows.isEmpty else { return }
        let response = try await post(sealReport(rows, to: peer), to: Self.path, of: peer, at: address)
        guard response.status == 200 else { throw TransportError(.protocolViolation, "it answered \(response.status)") }
        try await takeReplies(response.body, to: rows, from: peer)
    }

    private func sealReport(_ rows: [AccountRow], to peer: NodeID) throws -> [UInt8] {
        let channel = channel(with: peer)
        return try SignedMessage.seal(
            AccountsJSON.encode(rows.map(channel.sent)), .accounts, of: rows, channel.outgoing, by: trust.key(of: ""),
            now: AccountWriter.now)
    }

    private func post(
        _ message: [UInt8], to path: StaticString, of peer: NodeID, at address: String
    ) async throws -> BufferedHTTPResponse {
        try await mesh.post(
            path, to: peer, at: address, fields: [("Content-Type", "application/octet-stream")], body: message,
            limit: Self.maxMessageBytes, seconds: Self.responseTimeoutSeconds)
    }

    private func takeReplies(_ message: [UInt8], to rows: [AccountRow], from peer: NodeID) async throws {
        let channel = channel(with: peer)
        let reply = try open(message, over: channel)
        let given = AccountsJSON.replies(reply.content) ?? []
        let replies = zip(given, rows).compactMap { channel.received($0, to: $1) }
        guard given.count == rows.count, replies.count == rows.count else {
            throw TransportError(.protocolViolation, "its response does not match the rows that were sent")
        }
        try await writer.store.save(reply.storedForm)
        try await apply(replies, to: rows, from: peer, peerNow: reply.statement.at)
    }

    /// The rows that can be reported. The others are left uncompared.
    private func sendable(_ rows: [AccountRow], to peer: NodeID) async throws(StorageError) -> [AccountRow] {
        let channel = channel(with: peer)
        try await leaveUncompared(rows.filter { !channel.canSend($0) }, with: peer)
        return rows.filter(channel.canSend)
    }

    /// Keeps rows as they are, and stops reporting them.
    private func leaveUncompared(_ rows: [AccountRow], with peer: NodeID) async throws(StorageError) {
        if !rows.isEmpty { try await apply(rows.map { _ in ReconciliationReply(.forgotten) }, to: rows, from: peer) }
    }

    private func apply(
        _ replies: [ReconciliationReply], to rows: [AccountRow], from peer: NodeID, peerNow: UInt64? = nil
    ) async throws(StorageError) {
        let tally = try await writer.store.applyReplies(
            rows, by: replies, now: AccountWriter.now, peerNow: peerNow,
            disputeMilliseconds: UInt64(settings.disputeSeconds * 1000))
        record(tally, with: peer)
    }

    // MARK: Links over which only one side connects

    private func fetchReport(from node: LinkedNode) async {
        do {
            let report = try await post([], to: Self.fetchPath, of: node.id, at: node.mesh)
            guard report.status == 200, !report.body.isEmpty else { return }
            let replies = try await answerReport(report.body, from: node.id)
            _ = try await post(replies, to: Self.fetchPath, of: node.id, at: node.mesh)
        } catch {
            // If a request is affected, its own report fails with a warning.
            mesh.log.debug("accounts were not fetched from \(node.id): \(error)")
        }
    }

    /// - Returns: the report, or nothing if there is none or the message has the replies to one.
    private func answerFetch(_ message: [UInt8], from peer: NodeID) async throws -> [UInt8] {
        let previous = fetched.withLock { $0.removeValue(forKey: peer) }
        guard message.isEmpty else {
            if let previous { try await takeReplies(message, to: previous, from: peer) }
            return []
        }
        let cutoff =
            AccountWriter.now - Self.graceMilliseconds - UInt64(settings.reconcileSeconds * Self.roundsPerFetch * 1000)
        let due = try await writer.store.rowsToReport(
            "\(peer)", served: cutoff, entered: cutoff, after: 0, limit: Self.maxRowsPerMessage)
        let rows = try await sendable(due.rows, to: peer)
        guard !rows.isEmpty else { return [] }
        fetched.withLock { reports in
            if reports.count >= Self.maxFetchedReports { reports.removeAll() }
            reports[peer] = rows
        }
        return try sealReport(rows, to: peer)
    }

    // MARK: Receiving

    var routes: [MeshRoute] { [route(Self.path, answer: answerReport), route(Self.fetchPath, answer: answerFetch)] }

    private func route(
        _ path: StaticString, answer: @escaping @Sendable ([UInt8], NodeID) async throws -> [UInt8]
    ) -> MeshRoute {
        MeshRoute(path, bodyLimit: Self.maxMessageBytes, isForLinked: true) { [self] call in
            do {
                return MeshResponse(200, "application/octet-stream", try await answer(call.body, call.peer))
            } catch let error as StorageError {
                mesh.log.warnThrottled("accounts", "accounts cannot be compared with other nodes': \(error.message)")
                return .refusal(503, "storage_unavailable", "the accounts are temporarily unavailable")
            } catch { return .refusal(400, "bad_body", "invalid accounts between \(call.peer) and \(me): \(error)") }
        }
    }

    private func answerReport(_ report: [UInt8], from peer: NodeID) async throws -> [UInt8] {
        let channel = channel(with: peer)
        let message = try open(report, over: channel)
        let given = AccountsJSON.rows(message.content)
        let rows = given?.compactMap { channel.received($0) } ?? []
        guard rows.count == given?.count, rows.count <= Self.maxRowsPerMessage
        else { throw TrustError(.malformedEncoding, "some rows are not for requests between the two nodes") }
        // Write the finished requests before comparing.
        try await writer.flush()
        let now = AccountWriter.now
        let result = try await writer.store.reconcile(
            rows, now: now, disputeMilliseconds: UInt64(settings.disputeSeconds * 1000))
        try await writer.store.save(message.storedForm)
        record(result.tally, with: peer)
        let replies = result.replies.map { ReconciliationReply($0.verdict, $0.row.map(channel.sent)) }
        return try SignedMessage.seal(
            AccountsJSON.encode(replies), .accounts, of: replies.compactMap(\.row), channel.outgoing,
            by: trust.key(of: ""), now: now)
    }

    private func open(_ bytes: [UInt8], over channel: AccountChannel) throws(TrustError) -> SignedMessage {
        try SignedMessage(bytes, .accounts, channel.incoming) { trust.gate.certificate(of: $0, keyID: $1) }
    }

    private func channel(with peer: NodeID) -> AccountChannel {
        AccountChannel(me: me, federation: trust.federation, peer: peer)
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
