import COpenSSL

/// A public key for verifying signatures.
///
/// `@unchecked Sendable`: an EVP_PKEY is reference counted atomically, nothing here changes it after `init`, and OpenSSL locks its internal
/// caches (openssl-threads(7): read-only use from several threads is safe).
public final class PublicKey: @unchecked Sendable {
    let handle: OpaquePointer

    /// Takes ownership of the reference.
    init(adopting handle: OpaquePointer) { self.handle = handle }

    /// - Parameter subjectPublicKeyInfo: DER (RFC 5280 §4.1.2.7) with no trailing bytes.
    /// - Throws: `.malformedEncoding`.
    public init(subjectPublicKeyInfo der: [UInt8]) throws(TrustError) {
        ERR_clear_error()
        let (found, used) = decodeDER(der) { d2i_PUBKEY(nil, &$0, $1) }
        guard let found else { throw TrustError(.malformedEncoding, "not a public key: \(openSSLReason())") }
        handle = found
        guard used == der.count else { throw TrustError(.malformedEncoding, "trailing bytes after a public key") }
    }

    deinit { EVP_PKEY_free(handle) }

    /// The key in DER (RFC 5280 §4.1.2.7): equal for equal keys. Empty for a key that cannot be written.
    public var subjectPublicKeyInfo: [UInt8] { encodeDER { i2d_PUBKEY(handle, &$0) } ?? [] }

    /// Whether `signature` (64 bytes, RFC 7518 §3.4) is this key's over `bytes`. False for keys not on P-256.
    public func verifiesES256(_ signature: [UInt8], over bytes: UnsafeRawBufferPointer) -> Bool {
        ES256.isValid(signature, over: bytes, key: handle)
    }

    /// Verifies an ES256 signature over a byte array.
    public func verifiesES256(_ signature: [UInt8], over bytes: [UInt8]) -> Bool {
        bytes.withUnsafeBytes { verifiesES256(signature, over: $0) }
    }
}

/// The signature algorithms that are accepted from identity providers (RFC 7518 §3.1).
public enum WebSignatureAlgorithm: String, CaseIterable, Sendable {
    case rs256 = "RS256"
    case ps256 = "PS256"
    case es256 = "ES256"
}

/// Builds keys from the big-endian integers of a JSON Web Key (RFC 7518 §6).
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

    /// Verifies a signature. Also returns false if the key type does not match the algorithm.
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

    /// A static C string, because OpenSSL's parameter builder retains pointers to its strings.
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

/// ECDSA on P-256 with SHA-256; signatures are r and s, 32 bytes each, most significant first (RFC 7518 §3.4).
enum ES256 {
    static let signatureByteCount = 64
    private static let halfByteCount = 32

    /// Whether a key is on P-256, the only curve of ES256.
    static func supports(_ key: OpaquePointer) -> Bool {
        guard EVP_PKEY_is_a(key, "EC") == 1 else { return false }
        var name = [CChar](repeating: 0, count: 32)
        var length = 0
        guard EVP_PKEY_get_group_name(key, &name, name.count, &length) == 1 else { return false }
        return name.prefix(length).map { UInt8(bitPattern: $0) } == Array("prime256v1".utf8)
    }

    static func sign(_ bytes: UnsafeRawBufferPointer, key: OpaquePointer) throws(TrustError) -> [UInt8] {
        ERR_clear_error()
        guard let context = EVP_MD_CTX_new() else { throw .library("sign") }
        defer { EVP_MD_CTX_free(context) }
        var encoded = [UInt8](repeating: 0, count: 128)
        var count = encoded.count
        let start = bytes.bindMemory(to: UInt8.self).baseAddress
        guard EVP_DigestSignInit_ex(context, nil, "SHA256", nil, nil, key, nil) == 1,
            EVP_DigestSign(context, &encoded, &count, start, bytes.count) == 1
        else { throw .library("sign") }
        return try raw(encoded, count: count)
    }

    static func isValid(_ signature: [UInt8], over bytes: UnsafeRawBufferPointer, key: OpaquePointer) -> Bool {
        guard signature.count == signatureByteCount, supports(key), let encoded = der(signature) else { return false }
        ERR_clear_error()
        guard let context = EVP_MD_CTX_new() else { return false }
        defer { EVP_MD_CTX_free(context) }
        let start = bytes.bindMemory(to: UInt8.self).baseAddress
        return EVP_DigestVerifyInit_ex(context, nil, "SHA256", nil, nil, key, nil) == 1
            && EVP_DigestVerify(context, encoded, encoded.count, start, bytes.count) == 1
    }

    /// Converts OpenSSL's DER signature to raw r and s.
    private static func raw(_ encoded: [UInt8], count: Int) throws(TrustError) -> [UInt8] {
        let parsed = encoded.withUnsafeBufferPointer { buffer in
            var position = buffer.baseAddress
            return d2i_ECDSA_SIG(nil, &position, count)
        }
        guard let parsed else { throw .library("read its own signature") }
        defer { ECDSA_SIG_free(parsed) }
        var signature = [UInt8](repeating: 0, count: signatureByteCount)
        let succeeded = signature.withUnsafeMutableBufferPointer { buffer -> Bool in
            guard let start = buffer.baseAddress else { return false }
            let half = Int32(halfByteCount)
            return BN_bn2binpad(ECDSA_SIG_get0_r(parsed), start, half) == half
                && BN_bn2binpad(ECDSA_SIG_get0_s(parsed), start + halfByteCount, half) == half
        }
        guard succeeded else { throw .library("write a signature") }
        return signature
    }

    /// Converts raw r and s to DER.
    private static func der(_ signature: [UInt8]) -> [UInt8]? {
        guard let created = ECDSA_SIG_new() else { return nil }
        defer { ECDSA_SIG_free(created) }
        let halves = signature.withUnsafeBufferPointer { buffer -> (OpaquePointer?, OpaquePointer?) in
            guard let start = buffer.baseAddress else { return (nil, nil) }
            let half = Int32(halfByteCount)
            return (BN_bin2bn(start, half, nil), BN_bin2bn(start + halfByteCount, half, nil))
        }
        // Takes ownership of both numbers on success.
        guard ECDSA_SIG_set0(created, halves.0, halves.1) == 1 else {
            BN_free(halves.0)
            BN_free(halves.1)
            return nil
        }
        var bytes: UnsafeMutablePointer<UInt8>?
        let count = i2d_ECDSA_SIG(created, &bytes)
        guard count > 0, let bytes else { return nil }
        defer { mesh_OPENSSL_free(bytes) }
        return Array(UnsafeBufferPointer(start: bytes, count: Int(count)))
    }
}
