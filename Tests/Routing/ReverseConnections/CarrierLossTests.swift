import Gossip
import Synchronization
import Testing

@testable import Routing
@testable import Transport

/// Carriers of which the first ones are lost, each in the middle of a handshake.
private final class DyingCarriers: StreamDialer {
    private let address: SocketAddress
    private let code: TransportError.Code
    private let left: Atomic<Int>

    init(_ address: SocketAddress, lost: Int, _ code: TransportError.Code) {
        self.address = address
        self.code = code
        left = Atomic(lost)
    }

    func dial(with dialer: Dialer, for client: RequestCancellation?, deadline: UInt64) async throws(TransportError)
        -> Transport.Stream
    {
        guard left.subtract(1, ordering: .relaxed).newValue < 0 else { throw TransportError(code, "the carrier is gone") }
        return try await connect(dialer.loop, to: address, for: client, deadline: deadline)
    }
}

@Suite struct CarrierLossTests {
    @Test(
        "a request that was not sent yet goes over another carrier", arguments: [TransportError.Code.handshakeCut, .tls],
        0...3)
    func another(code: TransportError.Code, lost: Int) async throws {
        let node = try await ColdNode([Answers.whole]) { .over(DyingCarriers($0, lost: lost, code)) }
        defer { node.stop() }
        node.set(.running)
        let text = await node.hear(stream: false, waits: 0)
        #expect(text.hasPrefix(lost < 3 ? "HTTP/1.1 200 " : "HTTP/1.1 502 "), "\(text)")
    }
}
