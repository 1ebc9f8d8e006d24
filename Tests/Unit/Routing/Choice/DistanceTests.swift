import Testing
import Transport

@testable import Routing

@Suite struct DistanceTests {
    private typealias Case = ChoiceCase

    @Test(arguments: [(0, 1), (13_000, 1), (20_000, 2), (50_000, 3), (400_000, 5), (2_000_000, 8)])
    func aBodyTakesAsManyRoundTripsAsSlowStartNeeds(bytes: Int, trips: Int) {
        #expect(Case.needs { $0.bodyBytes = bytes }.roundTrips == trips)
    }

    @Test func aLargeBodyGoesToTheNearerSiteUnlessTheOtherHasItsLastTurn() {
        let sites = [Case.site("near", running: 9, roundTrip: 0.02), Case.site("far", roundTrip: 0.04)]
        #expect(Case.pick(sites, Case.needs { $0.bodyBytes = 1000 })?.index == 1)
        var large = Case.needs { $0.bodyBytes = 2_000_000 }
        #expect(Case.pick(sites, large)?.index == 0)
        #expect(Case.pick(sites, Decision.Request(large).needs)?.index == 0)
        large.servedBy = sites[1].tag
        #expect(Case.pick(sites, large)?.index == 1)
    }

    private func link(roundTrip: UInt64 = 100_000_000, usedAt: UInt64 = 1, slots: Int = 500) -> MeshLink {
        let upstream = Upstream(target: HostPort(host: "h", port: 1), tls: nil)
        upstream.link.recordRoundTrip(nanoseconds: roundTrip)
        upstream.link.recordRoundTrip(nanoseconds: 900_000_000)
        upstream.link.recordUse(now: usedAt)
        return MeshLink(node: Case.site("a").node, upstream: upstream, slots: slots)
    }

    @Test func onlyDistantNodesInUseGetSpareConnections() {
        let now = Case.at(4000)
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
