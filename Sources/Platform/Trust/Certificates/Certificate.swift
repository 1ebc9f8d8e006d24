import Base
import COpenSSL
import Glibc

// COpenSSL and Glibc both define `tm`; which one the compiler uses depends on the order in which it reads them.

/// An X.509 certificate (RFC 5280).
///
/// `@unchecked Sendable`: an X509 is reference counted atomically. `init` forces OpenSSL's lazily computed extension cache, and nothing changes
/// the object afterwards.
public final class Certificate: @unchecked Sendable {
    let handle: OpaquePointer
    /// The encoded certificate.
    public let der: [UInt8]
    /// SHA-256 of `der`: 32 bytes.
    public let thumbprint: [UInt8]
    /// The validity period, in seconds since 1970. OpenSSL treats `notAfter` as exclusive, one second earlier than RFC 5280.
    public let notBefore: Int64
    public let notAfter: Int64
    /// The subject's public key.
    public let publicKey: PublicKey

    /// Maximum size of a certificate, and maximum number of certificates in one file.
    public static let maximumBytes = 64 << 10
    public static let maxPerFile = 64

    /// - Parameter der: exactly one certificate, with no trailing bytes.
    /// - Throws: `.malformedEncoding`, `.unusableCertificate`, `.limitExceeded`.
    public convenience init(der: [UInt8]) throws(TrustError) {
        guard der.count <= Self.maximumBytes else {
            throw TrustError(.limitExceeded, "a certificate of more than \(Self.maximumBytes) bytes")
        }
        ERR_clear_error()
        let (found, used) = decodeDER(der) { d2i_X509(nil, &$0, $1) }
        guard let found else { throw TrustError(.malformedEncoding, "not a certificate in DER: \(openSSLReason())") }
        guard used == der.count else {
            X509_free(found)
            throw TrustError(.malformedEncoding, "trailing bytes after a certificate")
        }
        try self.init(adopting: found)
    }

    /// Takes ownership of the reference, even if it throws.
    init(adopting handle: OpaquePointer) throws(TrustError) {
        ERR_clear_error()
        // Reads all extensions now, so that later use is read-only.
        X509_check_purpose(handle, -1, 0)
        guard let encoded = encodeDER({ i2d_X509(handle, &$0) }), let from = secondsSince1970(X509_get0_notBefore(handle)),
            let until = secondsSince1970(X509_get0_notAfter(handle)), let key = X509_get_pubkey(handle)
        else {
            X509_free(handle)
            throw TrustError(.unusableCertificate, "a certificate whose key or dates cannot be read: \(openSSLReason())")
        }
        self.handle = handle
        der = encoded
        thumbprint = Digest.sha256(der)
        notBefore = from
        notAfter = until
        publicKey = PublicKey(adopting: key)
    }

    deinit { X509_free(handle) }

    /// The subject and issuer in RFC 2253 format, for display.
    public var subject: String { nameText(X509_get_subject_name(handle)) }
    public var issuer: String { nameText(X509_get_issuer_name(handle)) }

    /// Whether the private key matches this certificate.
    public func belongs(to key: PrivateKey) -> Bool { EVP_PKEY_eq(publicKey.handle, key.handle) == 1 }

    private func nameText(_ name: OpaquePointer?) -> String {
        guard let name, let sink = try? MemoryBIO(), mesh_X509_NAME_print(sink.pointer, name) >= 0 else { return "" }
        return printable(sink.bytes, limit: 512)
    }
}

private func secondsSince1970(_ time: UnsafePointer<ASN1_TIME>?) -> Int64? {
    var parts = tm()
    guard let time, ASN1_TIME_to_tm(time, &parts) == 1 else { return nil }
    return Int64(timegm(&parts))
}

/// Accessors for the certificate's extensions (RFC 5280 §4.2.1).
extension Certificate {
    /// The URI subject alternative names, as unvalidated bytes.
    var uriNames: [[UInt8]] { alternativeNames(of: handle, mesh_GENERAL_NAME_uri) }

    /// The DNS subject alternative names, omitting any that are not visible ASCII.
    public var dnsNames: [String] {
        alternativeNames(of: handle, mesh_GENERAL_NAME_dns).compactMap { name in
            name.allSatisfy { (0x21...0x7e).contains($0) } ? String(decoding: name, as: UTF8.self) : nil
        }
    }

    /// The IP address subject alternative names, as text.
    public var addresses: [String] {
        alternativeNames(of: handle, mesh_GENERAL_NAME_address).compactMap { octets in
            guard octets.count == 4 || octets.count == 16 else { return nil }
            var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
            guard inet_ntop(octets.count == 4 ? AF_INET : AF_INET6, octets, &text, socklen_t(text.count)) != nil else {
                return nil
            }
            return String(decoding: text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        }
    }

    /// Whether it can sign certificates: by its basic constraints, its key usage, or as a legacy self-signed certificate with neither.
    var isAuthority: Bool {
        if X509_check_ca(handle) != 0 { return true }
        let usage = X509_get_key_usage(handle)
        return usage != UInt32.max && usage & UInt32(KU_KEY_CERT_SIGN) != 0
    }

    /// Whether its basic constraints say CA, regardless of key usage. A node certificate must not (X509-SVID §4.1).
    var isMarkedAuthority: Bool { X509_get_extension_flags(handle) & UInt32(EXFLAG_CA) != 0 }

    /// Whether its path length constraint allows a subordinate authority.
    var allowsIssuers: Bool {
        let length = X509_get_pathlen(handle)
        return length < 0 || length > 0
    }

    /// Why it cannot be used as both client and server of a mesh link (X509-SVID §4.3, §4.4); nil if it can.
    var usageViolation: String? {
        let usage = X509_get_key_usage(handle)
        guard usage != UInt32.max else { return "it has no key usage" }
        guard usage & UInt32(KU_DIGITAL_SIGNATURE) != 0 else { return "its key may not make digital signatures" }
        guard usage & UInt32(KU_KEY_CERT_SIGN | KU_CRL_SIGN) == 0 else {
            return "its key may sign certificates or revocation lists"
        }
        guard isKeyUsageCritical else { return "its key usage is not critical" }
        let extended = X509_get_extended_key_usage(handle)
        guard extended != UInt32.max else { return "it has no extended key usage" }
        guard extended & UInt32(XKU_SSL_SERVER) != 0 else { return "it may not be a TLS server" }
        guard extended & UInt32(XKU_SSL_CLIENT) != 0 else { return "it may not be a TLS client" }
        return nil
    }

    private var isKeyUsageCritical: Bool {
        let position = X509_get_ext_by_NID(handle, NID_key_usage, -1)
        guard position >= 0, let found = X509_get_ext(handle, position) else { return false }
        return X509_EXTENSION_get_critical(found) == 1
    }
}

/// The subject alternative names of one kind, as bytes.
func alternativeNames(
    of certificate: OpaquePointer, _ pick: (UnsafePointer<GENERAL_NAME>?) -> UnsafePointer<ASN1_STRING>?
) -> [[UInt8]] {
    guard let found = X509_get_ext_d2i(certificate, NID_subject_alt_name, nil, nil) else { return [] }
    let names = OpaquePointer(found)
    defer { mesh_GENERAL_NAMES_free(names) }
    var picked: [[UInt8]] = []
    for index in 0..<mesh_GENERAL_NAME_count(names) {
        guard let text = pick(mesh_GENERAL_NAME_at(names, index)) else { continue }
        picked.append(Array(UnsafeBufferPointer(start: ASN1_STRING_get0_data(text), count: Int(ASN1_STRING_length(text)))))
    }
    return picked
}

extension Certificate {
    /// Whether this certificate is valid for `host`, a DNS name or an IP address (RFC 9525 §6).
    public func isFor(host: String) -> Bool {
        if X509_check_ip_asc(handle, host, 0) == 1 { return true }
        return X509_check_host(handle, host, host.utf8.count, 0, nil) == 1
    }

    /// The first certificate of a PEM file.
    ///
    /// - Throws: `TrustError` naming the file.
    public convenience init(pemFile path: String) throws(TrustError) {
        let first = try Certificate.load(pemFile: path)[0]
        X509_up_ref(first.handle)
        try self.init(adopting: first.handle)
    }

    /// All certificates of a PEM file in their order, at least one: a chain, or a bundle of authorities.
    ///
    /// - Throws: `.file`, `.unusableCertificate`, `.limitExceeded`, each naming the file.
    public static func load(pemFile path: String) throws(TrustError) -> [Certificate] {
        let bytes = try PublicFile.read(path)
        do throws(TrustError) {
            if bytes.starts(with: [0x30, 0x82]) {
                throw TrustError(.unusableCertificate, "it is DER, not PEM: convert it with openssl x509 -inform der")
            }
            if bytes.starts(with: "-----BEGIN PKCS7".utf8) {
                throw TrustError(.unusableCertificate, "it is PKCS #7: convert it with openssl pkcs7 -print_certs")
            }
            // OpenSSL skips what stands between certificates, such as an old bundle's comments in Latin-1.
            guard let text = try? TextDecoder.text(of: bytes) else { return try load(pem: bytes) }
            // Tolerate indentation, as in YAML, and files concatenated without a newline.
            let lines = text.replacing("----------BEGIN", with: "-----\n-----BEGIN").split(whereSeparator: \.isNewline)
            return try load(pem: lines.flatMap { Array($0.drop(while: \.isWhitespace).utf8) + [10] })
        } catch {
            throw TrustError(error.code, "\(path): \(error.message)")
        }
    }

    /// All certificates of a PEM text in their order, at least one and at most `maxPerFile`.
    ///
    /// - Throws: `.unusableCertificate`, `.limitExceeded`.
    public static func load(pem: [UInt8]) throws(TrustError) -> [Certificate] {
        let source = try MemoryBIO(pem)
        var found: [Certificate] = []
        ERR_clear_error()
        while let handle = PEM_read_bio_X509(source.pointer, nil, noPassphrase, nil) {
            guard found.count < maxPerFile else {
                X509_free(handle)
                throw TrustError(.limitExceeded, "more than \(maxPerFile) certificates in one file")
            }
            found.append(try Certificate(adopting: handle))
            ERR_clear_error()
        }
        // The only error that means end of file is a missing BEGIN line.
        let code = ERR_peek_last_error()
        let isAtEnd = mesh_ERR_lib(code) == ERR_LIB_PEM && mesh_ERR_reason(code) == PEM_R_NO_START_LINE
        guard isAtEnd else {
            throw TrustError(
                .unusableCertificate, "certificate \(found.count + 1) in the file is damaged: \(openSSLReason())")
        }
        guard !found.isEmpty else { throw TrustError(.unusableCertificate, "there is no certificate in PEM in the file") }
        return found
    }

    /// The certificate as PEM text.
    public var pem: [UInt8] {
        guard let sink = try? MemoryBIO(), PEM_write_bio_X509(sink.pointer, handle) == 1 else { return [] }
        return sink.bytes
    }

    /// Writes the certificate as PEM with mode 0644, followed by the intermediates that peers need.
    public func write(pemFile path: String, issuers: [Certificate] = []) throws(TrustError) {
        try PublicFile.write(path, pem + issuers.flatMap(\.pem))
    }
}

extension Certificate {
    /// Reads DER in base64, as messages carry it.
    public convenience init(base64: String) throws(TrustError) { try self.init(der: decodedDER(base64)) }
}

extension CertificateRequest {
    /// Reads DER in base64, as messages carry it.
    public init(base64: String) throws(TrustError) { try self.init(der: decodedDER(base64)) }
}

private func decodedDER(_ base64: String) throws(TrustError) -> [UInt8] {
    guard let der = Base64.decode(base64) else { throw TrustError(.malformedEncoding, "not canonical base64 (RFC 4648)") }
    return der
}
