import Base
import COpenSSL

/// A certificate signing request (PKCS #10, RFC 2986): a public key signed with its private key, as proof of possession.
///
/// MeshNode uses only the key; the signer assigns the names. Names and usages are included for authorities that copy them (`openssl x509 -req
/// -copy_extensions copyall`, step-ca).
public struct CertificateRequest: Sendable {
    /// The encoded request.
    public let der: [UInt8]
    /// The P-256 key to be certified.
    public let publicKey: PublicKey
    /// The requested subject in RFC 2253 format. Untrusted; for display only.
    public let subject: String
    /// The requested URI names. Untrusted.
    public let uris: [String]

    /// Maximum size of a request.
    public static let maximumBytes = 16 << 10

    /// The intended use of the certificate.
    enum Purpose {
        /// A node: TLS server and client.
        case node
        /// An issuing authority below a root.
        case issuer
    }

    /// Creates a request for a node certificate.
    ///
    /// - Parameter id: the node's identity.
    public init(
        key: PrivateKey, id: SPIFFEID, dnsNames: [String] = [], addresses: [String] = []
    ) throws(TrustError) {
        try self.init(
            key: key, commonName: "\(id.site)/\(id.node)",
            names: SubjectNames(uris: [id.uri], dnsNames: dnsNames, addresses: addresses), purpose: .node)
    }

    init(key: PrivateKey, commonName: String, names: SubjectNames, purpose: Purpose) throws(TrustError) {
        try self.init(der: Self.encoded(key: key, commonName: commonName, names: names, purpose: purpose))
    }

    static func encoded(
        key: PrivateKey, commonName: String, names: SubjectNames, purpose: Purpose
    ) throws(TrustError) -> [UInt8] {
        ERR_clear_error()
        guard let created = X509_REQ_new() else { throw .library("make a request") }
        defer { X509_REQ_free(created) }
        let subject = X509_REQ_get_subject_name(created)
        let name = Array(commonName.utf8.prefix(64))
        guard X509_REQ_set_version(created, 0) == 1, X509_REQ_set_pubkey(created, key.handle) == 1,
            X509_NAME_add_entry_by_NID(subject, NID_commonName, MBSTRING_UTF8, name, Int32(name.count), -1, 0) == 1
        else { throw .library("fill a request") }
        try addExtensions(created, names, purpose)
        guard X509_REQ_sign(created, key.handle, EVP_sha256()) > 0 else { throw .library("sign a request") }
        guard let der = encodeDER({ i2d_X509_REQ(created, &$0) }) else { throw .library("encode a request") }
        return der
    }

    /// Parses a request and verifies its proof of possession.
    ///
    /// - Throws: `.malformedEncoding`, `.limitExceeded`, `.badSignature`, `.unusableKey` for a key not on P-256.
    public init(der: [UInt8]) throws(TrustError) {
        guard der.count <= Self.maximumBytes else {
            throw TrustError(.limitExceeded, "a request of more than \(Self.maximumBytes) bytes")
        }
        ERR_clear_error()
        let (found, used) = decodeDER(der) { d2i_X509_REQ(nil, &$0, $1) }
        guard let found else {
            throw TrustError(.malformedEncoding, "not a request for a certificate (PKCS #10): \(openSSLReason())")
        }
        defer { X509_REQ_free(found) }
        guard used == der.count else { throw TrustError(.malformedEncoding, "trailing bytes after a certificate request") }
        guard let key = X509_REQ_get_pubkey(found) else {
            throw TrustError(.unusableKey, "a request whose key cannot be read: \(openSSLReason())")
        }
        publicKey = PublicKey(adopting: key)
        guard ES256.supports(key) else { throw TrustError(.unusableKey, "a node's key must be on the curve P-256") }
        guard X509_REQ_verify(found, key) == 1 else {
            throw TrustError(.badSignature, "the request is not signed with its own key")
        }
        self.der = der
        subject = Self.subjectText(found)
        uris = Self.uris(found)
    }

    /// Reads the first request of a PEM text.
    public init(pem: [UInt8]) throws(TrustError) {
        guard pem.count <= Self.maximumBytes * 2 else {
            throw TrustError(.limitExceeded, "a request of more than \(Self.maximumBytes * 2) bytes in PEM")
        }
        let source = try MemoryBIO(pem)
        ERR_clear_error()
        guard let found = PEM_read_bio_X509_REQ(source.pointer, nil, noPassphrase, nil) else {
            throw TrustError(.malformedEncoding, "there is no request for a certificate in PEM: \(openSSLReason())")
        }
        defer { X509_REQ_free(found) }
        guard let der = encodeDER({ i2d_X509_REQ(found, &$0) }) else { throw .library("encode a request") }
        try self.init(der: der)
    }

    /// The request as PEM text.
    public var pem: [UInt8] {
        let text = Array(Base64.encode(der))
        var lines = "-----BEGIN CERTIFICATE REQUEST-----\n"
        var position = 0
        while position < text.count {
            lines += String(text[position..<min(position + 64, text.count)]) + "\n"
            position += 64
        }
        return Array((lines + "-----END CERTIFICATE REQUEST-----\n").utf8)
    }

    private static func addExtensions(
        _ created: OpaquePointer, _ names: SubjectNames, _ purpose: Purpose
    ) throws(TrustError) {
        guard let stack = mesh_X509_EXTENSIONS_new() else { throw .library("make a request") }
        defer { mesh_X509_EXTENSIONS_free(stack) }
        let extensions: [(Int32, String)]
        switch purpose {
        case .node:
            extensions = [
                (NID_basic_constraints, "critical,CA:FALSE"), (NID_key_usage, "critical,digitalSignature"),
                (NID_ext_key_usage, "serverAuth,clientAuth"),
            ]
        case .issuer:
            extensions = [
                (NID_basic_constraints, "critical,CA:TRUE,pathlen:0"), (NID_key_usage, "critical,keyCertSign,cRLSign"),
            ]
        }
        for (identifier, value) in extensions {
            try push(X509V3_EXT_nconf_nid(nil, nil, identifier, value), onto: stack)
        }
        let encoded = try names.encoded()
        defer { mesh_GENERAL_NAMES_free(encoded) }
        try push(X509V3_EXT_i2d(NID_subject_alt_name, 0, UnsafeMutableRawPointer(encoded)), onto: stack)
        guard X509_REQ_add_extensions(created, stack) == 1 else { throw .library("add extensions to a request") }
    }

    private static func push(_ created: OpaquePointer?, onto stack: OpaquePointer) throws(TrustError) {
        guard let created else { throw .library("make an extension of a request") }
        guard mesh_X509_EXTENSIONS_push(stack, created) > 0 else {
            X509_EXTENSION_free(created)
            throw .library("add an extension to a request")
        }
    }

    private static func subjectText(_ request: OpaquePointer) -> String {
        guard let name = X509_REQ_get_subject_name(request), let sink = try? MemoryBIO(),
            mesh_X509_NAME_print(sink.pointer, name) >= 0
        else { return "" }
        return printable(sink.bytes, limit: 256)
    }

    private static func uris(_ request: OpaquePointer) -> [String] {
        guard let stack = X509_REQ_get_extensions(request) else { return [] }
        defer { mesh_X509_EXTENSIONS_free(stack) }
        guard let found = X509V3_get_d2i(stack, NID_subject_alt_name, nil, nil) else { return [] }
        let names = OpaquePointer(found)
        defer { mesh_GENERAL_NAMES_free(names) }
        var uris: [String] = []
        for index in 0..<min(mesh_GENERAL_NAME_count(names), 64) {
            guard let text = mesh_GENERAL_NAME_uri(mesh_GENERAL_NAME_at(names, index)) else { continue }
            let bytes = UnsafeBufferPointer(start: ASN1_STRING_get0_data(text), count: Int(ASN1_STRING_length(text)))
            uris.append(printable(bytes, limit: 512))
        }
        return uris
    }
}
