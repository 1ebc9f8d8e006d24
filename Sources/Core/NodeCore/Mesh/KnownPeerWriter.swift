import Base
import Configuration
import Gossip
import Membership
import OperatingSystem
import Routing
import Storage
import Synchronization
import Transport
import Trust

/// Saves the last known mesh off the event loop: changes every 30 seconds, and everything at shutdown.
///
/// A disk failure is logged once and the node continues, because this data only helps it to find its peers again.
package final class KnownPeerWriter {
    private let writer: Writer
    private var saved: [NodeID: KnownPeerStore.Node] = [:]
    /// The rows of the nodes that are not in the view: those of earlier runs, and those that gossip has dropped.
    private var absent: [NodeID: KnownPeerStore.Node] = [:]
    private var nextSaveAt: UInt64 = 0
    private var lastView: RoutingView?

    private static let saveIntervalSeconds: UInt64 = 30
    /// Interval between checks that find nothing to write. A check reads all nodes, so a large mesh gets a second for each ten.
    private static let checkIntervalSeconds: UInt64 = 5
    private static let nodesCheckedPerSecond = 10
    /// Up to this size, a new peer is saved at once.
    private static let smallMeshNodes = 10
    /// An unchanged node is written again once its saved last-contact time is this old.
    private static let resaveAfterSeconds: Int64 = 3600

    /// Performs the writes, and logs once when they start to fail and once when they recover.
    private final class Writer: Sendable {
        private let store: KnownPeerStore
        private let log: Logger
        private let failed = Atomic<Bool>(false)

        init(_ store: KnownPeerStore, _ log: Logger) {
            self.store = store
            self.log = log
        }

        func write(_ nodes: [KnownPeerStore.Node], _ now: Int64) async {
            do throws(StorageError) {
                try await store.save(nodes, now: now)
                if failed.exchange(false, ordering: .relaxed) { log.info("the last known mesh is saved again") }
            } catch {
                guard !failed.exchange(true, ordering: .relaxed) else { return }
                log.finding(.storage).warning(
                    "the last known mesh cannot be saved, a restart will need its seeds: \(error.message)")
            }
        }
    }

    private init(_ writer: Writer, stored: [KnownPeerStore.Node]) {
        self.writer = writer
        for row in stored { absent[row.id] = row }
    }

    /// - Returns: the writer, or nil if the database cannot be opened, and the peers of earlier runs.
    package static func open(
        directory: String, me: NodeID, ledger: TrustLedger, thread: StorageThread, log: Logger
    ) -> (writer: KnownPeerWriter?, peers: KnownPeers) {
        do throws(StorageError) {
            let opened = try KnownPeerStore.open(
                directory + "/" + KnownPeerStore.fileName, thread: thread, now: Int64(wallSeconds()))
            if let aside = opened.damagedFile {
                log.warning("the last known mesh was damaged; it is set aside as \(aside)")
            }
            let others = opened.nodes.filter { $0.site != me.site || $0.node != me.node }
            return (KnownPeerWriter(Writer(opened.store, log), stored: others), KnownPeers(others, ledger: ledger))
        } catch {
            log.finding(.storage).warning("the last known mesh cannot be saved, this node needs its seeds: \(error.message)")
            return (nil, KnownPeers([], ledger: ledger))
        }
    }

    /// Writes the changes if a write is due. Never blocks.
    package func save(_ view: RoutingView, me: NodeID, nowSeconds: UInt64) {
        // A clock that was set back must not delay the write.
        let isDue = nowSeconds >= nextSaveAt || nextSaveAt > nowSeconds + Self.saveIntervalSeconds
        let now = Int64(nowSeconds)
        guard view !== lastView, isDue || hasUrgentPeer(view.mesh, me, now) else { return }
        lastView = view
        let interval = max(Self.checkIntervalSeconds, UInt64(view.mesh.nodes.count / Self.nodesCheckedPerSecond))
        nextSaveAt = nowSeconds + min(interval, Self.saveIntervalSeconds)
        let changed = takeChanges(view.mesh, me, now) { old, new in
            old.address != new.address || old.generation != new.generation || old.state != new.state
                || new.lastContactAt - old.lastContactAt >= Self.resaveAfterSeconds
        }
        guard !changed.isEmpty else { return }
        nextSaveAt = nowSeconds + Self.saveIntervalSeconds
        let writer = writer
        Task { await writer.write(changed, now) }
    }

    /// Whether a small mesh has a new peer. After a crash, that peer may be the only one that a node without seeds can reach.
    private func hasUrgentPeer(_ mesh: MeshView, _ me: NodeID, _ now: Int64) -> Bool {
        guard mesh.nodes.count <= Self.smallMeshNodes else { return false }
        return mesh.nodes.contains { node in
            guard node.id != me, saved[node.id]?.generation != node.generation else { return false }
            return row(node, mesh.at, now) != nil
        }
    }

    /// Writes everything that is known, and returns when it is on disk.
    func saveNow(_ view: RoutingView, me: NodeID, nowSeconds: UInt64) async {
        let now = Int64(nowSeconds)
        let changed = takeChanges(view.mesh, me, now) { $0 != $1 }
        await writer.write(changed, now)
    }

    /// Marks the nodes that are no longer members, and returns their addresses. Call this while the view still has them.
    func markFormerMembers(in mesh: MeshView, me: NodeID, ledger: TrustLedger) -> Set<String> {
        let now = PeerGate.now
        var rows = absent.merging(saved) { $1 }
        for node in mesh.nodes where node.id != me { rows[node.id] = row(node, mesh.at, now) }
        let peers = KnownPeers(rows.values, ledger: ledger)
        var marked = peers.gone.filter { $0.state != KnownPeerStore.goneState }
        for index in marked.indices { marked[index].state = KnownPeerStore.goneState }
        for row in marked { saved[row.id] = row }
        if !marked.isEmpty { Task { [writer, marked] in await writer.write(marked, now) } }
        return peers.formerMemberAddresses
    }

    /// The nodes that differ from their saved rows.
    private func takeChanges(
        _ mesh: MeshView, _ me: NodeID, _ now: Int64, where differs: (KnownPeerStore.Node, KnownPeerStore.Node) -> Bool
    ) -> [KnownPeerStore.Node] {
        var changed: [KnownPeerStore.Node] = []
        var found: [NodeID: KnownPeerStore.Node] = [:]
        for node in mesh.nodes where node.id != me {
            guard let row = row(node, mesh.at, now) else { continue }
            if let old = saved[node.id], !differs(old, row) {
                found[node.id] = old
            } else {
                found[node.id] = row
                changed.append(row)
            }
        }
        for (id, row) in saved where found[id] == nil && absent.count < KnownPeerStore.maxNodes { absent[id] = row }
        saved = found
        return changed
    }

    /// Returns nil for a node that accepts no inbound connections. Such a node is found through others.
    private func row(_ node: NodeView, _ at: Instant, _ now: Int64) -> KnownPeerStore.Node? {
        guard let identity = node.identity, identity.via?.isEmpty ?? true,
            let address = HostAndPort(meshURL: identity.mesh)?.description
        else { return nil }
        return KnownPeerStore.Node(
            site: node.id.site, node: node.id.node, address: address, generation: node.generation,
            state: node.state.rawValue, lastContactAt: now - Int64(max(0, at.seconds(since: node.lastContactAt))))
    }
}
