import Base
import COpenSSL

/// Classification of the key types allowed in certificates.
extension PublicKey {
    enum Kind: Equatable, Sendable, CustomStringConvertible {
        case p256, p384
        case rsa(bits: Int)
        /// OpenSSL's name for the type, such as `ED25519` or `EC secp224r1`.
        case other(String)

        var description: String {
            switch self {
            case .p256: "ECDSA P-256"
            case .p384: "ECDSA P-384"
            case .rsa(let bits): "RSA of \(bits) bits"
            case .other(let name): printable(name.utf8, limit: 64)
            }
        }

        /// Whether the type is allowed in FIPS mode: ECDSA on P-256 or P-384, or RSA of at least 2048 bits (NIST SP 800-131A).
        var isApproved: Bool {
            switch self {
            case .p256, .p384: true
            case .rsa(let bits): bits >= 2048
            case .other: false
            }
        }
    }

    var kind: Kind {
        if EVP_PKEY_is_a(handle, "RSA") == 1 || EVP_PKEY_is_a(handle, "RSA-PSS") == 1 {
            return .rsa(bits: Int(EVP_PKEY_get_bits(handle)))
        }
        guard EVP_PKEY_is_a(handle, "EC") == 1 else {
            return .other(EVP_PKEY_get0_type_name(handle).map { String(cString: $0) } ?? "a key of an unknown kind")
        }
        var name = [CChar](repeating: 0, count: 64)
        var length = 0
        let isNamed = EVP_PKEY_get_group_name(handle, &name, name.count, &length) == 1
        let group = isNamed ? String(decoding: name.prefix(length).map { UInt8(bitPattern: $0) }, as: UTF8.self) : "?"
        switch group {
        case "prime256v1": return .p256
        case "secp384r1": return .p384
        default: return .other("EC \(group)")
        }
    }
}

extension Certificate {
    /// Whether the key type is allowed in FIPS mode.
    public var hasApprovedKey: Bool { publicKey.kind.isApproved }
}

extension TrustStore {
    /// Checks the key types in a node's verified chain. The leaf key must be P-256, because a node signs its records with it using ES256.
    func checkKeys(_ chain: OpaquePointer, of leaf: Certificate) throws(PeerRefusal) {
        let leafKind = leaf.publicKey.kind
        guard leafKind == .p256 else { throw .unsuitableKey(reason: "it is \(leafKind), a node's is ECDSA P-256") }
        try checkApproval(chain)
    }

    /// In FIPS mode, every key in the chain must be of an approved type.
    func checkApproval(_ chain: OpaquePointer) throws(PeerRefusal) {
        guard FIPS.isOn else { return }
        for index in 0..<mesh_X509_count(chain) {
            guard let key = mesh_X509_at(chain, index).flatMap({ X509_get_pubkey($0) }) else { continue }
            let kind = PublicKey(adopting: key).kind
            guard kind.isApproved else { throw .unsuitableKey(reason: "FIPS is required, and one is \(kind)") }
        }
    }
}
