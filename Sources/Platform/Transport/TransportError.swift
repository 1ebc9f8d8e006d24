/// A network or protocol failure.
public struct TransportError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The machine-readable kind of failure.
    public enum Code: Sendable, Equatable {
        /// The peer closed the stream cleanly.
        case endOfStream
        /// The connection broke: reset, refused, unreachable.
        case connectionLost
        /// A deadline passed.
        case timedOut
        /// A request waited too long for a connection, while others got theirs. The peer is up.
        case congested
        /// The peer has vanished without closing the connection.
        case unresponsive
        /// Cancelled locally: the client disconnected, another attempt won, or the process is shutting down.
        case cancelled
        /// A request was taken out of its wait, to go elsewhere.
        case moved
        /// An operator or the federation revoked the trust that the connection relied on.
        case revoked
        /// The HTTP proxy refused or failed to connect.
        case proxy
        /// The certificate that authenticated one side has expired.
        case expired
        /// The TLS handshake or a record failed.
        case tls
        /// The peer disconnected without an alert before the TLS handshake finished.
        case handshakeCut
        /// The peer violated the protocol.
        case protocolViolation
        /// A local limit was exceeded.
        case limitExceeded
        /// The memory for requests and responses is used up for now.
        case memoryShortage
        /// A host name has no address.
        case unknownHost
        /// The operating system refused: a port in use, no descriptor left.
        case system
    }

    public var code: Code
    /// A human-readable line: what was attempted and what happened.
    public var message: String

    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    public var description: String { message }

    /// Whether something is reachable but one side refused the other.
    public var isRefusal: Bool { code == .tls || code == .handshakeCut || code == .proxy }

    /// Whether one side rejected the other, as opposed to the caller disconnecting or timing out before authentication.
    public var wasRejected: Bool {
        switch code {
        case .handshakeCut, .connectionLost, .endOfStream, .timedOut, .congested, .unresponsive, .cancelled, .moved: false
        default: true
        }
    }

    static let endOfStream = TransportError(.endOfStream, "the peer closed the connection")
    /// A deadline passed.
    public static let timedOut = TransportError(.timedOut, "timed out")
    public static let cancelled = TransportError(.cancelled, "given up")
    static let connectionLost = TransportError(.connectionLost, "the connection was reset")
}
