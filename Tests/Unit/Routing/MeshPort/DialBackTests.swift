import CLinux
import Glibc
import Gossip
import Testing

@testable import Routing
@testable import Transport

@Suite struct DialBackTests {
    private static let source = SocketAddress(bytes: [10, 0, 0, 7], port: 50_000)

    /// Where a node is dialled: by its own record, or else at the address that it comes from.
    @Test(
        arguments: [
            ("https://mesh.example.org:8201", 22, "mesh.example.org:8201"),
            ("https://mesh.example.org:8201/", nil, "mesh.example.org:8201"),
            ("https://[2001:db8::1]:8201", nil, "[2001:db8::1]:8201"),
            (nil, 8201, "10.0.0.7:8201"), (nil, 0, nil), (nil, -1, nil), (nil, 65_536, nil), (nil, nil, nil),
            // The requested port does not make up for an invalid record.
            ("https://mesh.example.org", 8201, nil), ("", 8201, nil),
        ] as [(String?, Int?, String?)])
    func target(record: String?, port: Int?, expected: String?) {
        #expect(DialBack.target(record: record, source: Self.source, port: port)?.description == expected)
    }

    @Test func withoutASourceThereIsOnlyTheRecord() {
        #expect(DialBack.target(record: nil, source: nil, port: 8201) == nil)
    }

    /// Few a minute for one node, and few for all; a minute later anew.
    @Test func dialsAreRateLimited() {
        var limits = DialBack.Limits()
        limits.perNode = 2
        limits.perMinute = 3
        let dialBack = DialBack(securedBy: TLSSource(nil), limits: limits)
        let (a, b) = (NodeID(site: "a", node: "a1"), NodeID(site: "b", node: "b1"))
        let minute: UInt64 = 60_000_000_000
        #expect([a, a, a, b, b].map { dialBack.admits($0, now: 1) } == [true, true, false, true, false])
        #expect(!dialBack.admits(b, now: minute))
        #expect(dialBack.admits(a, now: minute + 1) && dialBack.admits(b, now: minute + 2))
    }

    /// The requester chooses the address, so the result must not reveal what listens there.
    @Test func closedAndSilentPortsLookTheSame() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        // One takes connections and says nothing; the other is bound, so that nobody else gets it, and takes none.
        let silent = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 1)
        let unused = openSocket(AF_INET)
        defer { for descriptor in silent.descriptors + [unused] { close(descriptor) } }
        #expect(SocketAddress(bytes: [127, 0, 0, 1], port: 0).withSockaddr { bind(unused, $0, $1) } == 0)
        let closed = try #require(SocketAddress.of(unused, remote: false)?.port)
        var limits = DialBack.Limits()
        limits.timeout = 200_000_000
        let tls = try TLSContext(TLSContext.Settings(role: .client, verification: .authorities(file: nil)))
        let dialBack = DialBack(securedBy: TLSSource(tls), limits: limits)
        for port in [silent.address.port, closed] {
            let startedAt = mesh_monotonic_ns()
            let result = await worker.run {
                await dialBack.dial(HostAndPort(host: "127.0.0.1", port: port), expecting: NodeID(site: "a", node: "a1"), $0)
            }
            #expect(result == .refused)
            #expect(mesh_monotonic_ns() - startedAt > limits.timeout, "how long it took tells too")
        }
    }
}
