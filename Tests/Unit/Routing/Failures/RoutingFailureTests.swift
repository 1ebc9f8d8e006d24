import Testing

@testable import Routing
@testable import Selection

@Suite struct RoutingFailureTests {
    @Test(
        arguments: [
            (.user, .userBlocked), (.key, .keyBlocked), (.model, .modelBlocked), (.peer, .peerBlocked),
            (.isolation, .isolated),
        ] as [(BlockKind, RoutingFailure.Kind)])
    func eachKindOfBlockHasItsCode(block: BlockKind, code: RoutingFailure.Kind) { #expect(block.failure == code) }

    /// Response content belongs to the user.
    @Test func aReceiptGetsNoResponseContent() {
        var failure = RoutingFailure(.unreachable, status: 500, "the server at site s0 answered 500")
        failure.upstreamResponse = (500, "application/json", Array("a secret of the user".utf8))
        #expect(ReceiptTrail.End(.failed(failure)).text == "failed: the server at site s0 answered 500")
    }
}
