import Base
import Configuration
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

/// Fills the periods for which this node has lost its usage records from those of its peers, and gives its own to peers that ask.
struct AccountRestorer: Sendable {
    /// The path on the mesh port. Request: a `LostUsageQuery`. Response: a signed `LostUsagePage`.
    private static let path: StaticString = "/meshnode/v1/accounts/lost"
    private static let maxQueryBytes = 64 << 10
    private static let maxPageBytes = 4 << 20
    /// A page may exceed its limit by one group.
    private static let maxRowsPerPage = 4 * AccountReconciler.maxRowsPerMessage
    /// A million records, which is what a node keeps by default.
    private static let maxPages = 2000
    private static let timeoutSeconds = 20.0
    /// A peer that has failed is asked again after this many rounds.
    private static let pauseRounds = Backoff(first: 2, limit: 720)

    let writer: AccountWriter
    let node: NodeContext

    private var configuration: NodeConfiguration { node.environment.configuration }
    private var log: Logger { node.environment.log }

    // MARK: Asking

    func start() {
        Task {
            guard var lost = await closedPeriods() else { return }
            var pauses: [NodeID: (failures: Int, endsInRound: Int)] = [:]
            for round in 0... {
                try? await Task.sleep(for: .seconds(configuration.accounts.reconcileSeconds))
                for (peer, address) in peers where round >= pauses[peer]?.endsInRound ?? 0 {
                    do { try await restore(&lost, from: peer, at: address) } catch {
                        let failures = (pauses[peer]?.failures ?? 0) + 1
                        pauses[peer] = (failures, round + Self.pauseRounds.pause(afterFailures: failures))
                        log.warning("lost usage records are not restored yet: node=\(peer) reason=\(error)")
                    }
                }
            }
        }
    }

    /// Ends the open periods with this start, and drops those of which no peer has records any more. Nil if none is left.
    private func closedPeriods() async -> LostUsage? {
        guard let spans = try? await writer.store.spans(), let startedAt = spans.last?.startedAt else { return nil }
        var lost = LostUsage(directory: configuration.stateDirectory)
        let stored = lost.periods
        // A database that begins with this run has replaced a lost one.
        if node.environment.hasRunBefore, spans.count == 1 { lost.add(since: 0) }
        let keptMilliseconds = UInt64(configuration.accounts.requestDays) * AccountTables.dayMilliseconds
        for index in lost.periods.indices { lost.periods[index].until = lost.periods[index].until ?? startedAt }
        let oldest = max(Retention.milliseconds(startedAt), keptMilliseconds) - keptMilliseconds
        lost.periods.removeAll { $0.until ?? 0 < oldest }
        if lost.periods != stored { await save(lost) }
        return lost.periods.isEmpty ? nil : lost
    }

    private func save(_ lost: LostUsage) async {
        _ = await onThread {
            do throws(TrustError) { try lost.save(in: configuration.stateDirectory) } catch {
                log.finding(.storage).warnThrottled("lost usage", "the periods of lost usage cannot be saved: \(error)")
            }
        }
    }

    private var peers: [(id: NodeID, address: String)] {
        let view = node.meshState.view
        let members = view.mesh.nodes.filter { $0.id != node.meshState.me && $0.state == .alive }
        return members.compactMap { member in member.identity.map { (member.id, $0.mesh) } }
            + view.linked.map { ($0.id, $0.mesh) }
    }

    private func restore(_ lost: inout LostUsage, from peer: NodeID, at address: String) async throws {
        for (index, period) in lost.periods.enumerated() where !period.restoredFrom.contains("\(peer)") {
            let query = LostUsageQuery(since: period.since, until: period.until ?? 0)
            guard query.isValid else { continue }
            let isComplete: Bool
            do { isComplete = try await restore(query, from: peer, at: address) } catch let refusal as Refusal {
                try await writer.store.setUnrestored(true, query, of: "\(peer)", now: AccountWriter.now)
                throw refusal
            }
            try await writer.store.setUnrestored(!isComplete, query, of: "\(peer)", now: AccountWriter.now)
            lost.periods[index].restoredFrom.insert("\(peer)")
            await save(lost)
        }
    }

    /// - Returns: false if the peer has more records than this node takes.
    private func restore(_ period: LostUsageQuery, from peer: NodeID, at address: String) async throws -> Bool {
        let channel = channel(with: peer)
        var query = period
        query.after = 0
        var unclearDays: Set<UInt64> = []
        var count = 0
        for _ in 0..<Self.maxPages where query.after != nil {
            let page = try await fetch(query, from: peer, at: address)
            let rows = page.rows.compactMap { channel.received($0) }.filter(query.covers)
            let restored = try await writer.store.restore(rows, from: "\(peer)", now: AccountWriter.now)
            count += restored.count
            unclearDays.formUnion(restored.unclearDays.filter(query.dayRange.contains))
            query.after = page.next
        }
        if count > 0 { log.info("lost usage records are restored: node=\(peer) requests=\(count)") }
        guard query.after == nil else { return false }
        query.days = unclearDays.sorted().suffix(LostUsageQuery.maxDays)
        let sums = try await fetch(query, from: peer, at: address).sums.filter { query.dayRange.contains($0.day) }
        try await writer.store.compare(sums, of: "\(peer)", now: AccountWriter.now)
        return true
    }

    /// The answer of a peer that cannot send its records.
    private struct Refusal: Error, CustomStringConvertible {
        let description = "its release does not send them"
    }

    private func fetch(_ query: LostUsageQuery, from peer: NodeID, at address: String) async throws -> LostUsagePage {
        let response = try await node.mesh.post(
            Self.path, to: peer, at: address, body: JSONCoding.encode(query) ?? [], limit: Self.maxPageBytes,
            seconds: Self.timeoutSeconds)
        guard ![403, 404].contains(response.status) else { throw Refusal() }
        guard response.status == 200 else { throw TransportError(.protocolViolation, "it answered \(response.status)") }
        let message = try SignedMessage(response.body, .accounts, channel(with: peer).incoming) {
            node.trust.gate.certificate(of: $0, keyID: $1)
        }
        guard let page = JSONCoding.decode(LostUsagePage.self, message.content), page.rows.count <= Self.maxRowsPerPage,
            page.sums.count <= 2 * LostUsageQuery.maxDays
        else { throw TransportError(.protocolViolation, "its response is invalid") }
        if !page.rows.isEmpty { try await writer.store.save(message.storedForm) }
        return page
    }

    // MARK: Answering

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: Self.maxQueryBytes, isForLinked: true) { call in
            guard let query = JSONCoding.decode(LostUsageQuery.self, call.body), query.isValid else {
                return .refusal(400, "bad_body", "the body is not a valid period")
            }
            do { return MeshResponse(200, "application/octet-stream", try await answer(query, of: call.peer)) } catch {
                log.warnThrottled("accounts", "accounts cannot be sent to a node that has lost them: \(error)")
                return .refusal(503, "storage_unavailable", "the accounts are temporarily unavailable")
            }
        }
    }

    private func answer(_ query: LostUsageQuery, of peer: NodeID) async throws -> [UInt8] {
        let channel = channel(with: peer)
        try await writer.flush()
        var page = try await writer.store.page(for: query, of: "\(peer)", limit: AccountReconciler.maxRowsPerMessage)
        page.rows = page.rows.filter(channel.canSend).map(channel.sent)
        return try SignedMessage.seal(
            JSONCoding.encode(page) ?? [], .accounts, of: page.rows, channel.outgoing, by: node.trust.key(of: ""),
            now: AccountWriter.now)
    }

    private func channel(with peer: NodeID) -> AccountChannel {
        AccountChannel(me: node.meshState.me, federation: node.trust.federation, peer: peer)
    }
}
