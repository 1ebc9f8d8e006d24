import Synchronization
@testable import Transport
import Gossip
import Testing
import Transport

@testable import Routing

@Suite struct RelayBrokerTests {
    private let a = NodeID(site: "a", node: "1")
    private let b = NodeID(site: "b", node: "1")

    @Test func idleConnectionsAreBoundedPerNodeAndInTotal() {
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

    @Test func deadConnectionsAreSkipped() async {
        let broker = RelayBroker()
        let links = [ReverseConnection(node: a), ReverseConnection(node: a)]
        for link in links { #expect(broker.register(link)) }
        for link in links { link.end(nil) }
        #expect(await broker.take(a) == nil)
        #expect(await broker.take(b) == nil)
        #expect(broker.figures().idleConnections.isEmpty)
    }

    @Test func aClaimBetweenWaitsIsNotLost() async {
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

/// A dialer whose first relays fail during the handshake.
private final class FailingRelays: StreamDialer {
    private let address: SocketAddress
    private let code: TransportError.Code
    private let left: Atomic<Int>

    init(_ address: SocketAddress, lost: Int, _ code: TransportError.Code) {
        self.address = address
        self.code = code
        left = Atomic(lost)
    }

    func dial(with dialer: Dialer, isForRequest: Bool, deadline: UInt64) async throws(TransportError)
        -> Transport.Stream
    {
        guard left.subtract(1, ordering: .relaxed).newValue < 0 else { throw TransportError(code, "the carrier is gone") }
        return try await connect(dialer.loop, to: address, deadline: deadline)
    }
}

@Suite struct RelayLossTests {
    @Test(
        "an unsent request is retried over another relay", arguments: [TransportError.Code.handshakeCut, .tls],
        0...3)
    func another(code: TransportError.Code, lost: Int) async throws {
        let node = try await ColdNode([Servers.nonStreamed]) { .over(FailingRelays($0, lost: lost, code)) }
        defer { node.stop() }
        node.set(.running)
        let text = await node.send(stream: false, waits: 0)
        #expect(text.hasPrefix(lost < 3 ? "HTTP/1.1 200 " : "HTTP/1.1 502 "), "\(text)")
    }
}
