/// A destination for requests: its address, TLS configuration and connection limits. All workers share one object per endpoint, but each keeps
/// its own connections.
public final class Upstream: Sendable {
    public struct Settings: Sendable {
        /// Timeout for name resolution, TCP connect and TLS handshake together, in nanoseconds.
        public var connectTimeout: UInt64 = 5_000_000_000
        /// Maximum idle connections per worker.
        public var idleConnections = 1024
        /// Nanoseconds after which an idle connection is closed.
        public var idleLifetime: UInt64 = 60_000_000_000
        /// Nanoseconds after which a connection takes no new request.
        public var lifetime: UInt64 = 3_600_000_000_000
        /// Whether connections are opened in advance (`ConnectionPool.keepWarm`), so that no request waits for one.
        public var isKeptWarm = false
        public init() {}
    }

    public let target: HostAndPort
    /// Sent as `Host` and, with TLS, as server name.
    public let serverName: String
    public let settings: Settings
    /// The TLS configuration, which may be shared with other upstreams.
    public let secured: TLSSource

    /// How connections are dialed.
    public let dialPath: DialPath
    /// Counts this upstream's TLS handshakes, if set.
    public let handshakes: HandshakeCounters?

    public let link = LinkState()

    /// The value of the `Host` header.
    let authority: String

    public init(
        target: HostAndPort, securedBy source: TLSSource, serverName: String? = nil, settings: Settings = Settings(),
        dialPath: DialPath = .direct, handshakes: HandshakeCounters? = nil
    ) {
        self.target = target
        self.dialPath = dialPath
        self.handshakes = handshakes
        self.serverName = serverName ?? target.host
        self.settings = settings
        secured = source
        authority = HostAndPort(host: self.serverName, port: target.port).description
    }

    public convenience init(
        target: HostAndPort, tls: TLSContext?, serverName: String? = nil, settings: Settings = Settings(),
        dialPath: DialPath = .direct
    ) {
        self.init(target: target, securedBy: TLSSource(tls), serverName: serverName, settings: settings, dialPath: dialPath)
    }

    var security: TLSSource.Current { secured.current }
}
