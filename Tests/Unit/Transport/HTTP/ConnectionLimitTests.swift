import Testing

@testable import Transport

@Suite struct ConnectionLimitTests {
    private static func address(_ text: String) throws -> SocketAddress {
        try #require(SocketAddress(literal: text, port: 1))
    }

    private static func service(proxy: String? = nil) -> HTTPService {
        HTTPService(
            handler: Handler(body: { _ in }), maximumConnections: Limit(40), isShared: { $0.host == proxy })
    }

    @Test(arguments: ["10.0.0.1", "2001:db8::1"])
    func oneAddressMayUseAQuarterOfTheSlots(of text: String) throws {
        let service = Self.service()
        let address = try Self.address(text)
        let slots = (0..<10).compactMap { _ in service.admitConnection(from: address) }
        #expect(slots.count == 10)
        #expect(service.admitConnection(from: address) == nil)
        #expect(service.openConnections == 10)
        #expect(service.admitConnection(from: try Self.address("10.0.0.2")) != nil)
        service.connectionEnded(slots[0])
        #expect(service.admitConnection(from: address) != nil)
    }

    /// The holder of one IPv6 address can use its whole /64.
    @Test func anIPv6NetworkCountsAsOneAddress() throws {
        let service = Self.service()
        let slots = try (0..<12).compactMap { service.admitConnection(from: try Self.address("2001:db8::\($0 + 1)")) }
        #expect(slots.count == 10)
    }

    @Test(arguments: ["127.0.0.1", "::1", "10.0.0.9"])
    func loopbackAndProxiesMayUseAllSlots(_ text: String) throws {
        let service = Self.service(proxy: "10.0.0.9")
        let address = try Self.address(text)
        #expect((0..<50).compactMap { _ in service.admitConnection(from: address) }.count == 40)
    }
}
