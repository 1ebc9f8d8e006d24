import COpenSSL

/// A server's further certificates, each chosen by the name that a client asks for (RFC 6066 §3). A client that connects to an address names
/// none, so the address at which it arrived decides.
final class CertificateChoice {
    private let contexts: [String: TLSContext]

    /// - Parameter contexts: by host name in lower case, or by address.
    init(_ contexts: [String: TLSContext]) { self.contexts = contexts }

    /// The choice must live as long as the context.
    func install(in context: OpaquePointer) {
        mesh_SSL_CTX_on_server_name(context, chooseCertificate, Unmanaged.passUnretained(self).toOpaque())
    }

    fileprivate func choose(for ssl: OpaquePointer) {
        let name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name).map { String(cString: $0).lowercased() }
        guard let host = name ?? Self.localAddress(of: ssl), let chosen = contexts[host] else { return }
        SSL_set_SSL_CTX(ssl, chosen.context)
    }

    private static func localAddress(of ssl: OpaquePointer) -> String? {
        // A socket that listens at `::` shows IPv4 addresses in this form.
        SocketAddress.of(SSL_get_fd(ssl), remote: false).map { String($0.host.trimmingPrefix("::ffff:")) }
    }
}

private let chooseCertificate:
    @convention(c) (OpaquePointer?, UnsafeMutablePointer<Int32>?, UnsafeMutableRawPointer?) -> Int32 = {
        ssl, _, argument in
        if let ssl, let argument { Unmanaged<CertificateChoice>.fromOpaque(argument).takeUnretainedValue().choose(for: ssl) }
        return SSL_TLSEXT_ERR_OK
    }
