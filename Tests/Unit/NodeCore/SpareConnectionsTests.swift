import Gossip
import Testing
import Transport

@testable import NodeCore
@testable import Routing

@Suite struct SpareConnectionsTests {
    private func link(roundTrip: UInt64 = 100_000_000, usedAt: UInt64 = 1, slots: Int = 500) -> MeshLink {
        let upstream = Upstream(target: HostAndPort(host: "h", port: 1), tls: nil)
        upstream.link.recordRoundTrip(nanoseconds: roundTrip)
        upstream.link.recordRoundTrip(nanoseconds: 900_000_000)
        upstream.link.recordUse(now: usedAt)
        return MeshLink(node: NodeID(site: "a", node: "n1"), upstream: upstream, slots: slots)
    }

    @Test func onlyDistantNodesInUseGetSpareConnections() {
        let now: UInt64 = 4_000_000_000_000
        let links = [
            link(usedAt: now), link(usedAt: now, slots: 4), link(roundTrip: 1_000_000, usedAt: now), link(usedAt: 1),
        ]
        #expect(links.map(SpareConnections(links, nodes: 5, workers: 2, now: now).perWorker) == [76, 4, 0, 0])
    }

    @Test(arguments: [(64, 65, 2), (1, 1000, 2), (8, 30, 64)])
    func spareConnectionsHaveLimits(peers: Int, nodes: Int, workers: Int) {
        let links = (0..<peers).map { _ in link() }
        let each = SpareConnections(links, nodes: nodes, workers: workers, now: 2).perWorker(for: links[0]) * workers
        #expect(each > 0 && each * peers <= SpareConnections.maxOutgoing && each * nodes <= SpareConnections.maxIncoming)
    }
}
