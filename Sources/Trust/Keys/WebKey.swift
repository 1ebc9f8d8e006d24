import COpenSSL

/// The signature algorithms that are accepted from identity providers (RFC 7518 §3.1).
public enum WebSignatureAlgorithm: String, CaseIterable, Sendable {
    case rs256 = "RS256"
    case ps256 = "PS256"
    case es256 = "ES256"
}

/// Keys from the numbers in a JSON Web Key (RFC 7518 §6), most significant byte first.
extension PublicKey {
    /// nil unless the modulus has 2048 to 8192 bits.
    public static func rsa(modulus: [UInt8], exponent: [UInt8]) -> PublicKey? {
        guard modulus.count <= 1025, exponent.count <= 8 else { return nil }
        let (n, e) = (BN_bin2bn(modulus, Int32(modulus.count), nil), BN_bin2bn(exponent, Int32(exponent.count), nil))
        defer {
            BN_free(n)
            BN_free(e)
        }
        guard let n, let e, (2048...8192).contains(BN_num_bits(n)), BN_num_bits(e) > 1 else { return nil }
        return make("RSA") { OSSL_PARAM_BLD_push_BN($0, text("n"), n) == 1 && OSSL_PARAM_BLD_push_BN($0, text("e"), e) == 1 }
    }

    /// nil unless the point is on P-256.
    public static func p256(x: [UInt8], y: [UInt8]) -> PublicKey? {
        // Some providers drop leading zeros, or add one.
        let halves = [x, y].map { Array($0.drop { $0 == 0 }) }
        guard halves.allSatisfy({ $0.count <= 32 }) else { return nil }
        let point: [UInt8] = [4] + halves.flatMap { [UInt8](repeating: 0, count: 32 - $0.count) + $0 }
        return point.withUnsafeBytes { point in
            make("EC") {
                OSSL_PARAM_BLD_push_utf8_string($0, text("group"), text("prime256v1"), 0) == 1
                    && OSSL_PARAM_BLD_push_octet_string($0, text("pub"), point.baseAddress, point.count) == 1
            }
        }
    }

    /// False also for a key of another kind than the algorithm's.
    public func verifies(_ signature: [UInt8], over bytes: [UInt8], by algorithm: WebSignatureAlgorithm) -> Bool {
        if algorithm == .es256 { return verifiesES256(signature, over: bytes) }
        guard EVP_PKEY_is_a(handle, "RSA") == 1, let context = EVP_MD_CTX_new() else { return false }
        defer {
            EVP_MD_CTX_free(context)
            ERR_clear_error()
        }
        var options: OpaquePointer?
        guard EVP_DigestVerifyInit_ex(context, &options, "SHA256", nil, nil, handle, nil) == 1 else { return false }
        if algorithm == .ps256 {
            guard EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1,
                EVP_PKEY_CTX_set_rsa_pss_saltlen(options, 32) == 1
            else { return false }
        }
        return EVP_DigestVerify(context, signature, signature.count, bytes, bytes.count) == 1
    }

    /// OpenSSL's parameter builder keeps pointers to its texts.
    private static func text(_ literal: StaticString) -> UnsafePointer<CChar> {
        UnsafeRawPointer(literal.utf8Start).assumingMemoryBound(to: CChar.self)
    }

    private static func make(_ kind: String, _ fill: (OpaquePointer) -> Bool) -> PublicKey? {
        defer { ERR_clear_error() }
        guard let builder = OSSL_PARAM_BLD_new() else { return nil }
        defer { OSSL_PARAM_BLD_free(builder) }
        guard fill(builder), let parameters = OSSL_PARAM_BLD_to_param(builder) else { return nil }
        defer { OSSL_PARAM_free(parameters) }
        guard let context = EVP_PKEY_CTX_new_from_name(nil, kind, nil) else { return nil }
        defer { EVP_PKEY_CTX_free(context) }
        var key: OpaquePointer?
        guard EVP_PKEY_fromdata_init(context) == 1,
            EVP_PKEY_fromdata(context, &key, MESH_EVP_PKEY_PUBLIC_KEY, parameters) == 1, let key
        else { return nil }
        return PublicKey(adopting: key)
    }
}
