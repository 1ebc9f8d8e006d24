import Synchronization

/// Opens connections on one loop: directly, through a proxy or through a relay, with TLS if the upstream uses it.
public final class Dialer {
    public let loop: Loop
    private let handshakes: HandshakeQueue

    init(loop: Loop) {
        self.loop = loop
        handshakes = HandshakeQueue(loop: loop)
    }

    /// Connects and performs the TLS handshake.
    ///
    /// - Parameters:
    ///   - tls: nil for a plaintext connection.
    ///   - readsAhead: false if TLS will later be shut down with `Stream.endTLS`.
    ///   - isForRequest: whether a user's request waits for it.
    ///   - deadline: monotonic nanoseconds.
    func open(
        _ upstream: Upstream, tls: TLSContext?, readsAhead: Bool = true, isForRequest: Bool, deadline: UInt64
    ) async throws(TransportError) -> Stream {
        let stream = try await connectRaw(upstream, isForRequest: isForRequest, deadline: deadline)
        guard let tls else { return stream }
        do throws(TransportError) {
            upstream.handshakes?.count(onRequest: isForRequest)
            try await stream.startTLS(
                tls, serverName: upstream.serverName, readsAhead: readsAhead, queue: handshakes, deadline: deadline)
            return stream
        } catch {
            let explained = stream.explain(error, calling: upstream.target)
            stream.close()
            throw explained
        }
    }

    private func connectRaw(_ upstream: Upstream, isForRequest: Bool, deadline: UInt64)
        async throws(TransportError)
        -> Stream
    {
        switch upstream.dialPath {
        case .direct: return try await connect(loop, to: upstream.target, deadline: deadline)
        case .over(let other): return try await other.dial(with: self, isForRequest: isForRequest, deadline: deadline)
        case .proxy(let proxy):
            let stream: Stream
            do throws(TransportError) {
                stream = try await connect(loop, to: proxy.address, deadline: deadline)
            } catch {
                throw TransportError(.proxy, "proxy \(proxy.name) cannot be reached: \(error.message)")
            }
            do throws(TransportError) {
                try await stream.openTunnel(to: upstream.target, by: proxy, deadline: deadline)
                return stream
            } catch {
                stream.close()
                throw error
            }
        }
    }
}

extension Stream {
    /// Adds advice for the network team to a certificate error that suggests TLS interception.
    func explain(_ error: TransportError, calling target: HostAndPort) -> TransportError {
        guard error.code == .tls || error.code == .handshakeCut, let issuer = unknownIssuer else { return error }
        return TransportError(
            error.code,
            "\(error.message); the server at \(target) presents a certificate issued by \"\(issuer)\". If that is a "
                + "TLS-inspecting proxy, ask the network team to exempt \(target) from inspection")
    }
}

extension Dialer {
    /// Upgrades a connection to a raw stream. The server responds with `101`, both sides shut down TLS cleanly, and the server splices the
    /// connection to another party.
    ///
    /// - Parameters:
    ///   - target: the target of the request, a POST without a body.
    ///   - isForRequest: whether a user's request waits for it.
    ///   - interimTimeout: maximum nanoseconds between interim responses, if the server may take long; if nil, `deadline` covers everything.
    ///   - checkPeer: inspects the connection before anything is sent, and throws to reject the peer.
    ///   - interim: called for each interim response.
    ///   - deadline: monotonic nanoseconds for connecting and, without `interimTimeout`, for the rest.
    /// - Throws: also `.connectionLost` with the server's reason if it refuses the upgrade.
    public func switched(
        over upstream: Upstream, target: String, fields: [(StaticString, String)] = [],
        isForRequest: Bool = false, interimTimeout: UInt64? = nil, deadline: UInt64,
        checkPeer: (Stream) throws(TransportError) -> Void, interim: (Stream) -> Void = { _ in }
    ) async throws(TransportError) -> Stream {
        guard let tls = upstream.security.tls else {
            throw TransportError(.tls, "a connection to \(upstream.target) is not secured")
        }
        let stream = try await open(upstream, tls: tls, readsAhead: false, isForRequest: isForRequest, deadline: deadline)
        do throws(TransportError) {
            try checkPeer(stream)
            let connection = HTTPClientConnection(stream: stream, upstream: upstream)
            connection.startRequest("POST", target)
            for (name, value) in fields { connection.field(name, value) }
            connection.field("Content-Length", 0)
            connection.field("Connection", "upgrade")
            connection.field("Upgrade", "meshnode-raw")
            connection.endFields()
            try await stream.flush()
            let status = try await connection.readHead(
                switching: true, interimTimeout: interimTimeout, interim: { interim(stream) },
                deadline: interimTimeout.map { loop.now &+ $0 } ?? deadline)
            guard status == 101 else { throw refusal(status, connection) }
            try await stream.endTLS(deadline: loop.now &+ Self.tlsShutdownNanoseconds)
            return stream
        } catch {
            stream.close()
            throw error
        }
    }

    /// Timeout for both sides to shut down TLS.
    public static let tlsShutdownNanoseconds: UInt64 = 3_000_000_000

    private func refusal(_ status: Int, _ connection: HTTPClientConnection) -> TransportError {
        let reason = connection.head.first(named: "meshnode-refused", in: connection.headBytes).map {
            // Expected to be a short code, but a hostile relay could send anything.
            String(decoding: connection.headBytes[$0].prefix(64), as: UTF8.self)
        }
        return TransportError(
            .connectionLost, "\(connection.upstream.target) answered \(status)\(reason.map { " (\($0))" } ?? "")")
    }
}

/// How connections to an upstream are made.
public enum DialPath: Sendable {
    /// Directly to its address.
    case direct
    /// Through an HTTP CONNECT proxy.
    case proxy(HTTPProxy)
    /// Through a custom dialer, such as a mesh relay.
    case over(any StreamDialer)
}

/// Makes connections that need more than dialing an address.
public protocol StreamDialer: Sendable {
    /// Opens a raw connection to the target. The TLS handshake with it is left to the caller.
    ///
    /// - Parameters:
    ///   - dialer: opens any intermediate connections, on the loop that will own the result.
    ///   - isForRequest: whether a user's request waits for it.
    ///   - deadline: monotonic nanoseconds.
    func dial(with dialer: Dialer, isForRequest: Bool, deadline: UInt64) async throws(TransportError) -> Stream

    /// Offers an unused result of `dial` that nobody waits for any more.
    ///
    /// - Returns: false if the worker's pool is to keep it, which is the default.
    func takeBack(_ stream: Stream) -> Bool
}

extension StreamDialer {
    public func takeBack(_ stream: Stream) -> Bool { false }
}

extension Upstream {
    /// Whether connections go through a relay, which can fail while both ends are healthy. A request that got no response bytes is then retried.
    public var isRelayed: Bool { if case .over = dialPath { true } else { false } }
}

/// Counts outbound TLS handshakes since startup. Those made on the request path add latency.
public final class HandshakeCounters: Sendable {
    public let onRequest = Atomic<Int>(0)
    public let inBackground = Atomic<Int>(0)

    public init() {}

    func count(onRequest isOnRequest: Bool) {
        if isOnRequest { onRequest.add(1, ordering: .relaxed) } else { inBackground.add(1, ordering: .relaxed) }
    }
}
