import Base
import Transport
import Trust

/// Proves the site's secret on one TLS connection. A proof is worthless on any other, and in the other direction.
///
/// A certificate of the site does not show that a node is the site's own: the federation's issuing key can certify any name.
package struct ReplicaProofs: Sendable {
    /// The header of a request's proof.
    package static let field: StaticString = "Meshnode-Replica"

    private let requestKey: [UInt8]
    private let responseKey: [UInt8]

    package init(requestKey: [UInt8], responseKey: [UInt8]) {
        self.requestKey = requestKey
        self.responseKey = responseKey
    }

    package func ofRequest(on binding: [UInt8]) -> String { Digest.hex(Digest.hmac(binding, key: requestKey)) }
    package func ofResponse(on binding: [UInt8]) -> String { Digest.hex(Digest.hmac(binding, key: responseKey)) }

    /// Whether a request has the right proof.
    package func isProven(_ exchange: HTTPExchange) -> Bool {
        guard let proof = exchange.text(named: "meshnode-replica"), let binding = exchange.stream.channelBinding else {
            return false
        }
        return constantTimeEqual(Array(proof.utf8), Array(ofRequest(on: binding).utf8))
    }
}
