import Gossip
import Routing
import TestSupport
import Testing
import Trust

@testable import NodeCore

/// Signing and verifying messages between two nodes.
@Suite struct SignedMessageTests {
    private let folder: TemporaryDirectory
    private let key: IdentityKey
    private let certificate: Certificate
    private let sides = SignedMessage.Sides(
        federation: "demo", from: NodeID(site: "alpha", node: "a1"), to: NodeID(site: "beta", node: "b1"))

    init() throws {
        folder = try TemporaryDirectory()
        let authority = try FederationAuthority.create(federation: "demo", directory: folder.path + "/federation")
        let privateKey = try PrivateKey.generate()
        certificate = try authority.issuer.issue(
            id: try SPIFFEID(federation: "demo", site: "alpha", node: "a1"), publicKey: try privateKey.publicKey())
        key = IdentityKey(key: privateKey, certificate: certificate)
    }

    private func read(
        _ bytes: [UInt8], _ kind: SignedMessage.Kind = .leases, _ sides: SignedMessage.Sides? = nil
    ) throws(TrustError) -> SignedMessage {
        try SignedMessage(bytes, kind, sides ?? self.sides) { [key, certificate] in
            "\($0)" == "alpha/a1" && $1 == key.keyID ? certificate : nil
        }
    }

    @Test func isValidOnlyForItsKindAndPeers() throws {
        let content = Array(#"{"lends":"7"}"#.utf8)
        let sealed = try SignedMessage.seal(content, .leases, sides, by: key, now: 5)
        #expect(try read(sealed).content == content)
        #expect(throws: TrustError.self) { try read(sealed, .accounts) }
        var other = sides
        other.to = NodeID(site: "gamma", node: "g1")
        #expect(throws: TrustError.self) { try read(sealed, .leases, other) }
        other = sides
        other.from = NodeID(site: "beta", node: "b2")
        #expect(throws: TrustError.self) { try read(sealed, .leases, other) }
        for index in [10, sealed.count - 3] {
            var changed = sealed
            changed[index] ^= 1
            #expect(throws: TrustError.self) { try read(changed) }
        }
        #expect(throws: TrustError.self) { try read(content) }
    }
}
