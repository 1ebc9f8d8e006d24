import Base
import CLinux
import COpenSSL
import Glibc

/// The DER certificates that a peer presented in the TLS handshake.
public struct PeerCertificates: Sendable {
    public let leaf: [UInt8]
    public let intermediates: [[UInt8]]

    public init(leaf: [UInt8], intermediates: [[UInt8]]) {
        self.leaf = leaf
        self.intermediates = intermediates
    }
}

/// The TLS configuration for one role. All loops share it, so session tickets work whichever loop accepts a client.
///
/// `@unchecked Sendable`: an SSL_CTX is reference counted and safe for concurrent SSL_new once set up, and nothing here changes it after `init`.
public final class TLSContext: @unchecked Sendable {
    public enum Role: Sendable { case client, server }

    /// How the peer is authenticated.
    public enum Verification: Sendable {
        /// Not at all, as for a server whose clients use bearer tokens.
        case none
        /// By the system's certificate authorities, or those in a PEM file, and by host name.
        case authorities(file: String?)
        /// By a closure that replaces OpenSSL's verification during the handshake. It returns the peer's identity or throws to reject it. A
        /// `TransportError` with the code `.revoked` notifies the peer that it was revoked.
        case custom(@Sendable (PeerCertificates) throws -> any Sendable)
    }

    public struct Settings: Sendable {
        public var role: Role
        public var verification: Verification
        public var certificateFile: String?
        public var keyFile: String?
        public var applicationProtocols: [String] = []
        /// The application protocols for which a server does not request a client certificate.
        public var openProtocols: [String] = []
        /// A label that streams report as `Stream.contextName`, so that the caller can tell which certificate they present.
        public var name = ""
        /// Allows only TLS 1.3 and disables resumption. Used between nodes.
        public var requiresTLS13 = false
        /// For a server: the contexts whose certificates it presents instead of its own, by host name in lower case or by address.
        public var byHost: [String: TLSContext] = [:]

        public init(role: Role, verification: Verification) {
            self.role = role
            self.verification = verification
        }
    }

    public let role: Role
    let name: String
    let context: OpaquePointer
    private let verifier: Verifier
    private let choice: CertificateChoice?
    let checksHostName: Bool
    /// Whether to reject a peer that negotiates no application protocol, since it cannot be a node.
    let requiresApplicationProtocol: Bool

    fileprivate final class Verifier {
        let check: (@Sendable (PeerCertificates) throws -> any Sendable)?
        let protocols: [UInt8]
        /// Names of protocols for which clients need no certificate.
        let open: [[UInt8]]

        init(check: (@Sendable (PeerCertificates) throws -> any Sendable)?, protocols: [UInt8], open: [[UInt8]]) {
            self.check = check
            self.protocols = protocols
            self.open = open
        }
    }

    /// - Throws: `.tls` naming the file that cannot be used and why.
    public init(_ settings: Settings) throws(TransportError) {
        ERR_clear_error()
        // OpenSSL writes without MSG_NOSIGNAL, and a disconnected peer must not kill the process.
        signal(SIGPIPE, SIG_IGN)
        guard let context = SSL_CTX_new(settings.role == .server ? TLS_server_method() : TLS_client_method()) else {
            throw TransportError(.tls, "cannot create a TLS context: \(openSSLReason())")
        }
        self.context = context
        role = settings.role
        name = settings.name
        var check: (@Sendable (PeerCertificates) throws -> any Sendable)?
        if case .custom(let verify) = settings.verification { check = verify }
        var wire: [UInt8] = []
        for name in settings.applicationProtocols { wire += [UInt8(name.utf8.count)] + Array(name.utf8) }
        verifier = Verifier(check: check, protocols: wire, open: settings.openProtocols.map { Array($0.utf8) })
        if case .authorities = settings.verification, settings.role == .client {
            checksHostName = true
        } else {
            checksHostName = false
        }
        requiresApplicationProtocol = settings.requiresTLS13 && !settings.applicationProtocols.isEmpty
        choice = settings.byHost.isEmpty ? nil : CertificateChoice(settings.byHost)
        choice?.install(in: context)
        configure(settings)
        if FIPSProfile.isOn { try FIPSProfile.apply(to: context) }
        try loadCertificate(settings)
        try setVerification(settings)
        setProtocols()
    }

    deinit { SSL_CTX_free(context) }

    /// Verifies a peer's certificates again, against the current trust data.
    ///
    /// - Throws: the reason for rejecting them.
    func reverify(_ presented: PeerCertificates) throws { _ = try verifier.check?(presented) }

    private func configure(_ settings: Settings) {
        _ = mesh_SSL_CTX_set_min_proto_version(context, settings.requiresTLS13 ? TLS1_3_VERSION : TLS1_2_VERSION)
        _ = mesh_SSL_CTX_set_mode(
            context,
            Int(SSL_MODE_ENABLE_PARTIAL_WRITE) | Int(SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER) | Int(SSL_MODE_RELEASE_BUFFERS))
        mesh_SSL_CTX_set_read_ahead(context, 1)
        // Disable renegotiation. close_notify distinguishes a clean end of stream from truncation.
        SSL_CTX_set_options(context, UInt64(1) << 30)
        if settings.requiresTLS13 {
            // A resumed session would skip the check of the peer's certificate.
            SSL_CTX_set_num_tickets(context, 0)
            _ = mesh_SSL_CTX_set_session_cache_mode(context, 0)
        } else if role == .server {
            SSL_CTX_set_num_tickets(context, 1)
            SSL_CTX_set_session_id_context(context, Array("meshnode".utf8), 8)
        }
    }

    private func loadCertificate(_ settings: Settings) throws(TransportError) {
        guard let certificate = settings.certificateFile, let key = settings.keyFile else { return }
        // Otherwise OpenSSL would ask the terminal for an encrypted key's passphrase.
        SSL_CTX_set_default_passwd_cb(context) { _, _, _, _ in -1 }
        guard SSL_CTX_use_certificate_chain_file(context, certificate) == 1 else {
            throw TransportError(.tls, "cannot use certificate \(certificate): \(openSSLReason())")
        }
        guard SSL_CTX_use_PrivateKey_file(context, key, SSL_FILETYPE_PEM) == 1 else {
            throw TransportError(.tls, "cannot use key \(key): \(openSSLReason())")
        }
        guard SSL_CTX_check_private_key(context) == 1 else {
            throw TransportError(.tls, "key \(key) does not belong to certificate \(certificate)")
        }
    }

    private func setVerification(_ settings: Settings) throws(TransportError) {
        switch settings.verification {
        case .none: SSL_CTX_set_verify(context, SSL_VERIFY_NONE, nil)
        case .authorities(let file):
            if let file {
                guard SSL_CTX_load_verify_locations(context, file, nil) == 1 else {
                    throw TransportError(.tls, "cannot use certificate authorities \(file): \(openSSLReason())")
                }
            } else {
                SSL_CTX_set_default_verify_paths(context)
            }
            SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, recordUnknownIssuer)
        case .custom:
            SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nil)
            SSL_CTX_set_cert_verify_callback(context, verifyPeer, Unmanaged.passUnretained(verifier).toOpaque())
        }
    }

    private func setProtocols() {
        guard !verifier.protocols.isEmpty else { return }
        if role == .client {
            SSL_CTX_set_alpn_protos(context, verifier.protocols, UInt32(verifier.protocols.count))
        } else {
            SSL_CTX_set_alpn_select_cb(context, selectProtocol, Unmanaged.passUnretained(verifier).toOpaque())
        }
    }
}

/// The verification result of one handshake, attached to the SSL object.
final class HandshakeOutcome {
    var refusal: String?
    var peer: (any Sendable)?
    /// The presented certificates, retained for reverification, and the latest result.
    var presented: PeerCertificates?
    var lastCheck: (round: UInt64, isTrusted: Bool)?
    /// The issuer of a certificate that was rejected because its issuer is unknown.
    var unknownIssuer: String?
}

/// Replaces OpenSSL's certificate verification. Returns 1 to accept.
private let verifyPeer: @convention(c) (OpaquePointer?, UnsafeMutableRawPointer?) -> Int32 = { store, argument in
    guard let store, let argument,
        let ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()),
        let stored = SSL_get_ex_data(OpaquePointer(ssl), 0)
    else { return 0 }
    let verifier = Unmanaged<TLSContext.Verifier>.fromOpaque(argument).takeUnretainedValue()
    let outcome = Unmanaged<HandshakeOutcome>.fromOpaque(stored).takeUnretainedValue()
    guard let check = verifier.check, let leaf = X509_STORE_CTX_get0_cert(store) else { return 0 }
    var intermediates: [[UInt8]] = []
    if let chain = X509_STORE_CTX_get0_untrusted(store) {
        for index in 0..<min(mesh_X509_count(chain), 8) {
            guard let certificate = mesh_X509_at(chain, index), X509_cmp(certificate, leaf) != 0 else { continue }
            intermediates.append(der(certificate))
        }
    }
    do {
        let presented = PeerCertificates(leaf: der(leaf), intermediates: intermediates)
        outcome.peer = try check(presented)
        outcome.presented = presented
        X509_STORE_CTX_set_error(store, X509_V_OK)
        return 1
    } catch {
        outcome.refusal = "\(error)"
        // Report revocation in the TLS alert, because the peer may have no other way to learn of it.
        let isRevoked = (error as? TransportError)?.code == .revoked
        outcome.unknownIssuer = isNodeCertificate(leaf) ? nil : issuerName(leaf)
        X509_STORE_CTX_set_error(store, isRevoked ? X509_V_ERR_CERT_REVOKED : X509_V_ERR_APPLICATION_VERIFICATION)
        return 0
    }
}

func der(_ certificate: OpaquePointer) -> [UInt8] {
    var bytes: UnsafeMutablePointer<UInt8>?
    let count = i2d_X509(certificate, &bytes)
    guard count > 0, let bytes else { return [] }
    defer { mesh_OPENSSL_free(bytes) }
    return Array(UnsafeBufferPointer(start: bytes, count: Int(count)))
}

/// Picks the first of our protocols that the client offers; none in common ends the handshake.
private let selectProtocol:
    @convention(c) (
        OpaquePointer?, UnsafeMutablePointer<UnsafePointer<UInt8>?>?, UnsafeMutablePointer<UInt8>?, UnsafePointer<UInt8>?,
        UInt32,
        UnsafeMutableRawPointer?
    ) -> Int32 = { ssl, out, outLength, offered, offeredLength, argument in
        guard let ssl, let out, let outLength, let offered, let argument else { return SSL_TLSEXT_ERR_ALERT_FATAL }
        let verifier = Unmanaged<TLSContext.Verifier>.fromOpaque(argument).takeUnretainedValue()
        let ours = verifier.protocols
        var picked: UnsafeMutablePointer<UInt8>?
        let found = ours.withUnsafeBufferPointer {
            SSL_select_next_proto(&picked, outLength, $0.baseAddress, UInt32($0.count), offered, offeredLength)
        }
        guard found == OPENSSL_NPN_NEGOTIATED, let picked else { return SSL_TLSEXT_ERR_ALERT_FATAL }
        // Points into `ours` or `offered`: the same bytes in `offered` live as long as the library needs them.
        let name = UnsafeBufferPointer(start: picked, count: Int(outLength.pointee))
        // ALPN is selected before the server requests a certificate, so the request can still be disabled.
        if verifier.open.contains(where: { $0.elementsEqual(name) }) { SSL_set_verify(ssl, SSL_VERIFY_NONE, nil) }
        var position = 0
        while position < Int(offeredLength) {
            let length = Int(offered[position])
            if length == name.count, let picked = name.baseAddress, memcmp(offered + position + 1, picked, length) == 0 {
                out.pointee = offered + position + 1
                return SSL_TLSEXT_ERR_OK
            }
            position += length + 1
        }
        return SSL_TLSEXT_ERR_ALERT_FATAL
    }

/// The newest reason in OpenSSL's error queue of this thread.
func openSSLReason() -> String {
    let code = ERR_peek_last_error()
    guard code != 0 else { return "no reason given" }
    guard let text = ERR_reason_error_string(code) else { return "error \(code)" }
    return String(cString: text)
}

/// The current TLS context, shared by everything that dials or accepts with it. It is replaced atomically when a certificate is renewed or the
/// authorities change. Existing connections continue, but idle ones are not reused.
public final class TLSSource: Sendable {
    struct Current: Sendable {
        var tls: TLSContext?
        var generation: UInt64
        /// Monotonic nanoseconds.
        var since: UInt64
    }

    private let held: Locked<Current>

    /// - Parameter tls: nil for plaintext connections.
    public init(_ tls: TLSContext?) { held = Locked(Current(tls: tls, generation: 1, since: 0)) }

    /// New connections use `tls` from now on.
    public func replace(with tls: TLSContext?) {
        held.withLock { $0 = Current(tls: tls, generation: $0.generation + 1, since: mesh_monotonic_ns()) }
    }

    public var tls: TLSContext? { held.withLock { $0.tls } }
    var current: Current { held.withLock { $0 } }
    /// Increases with each `replace`.
    var generation: UInt64 { held.withLock { $0.generation } }
}

/// The TLS algorithms allowed when the process is in FIPS mode (`EVP_set_default_properties`, `fips=yes`): NIST SP 800-52r2 §3.3.1, narrowed to
/// elliptic curves and AES-GCM. X25519 is excluded: OpenSSL 3.0's provider offers it, but FIPS 140 does not approve it.
enum FIPSProfile {
    static var isOn: Bool { EVP_default_properties_is_fips_enabled(nil) == 1 }

    /// Cipher suites for TLS 1.3 and for TLS 1.2.
    static let ciphers = "TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256"
    static let tls12Ciphers = "ECDHE+AESGCM"
    static let groups = "P-256:P-384"
    static let signatures =
        "ecdsa_secp256r1_sha256:ecdsa_secp384r1_sha384:rsa_pss_rsae_sha256:rsa_pss_rsae_sha384:rsa_pss_rsae_sha512:"
        + "rsa_pss_pss_sha256:rsa_pss_pss_sha384:rsa_pss_pss_sha512:rsa_pkcs1_sha256:rsa_pkcs1_sha384:rsa_pkcs1_sha512"

    /// - Throws: `.tls` if OpenSSL rejects the profile. Falling back to a wider one is not allowed.
    static func apply(to context: OpaquePointer) throws(TransportError) {
        guard SSL_CTX_set_ciphersuites(context, ciphers) == 1, SSL_CTX_set_cipher_list(context, tls12Ciphers) == 1,
            mesh_SSL_CTX_set1_groups_list(context, groups) == 1, mesh_SSL_CTX_set1_sigalgs_list(context, signatures) == 1
        else { throw TransportError(.tls, "OpenSSL rejects the TLS settings that FIPS requires: \(openSSLReason())") }
    }
}

/// OpenSSL's verify callback. It records an unknown issuer, to help distinguish a TLS-inspecting proxy from a misconfiguration.
let recordUnknownIssuer: @convention(c) (Int32, OpaquePointer?) -> Int32 = { accepted, store in
    guard accepted == 0, let store,
        let ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()),
        let stored = SSL_get_ex_data(OpaquePointer(ssl), 0), let leaf = X509_STORE_CTX_get0_cert(store)
    else { return accepted }
    switch X509_STORE_CTX_get_error(store) {
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT,
        X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN, X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT,
        X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
        Unmanaged<HandshakeOutcome>.fromOpaque(stored).takeUnretainedValue().unknownIssuer = issuerName(leaf)
    default: break
    }
    return accepted
}

/// The issuer's name in RFC 2253 format, at most 200 characters.
func issuerName(_ certificate: OpaquePointer) -> String? {
    guard let name = X509_get_issuer_name(certificate), let out = BIO_new(BIO_s_mem()) else { return nil }
    defer { BIO_free(out) }
    guard mesh_X509_NAME_print(out, name) >= 0 else { return nil }
    var bytes: UnsafeMutablePointer<CChar>?
    let count = mesh_BIO_get_mem_data(out, &bytes)
    guard count > 0, let bytes else { return nil }
    let text = String(decoding: UnsafeRawBufferPointer(start: bytes, count: Int(count)), as: UTF8.self)
    return String(text.unicodeScalars.filter { $0.value >= 32 && $0.value != 127 }.prefix(200).map(Character.init))
}

/// Whether a certificate names a node of any mesh, in which case it is not from an inspecting proxy.
func isNodeCertificate(_ certificate: OpaquePointer) -> Bool {
    let bytes = der(certificate)
    let scheme = Array("spiffe://".utf8)
    return bytes.withUnsafeBytes { memmem($0.baseAddress, $0.count, scheme, scheme.count) != nil }
}
