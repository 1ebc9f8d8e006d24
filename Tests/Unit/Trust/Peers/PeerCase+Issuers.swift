import COpenSSL

@testable import Trust

/// Extensions of an intermediate authority.
extension PeerCase {
    static let issuers: [PeerCase] = [
        PeerCase("an issuer for servers alone", .wrongUsage(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.root) { $0.set(NID_ext_key_usage, "serverAuth") }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("an issuer for mail alone", .wrongUsage(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.root) {
                $0.set(NID_ext_key_usage, "emailProtection")
            }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        below("that may not sign certificates", .untrustedChain(reason: "")) {
            $0.set(NID_key_usage, "critical,cRLSign,digitalSignature")
        },
        below("without key usage", .untrustedChain(reason: "")) { $0.set(NID_key_usage, nil) },
        below("without basic constraints", .untrustedChain(reason: "")) { $0.set(NID_basic_constraints, nil) },
        below("that is no authority", .untrustedChain(reason: "")) { $0.set(NID_basic_constraints, "critical,CA:FALSE") },
        below("whose basic constraints are not critical", .untrustedChain(reason: "")) {
            $0.set(NID_basic_constraints, "CA:TRUE,pathlen:0")
        },
        PeerCase("an issuer without key identifier", .untrustedChain(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.root) { $0.set(NID_subject_key_identifier, nil) }
            let leaf = try $0.leaf(by: intermediate) { $0.set(NID_authority_key_identifier, "issuer:always") }
            return [leaf, intermediate.certificate]
        },
        below("with an unknown critical extension", .untrustedChain(reason: "")) {
            $0.set(NID_Domain, "critical,ASN1:NULL")
        },
        below("for both ends of TLS", nil) { $0.set(NID_ext_key_usage, "serverAuth,clientAuth") },
    ]

    /// A case with a valid leaf, whose intermediate issuer has exactly one defect.
    private static func below(
        _ name: String, _ refusal: PeerRefusal?, change: @escaping @Sendable (inout CertificateBuilder) -> Void
    ) -> PeerCase {
        PeerCase("an issuer \(name)", refusal) {
            let intermediate = try TestPKI.authority("between", below: $0.root, change: change)
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        }
    }
}

/// What an issuer may sign for.
extension PeerCase {
    static let constraints: [PeerCase] = [
        constrained("permitted;URI:demo", nil),
        constrained("permitted;URI:other", .untrustedChain(reason: "")),
        constrained("permitted;URI:.demo", .untrustedChain(reason: "")),
        constrained("excluded;URI:demo", .untrustedChain(reason: "")),
        constrained("excluded;URI:other", nil),
        constrained("permitted;DNS:localhost", nil),
        constrained("permitted;DNS:example.org", .untrustedChain(reason: "")),
        constrained("excluded;IP:127.0.0.0/255.0.0.0", .untrustedChain(reason: "")),
        PeerCase("path length 0 of the direct issuer", nil) {
            let intermediate = try TestPKI.authority("between", below: $0.root) {
                $0.set(NID_basic_constraints, "critical,CA:TRUE,pathlen:0")
            }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
    ]

    /// A case with a leaf whose issuer has name constraints (RFC 5280 §4.2.1.10).
    private static func constrained(_ constraint: String, _ refusal: PeerRefusal?) -> PeerCase {
        PeerCase("name constraints \(constraint)", refusal) {
            let intermediate = try TestPKI.authority("between", below: $0.root) {
                $0.set(NID_name_constraints, "critical,\(constraint)")
            }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        }
    }
}

/// Weak or unsupported keys and signatures.
extension PeerCase {
    static let strengths: [PeerCase] = [
        PeerCase("RSA of 1024 bits", .weakKey) { [try $0.leaf(key: try weakKey())] },
        PeerCase("an issuer with RSA of 1024 bits", .weakKey) {
            let intermediate = try TestPKI.authority("between", below: $0.root, key: try weakKey())
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("signed with SHA-1", .weakSignature) { [try $0.leaf(digest: "SHA1")] },
        PeerCase("an issuer signed with SHA-1", .weakSignature) {
            let intermediate = try TestPKI.authority("between", below: $0.root, digest: "SHA1")
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("on P-192", .weakKey) { [try $0.leaf(key: try key(onCurve: "P-192"))] },
        PeerCase("on P-224", .unsuitableKey(reason: "")) { [try $0.leaf(key: try key(onCurve: "P-224"))] },
        PeerCase("on P-384", .unsuitableKey(reason: "")) { [try $0.leaf(key: try key(onCurve: "P-384"))] },
        PeerCase("on secp256k1", .unsuitableKey(reason: "")) { [try $0.leaf(key: try key(onCurve: "secp256k1"))] },
        PeerCase("RSA of 2048 bits", .unsuitableKey(reason: "")) { [try $0.leaf(key: try rsaKey(2048))] },
        PeerCase("Ed25519", .unsuitableKey(reason: "")) { [try $0.leaf(key: try edwardsKey())] },
        PeerCase("an issuer with RSA of 2048 bits", nil) {
            let intermediate = try TestPKI.authority("between", below: $0.root, key: try rsaKey(2048))
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("an issuer on P-384", nil) {
            let intermediate = try TestPKI.authority("between", below: $0.root, key: try key(onCurve: "P-384"))
            return [try $0.leaf(by: intermediate, digest: "SHA384"), intermediate.certificate]
        },
        PeerCase("an issuer on P-192", .weakKey) {
            let intermediate = try TestPKI.authority("between", below: $0.root, key: try key(onCurve: "P-192"))
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("signed with MD5", .weakSignature) {
            let intermediate = try TestPKI.authority("between", below: $0.root, key: try rsaKey(2048))
            return [try $0.leaf(by: intermediate, digest: "MD5"), intermediate.certificate]
        },
        PeerCase("an issuer signed with MD5", .weakSignature) {
            let upper = try TestPKI.authority("upper", below: $0.root, key: try rsaKey(2048))
            let lower = try TestPKI.authority("lower", below: upper, digest: "MD5")
            return [try $0.leaf(by: lower), lower.certificate, upper.certificate]
        },
        PeerCase("signed with SHA-512", nil) { [try $0.leaf(digest: "SHA512")] },
    ]
}
