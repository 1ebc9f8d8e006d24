import Base
import COpenSSL

/// A node's or an authority's key: ECDSA on P-256.
///
/// `@unchecked Sendable`: see `PublicKey`; signing only reads the key.
public final class PrivateKey: @unchecked Sendable {
    let handle: OpaquePointer

    /// Takes ownership of the reference, whatever the key type.
    init(adopting handle: OpaquePointer) { self.handle = handle }

    deinit { EVP_PKEY_free(handle) }

    /// A new key.
    public static func generate() throws(TrustError) -> PrivateKey {
        ERR_clear_error()
        guard let created = mesh_EVP_EC_gen("P-256") else { throw .library("make a P-256 key") }
        return PrivateKey(adopting: created)
    }

    /// Reads a PEM file (PKCS #8 or SEC 1, without passphrase) that nobody but its owner can read.
    ///
    /// - Throws: `TrustError` naming the file: unreadable, exposed, not a key, encrypted, or not on P-256.
    public convenience init(pemFile path: String) throws(TrustError) {
        var bytes = try SecretFile.read(path)
        defer { wipe(&bytes) }
        let source = try MemoryBIO(bytes)
        ERR_clear_error()
        guard let found = PEM_read_bio_PrivateKey(source.pointer, nil, noPassphrase, nil) else {
            throw TrustError(.unusableKey, "\(path) holds no private key in PEM without passphrase: \(openSSLReason())")
        }
        self.init(adopting: found)
        guard ES256.supports(handle) else {
            throw TrustError(.unusableKey, "the key in \(path) is not on the curve P-256; make one with EC P-256")
        }
        guard Self.isConsistent(handle) else {
            throw TrustError(.unusableKey, "the key in \(path) is damaged: its public and private parts do not match")
        }
    }

    /// Writes the key as PEM (PKCS #8), mode 0600.
    public func write(pemFile path: String) throws(TrustError) {
        var bytes = try pem()
        defer { wipe(&bytes) }
        try SecretFile.write(path, bytes)
    }

    /// PKCS #8 in PEM. Secret.
    func pem() throws(TrustError) -> [UInt8] {
        let sink = try MemoryBIO()
        guard PEM_write_bio_PKCS8PrivateKey(sink.pointer, handle, nil, nil, 0, nil, nil) == 1 else {
            throw .library("write a key")
        }
        return sink.bytes
    }

    /// The corresponding public key.
    public func publicKey() throws(TrustError) -> PublicKey {
        ERR_clear_error()
        guard let der = encodeDER({ i2d_PUBKEY(handle, &$0) }) else { throw .library("extract the public key") }
        return try PublicKey(subjectPublicKeyInfo: der)
    }

    /// Signs with ES256. The signature has 64 bytes: r and s (RFC 7518 §3.4).
    public func signES256(_ bytes: [UInt8]) throws(TrustError) -> [UInt8] {
        let signed = bytes.withUnsafeBytes { buffer in
            Result { () throws(TrustError) in try ES256.sign(buffer, key: handle) }
        }
        return try signed.get()
    }

    private static func isConsistent(_ handle: OpaquePointer) -> Bool {
        ERR_clear_error()
        guard let context = EVP_PKEY_CTX_new_from_pkey(nil, handle, nil) else { return false }
        defer { EVP_PKEY_CTX_free(context) }
        return EVP_PKEY_check(context) == 1
    }
}

/// Keys at rest under a passphrase: PKCS #8 by PBES2 (RFC 8018), PBKDF2 with HMAC-SHA-256 and AES-256-CBC, all of them
/// FIPS-approved.
extension PrivateKey {
    /// Rounds of PBKDF2 (OWASP Password Storage Cheat Sheet, 2023, for HMAC-SHA-256).
    static let passphraseRounds: Int32 = 600_000
    /// Bytes of salt; SP 800-132 §5.1 asks for 16.
    private static let saltBytes: Int32 = 16
    /// Allowed passphrase lengths in bytes. SP 800-132 sets no minimum; OpenSSL's FIPS module requires 8.
    public static let passphraseBytes = 8...1024

    /// Writes the key encrypted, mode 0600.
    ///
    /// - Throws: `.limitExceeded` for a passphrase that is too short or too long.
    public func write(pemFile path: String, passphrase: [UInt8]) throws(TrustError) {
        guard Self.passphraseBytes.contains(passphrase.count) else {
            throw TrustError(
                .limitExceeded,
                "a passphrase has \(Self.passphraseBytes.lowerBound) to \(Self.passphraseBytes.upperBound) bytes, this one \(passphrase.count)"
            )
        }
        ERR_clear_error()
        guard let info = EVP_PKEY2PKCS8(handle) else { throw .library("write a key") }
        defer { PKCS8_PRIV_KEY_INFO_free(info) }
        guard
            let algorithm = PKCS5_pbe2_set_iv(
                EVP_aes_256_cbc(), Self.passphraseRounds, nil, Self.saltBytes, nil, NID_hmacWithSHA256)
        else { throw .library("encrypt a key") }
        let secret = passphrase.map { CChar(bitPattern: $0) }
        // Takes ownership of the algorithm on success.
        guard let sealed = PKCS8_set0_pbe(secret, Int32(secret.count), info, algorithm) else {
            X509_ALGOR_free(algorithm)
            throw .library("encrypt a key")
        }
        defer { X509_SIG_free(sealed) }
        let sink = try MemoryBIO()
        guard PEM_write_bio_PKCS8(sink.pointer, sealed) == 1 else { throw .library("write a key") }
        try SecretFile.write(path, sink.bytes)
    }

    /// Reads a PEM key file, encrypted or not, that only its owner can access.
    ///
    /// - Parameters:
    ///   - passphrase: only called if the key is encrypted.
    ///   - anyKind: also accept a key that is not on P-256, which can only sign certificates.
    /// - Throws: `.wrongPassphrase` if decryption fails; otherwise the same as `init(pemFile:)`.
    public static func load(
        pemFile path: String, anyKind: Bool = false, passphrase: () throws(TrustError) -> [UInt8]
    ) throws(TrustError) -> PrivateKey {
        var bytes = try SecretFile.read(path)
        defer { wipe(&bytes) }
        let isEncrypted = ["-----BEGIN ENCRYPTED PRIVATE KEY-----", "Proc-Type: 4,ENCRYPTED"].contains {
            String(decoding: bytes, as: UTF8.self).contains($0)
        }
        func open(with secret: [UInt8]?) throws(TrustError) -> OpaquePointer? {
            let box = PassphraseBox(secret)
            let source = try MemoryBIO(bytes)
            ERR_clear_error()
            return withExtendedLifetime(box) {
                PEM_read_bio_PrivateKey(source.pointer, nil, supplyPassphrase, box.pointer)
            }
        }
        // The passphrase may be a file's raw bytes or the text that they decode to, so try both.
        let secret = isEncrypted ? try passphrase() : nil
        var found = try open(with: secret)
        if found == nil, let secret, let text = try? SecretText.decode(secret), Array(text.utf8) != secret {
            found = try open(with: Array(text.utf8))
        }
        guard let found else {
            guard !isEncrypted else {
                throw TrustError(.wrongPassphrase, "the passphrase does not decrypt \(path)")
            }
            throw TrustError(.unusableKey, "\(path) holds no private key in PEM: \(openSSLReason())")
        }
        let key = PrivateKey(adopting: found)
        guard anyKind || ES256.supports(found) else {
            throw TrustError(.unusableKey, "the key in \(path) is not on the curve P-256")
        }
        return key
    }
}

/// Holds a passphrase for OpenSSL's callback and wipes it on deinit.
final class PassphraseBox {
    fileprivate var secret: [UInt8]
    fileprivate let hasPassphrase: Bool

    init(_ secret: [UInt8]?) {
        self.secret = secret ?? []
        hasPassphrase = secret != nil
    }

    deinit { wipe(&secret) }

    /// The callback context; valid for the object's lifetime.
    var pointer: UnsafeMutableRawPointer { Unmanaged.passUnretained(self).toOpaque() }
}

/// The callback that gives OpenSSL the passphrase in a `PassphraseBox`, or fails if there is none.
let supplyPassphrase: @convention(c) (UnsafeMutablePointer<CChar>?, Int32, Int32, UnsafeMutableRawPointer?) -> Int32 = {
    buffer, size, _, argument in
    guard let buffer, let argument else { return -1 }
    let box = Unmanaged<PassphraseBox>.fromOpaque(argument).takeUnretainedValue()
    guard box.hasPassphrase, box.secret.count <= Int(size) else { return -1 }
    for (index, byte) in box.secret.enumerated() { buffer[index] = CChar(bitPattern: byte) }
    return Int32(box.secret.count)
}

/// External keys: in a PKCS #11 hardware module, a TPM, or any other store that an OpenSSL provider supports.
extension PrivateKey {
    /// Opens a key by its OpenSSL store URI (ossl_store(7)): `file:…`, or `pkcs11:…` (RFC 7512) through the provider or, failing that, the libp11
    /// engine. The key never leaves its store; data is sent there to be signed.
    ///
    /// - Parameter pin: the PIN or passphrase; nil if the URI specifies it (`pin-source`) or none is needed.
    /// - Throws: `.unusableKey` if the URI matches no private key, or more than one.
    public static func open(storeURI uri: String, pin: [UInt8]? = nil) throws(TrustError) -> PrivateKey {
        guard uri.utf8.count <= 4096 else { throw TrustError(.limitExceeded, "a URI of a key of more than 4096 bytes") }
        let displayURI = redactedURI(uri)
        let box = PassphraseBox(pin)
        ERR_clear_error()
        guard let method = UI_UTIL_wrap_read_pem_callback(supplyPassphrase, 0) else { throw .library("open a key store") }
        defer { UI_destroy_method(method) }
        guard let store = OSSL_STORE_open(uri, method, box.pointer, nil, nil) else {
            if uri.hasPrefix("pkcs11:"), let key = engineKey(uri, pin) { return key }
            throw TrustError(.unusableKey, "\(displayURI) cannot be opened: \(openSSLReason()); is its provider configured?")
        }
        defer { OSSL_STORE_close(store) }
        OSSL_STORE_expect(store, OSSL_STORE_INFO_PKEY)
        var found: PrivateKey?
        var reason = ""
        var entries = 0
        while OSSL_STORE_eof(store) == 0, entries < maxStoreEntries {
            entries += 1
            ERR_clear_error()
            guard let info = OSSL_STORE_load(store) else {
                // A store skips entries that it cannot read. Save the reason, which may be a wrong passphrase.
                if ERR_peek_last_error() != 0 { reason = ": \(openSSLReason())" }
                continue
            }
            defer { OSSL_STORE_INFO_free(info) }
            guard OSSL_STORE_INFO_get_type(info) == OSSL_STORE_INFO_PKEY, let key = OSSL_STORE_INFO_get1_PKEY(info) else {
                continue
            }
            guard found == nil else {
                EVP_PKEY_free(key)
                throw TrustError(.unusableKey, "\(displayURI) names more than one key; add an id or object to it")
            }
            found = PrivateKey(adopting: key)
        }
        withExtendedLifetime(box) {}
        guard let found else { throw TrustError(.unusableKey, "no private key found at \(displayURI)\(reason)") }
        return found
    }

    /// Loads a key through the libp11 engine, which older systems have instead of the provider.
    private static func engineKey(_ uri: String, _ pin: [UInt8]?) -> PrivateKey? {
        ERR_clear_error()
        guard var secret = pin.map({ $0.map { CChar(bitPattern: $0) } + [0] }) else {
            return mesh_engine_pkcs11_key(uri, nil).map { PrivateKey(adopting: $0) }
        }
        defer { secret.withUnsafeMutableBytes { OPENSSL_cleanse($0.baseAddress, $0.count) } }
        return mesh_engine_pkcs11_key(uri, secret).map { PrivateKey(adopting: $0) }
    }

    /// Maximum number of store entries examined.
    private static let maxStoreEntries = 1000

    /// The URI with any embedded PIN (RFC 7512 §2.4) redacted.
    private static func redactedURI(_ uri: String) -> String {
        guard let range = uri.firstRange(of: "pin-value=") else { return printable(uri.utf8) }
        let rest = uri[range.upperBound...].drop { $0 != "&" && $0 != ";" }
        return printable((String(uri[..<range.upperBound]) + "***" + rest).utf8)
    }
}
