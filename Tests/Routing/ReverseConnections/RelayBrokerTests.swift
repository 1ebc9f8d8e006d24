import Gossip
import Testing
import Transport

@testable import Routing

@Suite struct RelayBrokerTests {
    private let a = NodeID(site: "a", node: "1")
    private let b = NodeID(site: "b", node: "1")

    @Test func nodesAreBoundedEachAndTogether() {
        let broker = RelayBroker(RelayNodeSettings(parkedPerNode: 2, maxIdleConnections: 3))
        let links = [
            ReverseConnection(node: a), ReverseConnection(node: a), ReverseConnection(node: a), ReverseConnection(node: b),
            ReverseConnection(node: b),
        ]
        #expect(links.map { broker.register($0) } == [true, true, false, true, false])
        broker.remove(links[0])
        #expect(broker.register(links[2]))
        let figures = broker.figures()
        #expect(figures.idleConnections.map(\.node) == [a, b])
        #expect(figures.idleConnections.map(\.count) == [2, 1])
        #expect(figures.refusals == 2)
    }

    @Test func splicesAreBounded() {
        let broker = RelayBroker(RelayNodeSettings(splices: 3, splicesPerCaller: 2))
        #expect(broker.beginSplice(for: a))
        #expect(broker.beginSplice(for: a))
        // One caller cannot take what others need.
        #expect(!broker.beginSplice(for: a))
        #expect(broker.beginSplice(for: b))
        #expect(!broker.beginSplice(for: b))
        broker.endSplice(for: a)
        #expect(broker.beginSplice(for: b))
        #expect(broker.figures().splices == 3)
        #expect(broker.figures().totalSplices == 4)
    }

    /// What died while it waited is passed over; without any, the caller is told at once.
    @Test func theDeadArePassedOver() async {
        let broker = RelayBroker()
        let links = [ReverseConnection(node: a), ReverseConnection(node: a)]
        for link in links { #expect(broker.register(link)) }
        for link in links { link.end(nil) }
        #expect(await broker.take(a) == nil)
        #expect(await broker.take(b) == nil)
        #expect(broker.figures().idleConnections.isEmpty)
    }

    /// A claim at the very moment when the wait ends is not lost.
    @Test func aClaimIsSeenWheneverItComes() async {
        let link = ReverseConnection(node: a)
        let parking = OneShotWaiter()
        #expect(link.beginWait(with: parking))
        async let claimed = link.claim()
        while link.stopWaiting() { await Task.yield() }
        #expect(!link.beginWait(with: OneShotWaiter()))
        // Nobody can claim what is claimed.
        #expect(await link.claim() == nil)
        link.end(nil)
        #expect(await claimed == nil)
    }
}
