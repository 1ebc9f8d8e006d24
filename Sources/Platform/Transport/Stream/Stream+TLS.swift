import CLinux
import COpenSSL
import Glibc

/// The TLS state of one stream, which owns it.
final class TLSSession {
    let ssl: OpaquePointer
    let context: TLSContext
    let outcome = HandshakeOutcome()
    var sentCloseNotify = false
    /// Whether the last read is blocked until the socket is writable, and whether the last write is blocked until it is readable.
    var mustSendFirst = false
    var mustReceiveFirst = false
    /// Wall time that the loop spent computing the handshake.
    var handshakeNanoseconds: UInt64 = 0
    /// `Stream.certificatesExpireAt`, once both certificates are known.
    fileprivate var certificatesExpireAt: Int64?

    init?(context: TLSContext, descriptor: Int32) {
        guard let ssl = SSL_new(context.context) else { return nil }
        self.ssl = ssl
        self.context = context
        SSL_set_fd(ssl, descriptor)
        SSL_set_ex_data(ssl, 0, Unmanaged.passUnretained(outcome).toOpaque())
    }

    deinit { SSL_free(ssl) }

    /// Maximum plaintext size of a TLS record (RFC 8446 §5.1).
    static let recordBytes: UInt64 = 16_384

    /// Total bytes read from the socket.
    var bytesReceived: UInt64 { BIO_number_read(SSL_get_rbio(ssl)) }

    var readsAhead: Bool { SSL_get_read_ahead(ssl) != 0 }
}

extension Stream {
    /// Performs the TLS handshake in the context's role, regardless of which side dialed.
    ///
    /// - Parameters:
    ///   - serverName: for a client, the name sent as SNI and checked against the certificate if the context verifies host names.
    ///   - readsAhead: false if TLS will be shut down with `endTLS`, so that no later byte is consumed.
    ///   - queue: the handshakes that this one takes turns with. By default it has a queue of its own.
    ///   - deadline: monotonic nanoseconds.
    /// - Throws: `.tls` with the reason why either side refused; `.timedOut`.
    public func startTLS(
        _ context: TLSContext, serverName: String? = nil, readsAhead: Bool = true, queue: HandshakeQueue? = nil,
        deadline: UInt64
    ) async throws(TransportError) {
        precondition(tls == nil && input.isEmpty && output.isEmpty, "TLS starts on a fresh stream")
        guard let session = TLSSession(context: context, descriptor: descriptor) else {
            throw TransportError(.tls, "cannot create a TLS session: \(openSSLReason())")
        }
        tls = session
        formerPeer = nil
        if !readsAhead { stopReadingAhead() }
        if context.role == .server {
            SSL_set_accept_state(session.ssl)
        } else {
            SSL_set_connect_state(session.ssl)
            if let serverName {
                let isLiteral = SocketAddress(literal: serverName, port: 0) != nil
                if !isLiteral { _ = mesh_SSL_set_tlsext_host_name(session.ssl, serverName) }
                if context.checksHostName {
                    let parameters = SSL_get0_param(session.ssl)
                    _ =
                        isLiteral
                        ? X509_VERIFY_PARAM_set1_ip_asc(parameters, serverName)
                        : X509_VERIFY_PARAM_set1_host(parameters, serverName, 0)
                }
            }
        }
        readDeadline = deadline
        defer { readDeadline = .max }
        let queue = queue ?? HandshakeQueue(loop: loop)
        while true {
            await queue.awaitTurn()
            try checkOpen()
            ERR_clear_error()
            let startedAt = mesh_monotonic_ns()
            let result = loop.handshakes.charge { SSL_do_handshake(session.ssl) }
            session.handshakeNanoseconds &+= mesh_monotonic_ns() &- startedAt
            if result == 1 {
                guard !context.requiresApplicationProtocol || !applicationProtocol.isEmpty else {
                    throw TransportError(.tls, "the peer offers no supported application protocol (ALPN)")
                }
                if session.outcome.peer != nil { loop.authenticatedConnections[ObjectIdentifier(self)] = self }
                return
            }
            try await wait(for: SSL_get_error(session.ssl, result))
        }
    }

    /// Waits for a client's first byte, and leaves it in the socket. An HTTP method begins with a capital, a TLS handshake with 22.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    func beginsWithHTTP(deadline: UInt64) async throws(TransportError) -> Bool {
        readDeadline = deadline
        defer { readDeadline = .max }
        var byte: UInt8 = 0
        while recv(descriptor, &byte, 1, Int32(MSG_PEEK)) < 0, errno == EAGAIN, !peerHungUp {
            canRead = false
            try await waitReadable()
        }
        return (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte)
    }

    /// The peer's identity, as returned by the context's custom verifier.
    public var peerIdentity: (any Sendable)? { tls == nil ? formerPeer : tls?.outcome.peer }

    /// Whether the peer's certificates would still pass verification. The result is cached until `round` changes. True if there is no custom
    /// verifier or no completed handshake.
    ///
    /// - Parameter round: increases whenever the trust data changes.
    public func isStillTrusted(asOf round: UInt64) -> Bool {
        guard let tls, let presented = tls.outcome.presented else { return true }
        if let last = tls.outcome.lastCheck, last.round == round { return last.isTrusted }
        var isTrusted = true
        do { try tls.context.reverify(presented) } catch { isTrusted = false }
        tls.outcome.lastCheck = (round, isTrusted)
        return isTrusted
    }

    /// After a failed handshake, the issuer of the peer's certificate if it is not a known one.
    var unknownIssuer: String? { tls?.outcome.unknownIssuer }

    /// The name of the stream's TLS context; empty without TLS.
    public var contextName: String { tls?.context.name ?? "" }

    /// The peer's leaf certificate in DER; nil if it presented none.
    public var peerCertificate: [UInt8]? {
        guard let tls, let presented = SSL_get0_peer_certificate(tls.ssl) else { return nil }
        return der(presented)
    }

    /// A value that only the two ends of this TLS connection have (RFC 9266). Nil without TLS.
    public var channelBinding: [UInt8]? {
        guard let tls else { return nil }
        let label = "EXPORTER-Channel-Binding"
        var binding = [UInt8](repeating: 0, count: 32)
        let result = SSL_export_keying_material(tls.ssl, &binding, binding.count, label, label.utf8.count, nil, 0, 0)
        return result == 1 ? binding : nil
    }

    /// When the first of the two sides' certificates expires, in seconds since 1970. The authentication is only valid until then.
    var certificatesExpireAt: Int64? {
        guard let tls else { return nil }
        if let known = tls.certificatesExpireAt { return known }
        let ends = [SSL_get0_peer_certificate(tls.ssl), SSL_get_certificate(tls.ssl)].compactMap { certificate in
            certificate.flatMap(notAfter)
        }
        if ends.count == 2 { tls.certificatesExpireAt = ends.min() }
        return ends.min()
    }

    /// The application protocol agreed on, empty without one.
    public var applicationProtocol: String {
        guard let tls else { return "" }
        var name: UnsafePointer<UInt8>?
        var length: UInt32 = 0
        SSL_get0_alpn_selected(tls.ssl, &name, &length)
        guard let name else { return "" }
        return String(decoding: UnsafeBufferPointer(start: name, count: Int(length)), as: UTF8.self)
    }

    /// Waits for the I/O that an unfinished handshake needs.
    private func wait(for result: Int32) async throws(TransportError) {
        switch result {
        case SSL_ERROR_WANT_READ:
            // OpenSSL has read everything, and no further event arrives after a hangup.
            if peerHungUp { throw handshakeError("the peer closed the connection in the TLS handshake") }
            canRead = false
            try await waitReadable()
        case SSL_ERROR_WANT_WRITE:
            canWrite = false
            try await waitWritable()
        default:
            throw handshakeError(nil)
        }
    }

    private func handshakeError(_ plain: String?) -> TransportError {
        if let refusal = tls?.outcome.refusal { return TransportError(.tls, refusal) }
        if let plain { return TransportError(.handshakeCut, plain) }
        if let tls {
            let result = SSL_get_verify_result(tls.ssl)
            if result != Int(X509_V_OK), tls.context.checksHostName, let text = X509_verify_cert_error_string(result) {
                return TransportError(.tls, "the server's certificate is refused: \(String(cString: text))")
            }
        }
        let isDisconnect = ERR_peek_last_error() == 0 || Self.isUnexpectedEnd
        return TransportError(isDisconnect ? .handshakeCut : .tls, "TLS handshake failed: \(secureReason())")
    }

    /// Whether OpenSSL (3.0 and later) reports an EOF without close_notify.
    private static var isUnexpectedEnd: Bool {
        mesh_ERR_reason(ERR_peek_last_error()) == SSL_R_UNEXPECTED_EOF_WHILE_READING
    }

    private func secureReason() -> String {
        ERR_peek_last_error() == 0 ? "the peer cut the connection" : openSSLReason()
    }

    /// Reads available bytes into `input`. Returns the number added, 0 at end of stream, or nil if the read would block.
    func receiveSecure(_ tls: TLSSession, _ wanted: Int) throws(TransportError) -> Int? {
        let wasEmpty = SSL_has_pending(tls.ssl) == 0
        guard canRead || !wasEmpty || tls.mustSendFirst else { return nil }
        tls.mustSendFirst = false
        let before = tls.bytesReceived
        let space = input.room(wanted)
        clearOpenSSLErrors()
        let received = SSL_read(tls.ssl, space.baseAddress, Int32(min(space.count, Self.maxReadBytes)))
        if received > 0 {
            input.commit(Int(received))
            // With read-ahead on and an empty buffer, OpenSSL asks the socket for at least one full record. If it got less and has nothing
            // pending, the socket is drained.
            if wasEmpty, !peerHungUp, tls.bytesReceived - before < TLSSession.recordBytes, tls.readsAhead,
                SSL_has_pending(tls.ssl) == 0
            {
                canRead = false
            }
            return Int(received)
        }
        switch SSL_get_error(tls.ssl, received) {
        case SSL_ERROR_ZERO_RETURN: return 0
        case SSL_ERROR_WANT_READ:
            canRead = false
            if peerHungUp { throw TransportError(.connectionLost, "the peer cut the TLS connection") }
            return nil
        case SSL_ERROR_WANT_WRITE:
            (canRead, canWrite, tls.mustSendFirst) = (false, false, true)
            return nil
        case SSL_ERROR_SYSCALL: throw TransportError(.connectionLost, "the peer cut the TLS connection")
        case SSL_ERROR_SSL where Self.isUnexpectedEnd:
            throw TransportError(.connectionLost, "the peer cut the TLS connection")
        default: throw TransportError(.tls, "TLS failed: \(secureReason())")
        }
    }

    /// - Returns: the number of bytes sent, or nil if the write would block.
    func sendSecure(_ tls: TLSSession, _ bytes: UnsafeRawBufferPointer) throws(TransportError) -> Int? {
        tls.mustReceiveFirst = false
        clearOpenSSLErrors()
        let sent = SSL_write(tls.ssl, bytes.baseAddress, Int32(min(bytes.count, 1 << 30)))
        if sent > 0 { return Int(sent) }
        switch SSL_get_error(tls.ssl, sent) {
        case SSL_ERROR_WANT_WRITE: canWrite = false
        case SSL_ERROR_WANT_READ: (canRead, tls.mustReceiveFirst) = (false, true)
        default: throw TransportError(.connectionLost, "TLS sending failed: \(reasonOfFailedSend(tls))")
        }
        return nil
    }

    /// In TLS 1.3 a server checks the client's certificate when the client may be sending already. Its alert is then still unread.
    private func reasonOfFailedSend(_ tls: TLSSession) -> String {
        let reason = secureReason()
        guard SSL_is_server(tls.ssl) == 0 else { return reason }
        var byte: UInt8 = 0
        _ = SSL_peek(tls.ssl, &byte, 1)
        let unread = secureReason()
        return unread.contains("alert") ? unread : reason
    }

    /// `SSL_get_error` needs an empty error queue. Peeking is much cheaper than clearing.
    private func clearOpenSSLErrors() {
        if ERR_peek_error() != 0 { ERR_clear_error() }
    }

    /// Sends close_notify without waiting for the peer's.
    func shutDownSecure() {
        guard let tls, !tls.sentCloseNotify else { return }
        tls.sentCloseNotify = true
        ERR_clear_error()
        _ = SSL_shutdown(tls.ssl)
    }

    func closeSecure() {
        shutDownSecure()
        tls = nil
    }
}

private func notAfter(_ certificate: OpaquePointer) -> Int64? {
    var parts = tm()
    guard let end = X509_get0_notAfter(certificate), ASN1_TIME_to_tm(end, &parts) == 1 else { return nil }
    return Int64(timegm(&parts))
}

extension Stream {
    /// Shuts down TLS cleanly in both directions and leaves the connection open as a raw stream.
    ///
    /// No byte after the peer's close_notify may be consumed, so read-ahead must be off: either from the start (`startTLS(readsAhead:)`) or by
    /// calling `stopReadingAhead` while the peer was silent.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    /// - Throws: `.protocolViolation` if the peer keeps sending or did not wait for the shutdown.
    public func endTLS(deadline: UInt64) async throws(TransportError) {
        guard let session = tls else { return }
        precondition(output.isEmpty, "the output must be flushed before TLS ends")
        guard input.isEmpty else { throw Self.unexpectedDataError }
        readDeadline = deadline
        defer { readDeadline = .max }
        try await sendCloseNotify(session)
        try await awaitCloseNotify(session)
        // Bytes buffered in OpenSSL would be lost with the session.
        guard SSL_has_pending(session.ssl) == 0 else { throw Self.unexpectedDataError }
        formerPeer = session.outcome.peer
        tls = nil
        canRead = true
        canWrite = true
    }

    /// Disables read-ahead, so that the peer can end TLS and continue with raw bytes.
    func stopReadingAhead() {
        if let session = tls { SSL_set_read_ahead(session.ssl, 0) }
    }

    private static var unexpectedDataError: TransportError {
        TransportError(.protocolViolation, "the peer kept sending during TLS shutdown")
    }

    private func sendCloseNotify(_ session: TLSSession) async throws(TransportError) {
        session.sentCloseNotify = true
        while true {
            ERR_clear_error()
            let result = SSL_shutdown(session.ssl)
            if result >= 0 { return }
            guard SSL_get_error(session.ssl, result) == SSL_ERROR_WANT_WRITE else {
                throw TransportError(.connectionLost, "the connection broke at the end of TLS")
            }
            canWrite = false
            try await waitWritable()
        }
    }

    private func awaitCloseNotify(_ session: TLSSession) async throws(TransportError) {
        var byte: UInt8 = 0
        while true {
            try checkOpen()
            ERR_clear_error()
            let received = SSL_read(session.ssl, &byte, 1)
            if received > 0 { throw Self.unexpectedDataError }
            switch SSL_get_error(session.ssl, received) {
            case SSL_ERROR_ZERO_RETURN: return
            case SSL_ERROR_WANT_READ:
                if peerHungUp { throw TransportError(.connectionLost, "the peer cut the connection at the end of TLS") }
                canRead = false
                try await waitReadable()
            default: throw TransportError(.connectionLost, "the peer cut the connection at the end of TLS")
            }
        }
    }
}
