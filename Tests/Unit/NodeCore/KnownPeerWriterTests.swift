import Membership
import OperatingSystem
import Routing
import Storage
import TestSupport
import Testing
import Trust

@testable import Gossip
@testable import NodeCore

private func view(of sites: [String]) -> RoutingView {
    let instant = Instant(nanoseconds: 0)
    let nodes = sites.map { site in
        let id = NodeID(site: site, node: "n1")
        let identity = Identity(api: "", mesh: "https://\(site):8201", certificate: "", certificateExpires: 0, software: "")
        let record = Record(
            federation: "demo", origin: id, version: Version(generation: 1, sequence: 1), issuedAt: 0,
            body: .identity(identity))
        var node = NodeView(id: id, state: .alive, generation: 1, lastContactAt: instant, stateSince: instant)
        node.identityRecord = SignedRecord(record: record, token: [])
        return node
    }
    return RoutingView(routes: [:], models: [], mesh: MeshView(at: instant, nodes: nodes))
}

@Suite struct KnownPeerWriterTests {
    @Test(.timeLimit(.minutes(3))) func aNewPeerIsSavedBeforeTheNextWriteIsDue() async throws {
        let folder = try Folder()
        let thread = StorageThread()
        try thread.start()
        let me = NodeID(site: "home", node: "n1")
        let opened = KnownPeerWriter.open(
            directory: folder.path, me: me, ledger: TrustLedger(federation: "demo", roots: []), thread: thread,
            log: Logger(level: .error, json: false, source: "test"))
        let writer = try #require(opened.writer)
        let now = UInt64(PeerGate.now)

        writer.save(view(of: ["alpha"]), me: me, nowSeconds: now)
        writer.save(view(of: ["alpha", "beta"]), me: me, nowSeconds: now)

        while KnownPeers.lastAlive(in: folder.path).count < 2 { try await Task.sleep(for: .milliseconds(20)) }
        #expect(KnownPeers.lastAlive(in: folder.path).sorted() == ["alpha:8201", "beta:8201"])
    }
}
