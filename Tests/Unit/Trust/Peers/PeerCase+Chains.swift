import COpenSSL

@testable import Trust

/// Chains that do not lead to our root, or violate a constraint on the way.
extension PeerCase {
    static let chains: [PeerCase] = [
        PeerCase("another authority of the same name", .untrustedChain(reason: "")) { [try $0.leaf(by: $0.stranger)] },
        PeerCase("another authority, shown too", .untrustedChain(reason: "")) {
            [try $0.leaf(by: $0.stranger), $0.stranger.certificate]
        },
        PeerCase("signed by itself", .untrustedChain(reason: "")) { [try $0.selfSigned()] },
        PeerCase("issuer not shown", .untrustedChain(reason: "")) {
            [try $0.leaf(by: try TestPKI.authority("between", below: $0.root))]
        },
        PeerCase("signed by another node", .untrustedChain(reason: "")) {
            let node = TestPKI.Signer(certificate: try $0.leaf(), key: $0.nodeKey)
            return [try $0.leaf(by: node, key: try PrivateKey.generate()), node.certificate]
        },
        PeerCase("issuer's key swapped", .untrustedChain(reason: "")) {
            [try $0.leaf(by: .init(certificate: $0.root.certificate, key: $0.stranger.key))]
        },
        PeerCase("issuer's path length passed", .untrustedChain(reason: "")) {
            let upper = try TestPKI.authority("upper", below: $0.root) {
                $0.set(NID_basic_constraints, "critical,CA:TRUE,pathlen:0")
            }
            let lower = try TestPKI.authority("lower", below: upper)
            return [try $0.leaf(by: lower), lower.certificate, upper.certificate]
        },
        PeerCase("three issuers between", .untrustedChain(reason: "")) {
            let first = try TestPKI.authority("first", below: $0.root)
            let second = try TestPKI.authority("second", below: first)
            let third = try TestPKI.authority("third", below: second)
            return [try $0.leaf(by: third), third.certificate, second.certificate, first.certificate]
        },
        PeerCase("nine issuers shown", .untrustedChain(reason: "")) {
            [try $0.leaf()] + [Certificate](repeating: $0.stranger.certificate, count: 9)
        },
        leaf("an unknown critical extension", .untrustedChain(reason: "")) { $0.set(NID_Domain, "critical,ASN1:NULL") },
        leaf("no authority key identifier", .untrustedChain(reason: "")) { $0.set(NID_authority_key_identifier, nil) },
        PeerCase("a root of another federation, shown too", .untrustedChain(reason: "")) {
            let other = try TestPKI.authority("other mesh authority")
            return [try $0.leaf(by: other), other.certificate]
        },
        PeerCase("our root's key under another name", .untrustedChain(reason: "")) {
            let other = try TestPKI.authority("other mesh authority", key: $0.root.key)
            return [try $0.leaf(by: other), other.certificate]
        },
        PeerCase("an issuer of the stranger's", .untrustedChain(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.stranger)
            return [try $0.leaf(by: intermediate), intermediate.certificate, $0.stranger.certificate]
        },
        PeerCase("the upper of two issuers not shown", .untrustedChain(reason: "")) {
            let upper = try TestPKI.authority("upper", below: $0.root)
            let lower = try TestPKI.authority("lower", below: upper)
            return [try $0.leaf(by: lower), lower.certificate]
        },
        PeerCase("two issuers that signed each other", .untrustedChain(reason: "")) {
            let (keyA, keyB) = (try PrivateKey.generate(), try PrivateKey.generate())
            let a = try TestPKI.authority("a", key: keyA)
            let b = try TestPKI.authority("b", below: a, key: keyB)
            let loop = try TestPKI.authority("a", below: b, key: keyA)
            return [try $0.leaf(by: b), b.certificate, loop.certificate]
        },
        PeerCase("eight certificates beside", nil) {
            [try $0.leaf()] + [Certificate](repeating: $0.stranger.certificate, count: 8)
        },
        PeerCase("another node's certificate beside", nil) {
            [try $0.leaf(), try $0.leaf { $0.uris = ["spiffe://demo/site/beta/node/b1"] }]
        },
        PeerCase("the issuer first, then the node", .notALeaf) {
            let intermediate = try TestPKI.authority("between", below: $0.root)
            return [intermediate.certificate, try $0.leaf(by: intermediate)]
        },
    ]
}
