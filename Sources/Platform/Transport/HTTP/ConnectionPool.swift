import CLinux
import Glibc

/// One worker's keep-alive connections to upstreams. It reuses the newest idle connection, and queues callers if there is none.
public final class ConnectionPool {
    private final class Sweeper: TimerNode {
        /// Weak, because the loop may hold the timer after the pool is gone.
        weak var pool: ConnectionPool?
        init(pool: ConnectionPool) {
            self.pool = pool
            super.init()
        }
        override func expired() { pool?.sweep() }
    }

    public let loop: Loop
    /// Also used to open connections that are not pooled.
    public let dialer: Dialer
    private var entries: [ObjectIdentifier: UpstreamConnections] = [:]
    private lazy var sweeper = Sweeper(pool: self)
    private var isSweeping = false
    private let watch: ConnectionWatch
    var pacer = HandshakePacer()
    /// Total number of connections dialed.
    public internal(set) var dialCount = 0

    /// For use on `loop` only.
    public init(loop: Loop) {
        self.loop = loop
        dialer = Dialer(loop: loop)
        watch = ConnectionWatch(loop: loop)
    }

    /// Returns a connection that is ready for a request. Return it with `release`.
    ///
    /// - Parameters:
    ///   - fresh: take only a newly dialed connection; used to retry after a stale one.
    ///   - client: ends the wait when the request is cancelled.
    ///   - deadline: monotonic nanoseconds.
    /// - Throws: also `.congested`, if a client's request has waited in vain for an upstream that is up.
    public func acquire(
        _ upstream: Upstream, fresh: Bool = false, for client: RequestCancellation? = nil, deadline: UInt64 = .max
    ) async throws(TransportError) -> HTTPClientConnection {
        if let reason = client?.reason { throw reason }
        if !fresh, let connection = acquireIdle(upstream, for: client) { return connection }
        return try await awaitConnection(entry(of: upstream), fresh: fresh, for: client, deadline: deadline)
    }

    /// Makes a newly dialed stream a connection of this pool.
    func adopt(_ stream: Stream, generation: UInt64, in entry: UpstreamConnections) -> HTTPClientConnection {
        if let session = stream.tls { pacer.onHandshake(nanoseconds: session.handshakeNanoseconds) }
        let connection = HTTPClientConnection(
            stream: stream, upstream: entry.upstream, generation: generation,
            retireAt: loop.now &+ entry.upstream.settings.lifetime)
        connection.poolEntry = entry
        watch.add(connection)
        return connection
    }

    /// Like `acquire`, but returns nil instead of dialing or throwing. Takes the newest usable idle connection, and closes unusable ones.
    public func acquireIdle(_ upstream: Upstream, for client: RequestCancellation?) -> HTTPClientConnection? {
        guard client?.reason == nil, let entry = entries[ObjectIdentifier(upstream)] else { return nil }
        let security = upstream.security
        let grace = grace(of: entry, security)
        while let connection = entry.idle.popLast() {
            if connection.canServe(generation: security.generation, grace: grace, now: loop.now) {
                begin(connection, isReused: true)
                entry.noteUse(now: loop.now)
                client?.attempts.0 = connection.stream
                return connection
            }
            connection.stream.close()
        }
        return nil
    }

    func begin(_ connection: HTTPClientConnection, isReused: Bool) {
        connection.begin(isReused: isReused)
        watch.wake()
    }

    /// Returns 1 while connections of the previous TLS generation may still be used: only for upstreams that are kept warm, only until a new
    /// connection is ready, and only briefly. The previous certificate stays valid until it expires; `Worker.endConnections` immediately closes
    /// connections that are no longer trusted.
    private func grace(of entry: UpstreamConnections, _ security: TLSSource.Current) -> UInt64 {
        guard entry.upstream.settings.isKeptWarm, security.since &+ Self.graceNanoseconds > loop.now,
            !entry.idle.contains(where: { $0.belongsTo(generation: security.generation) })
        else { return 0 }
        return 1
    }

    private static let graceNanoseconds: UInt64 = 10_000_000_000

    func entry(of upstream: Upstream) -> UpstreamConnections {
        if let known = entries[ObjectIdentifier(upstream)] { return known }
        let entry = UpstreamConnections(upstream)
        entries[ObjectIdentifier(upstream)] = entry
        armSweeper()
        return entry
    }

    private func armSweeper() {
        guard !isSweeping else { return }
        isSweeping = true
        loop.arm(sweeper, at: loop.now &+ 1_000_000_000)
    }

    /// Returns a connection after a request. It is pooled if its response was fully read and both sides allow keep-alive.
    public func release(_ connection: HTTPClientConnection, for client: RequestCancellation? = nil) {
        client?.attempts.0 = nil
        connection.liveness.isInUse = false
        let security = connection.upstream.security
        let entry = connection.poolEntry ?? entry(of: connection.upstream)
        guard connection.isReusable,
            connection.canServe(generation: security.generation, grace: grace(of: entry, security), now: loop.now)
        else { return connection.stream.close() }
        if entry.waiters.isEmpty { keepIdle(connection, in: entry) } else { offer(connection, to: entry, isNew: false) }
    }

    @inline(__always)
    func keepIdle(_ connection: HTTPClientConnection, in entry: UpstreamConnections) {
        guard entry.idle.count < entry.maxIdle else { return connection.stream.close() }
        connection.idleSince = loop.now
        entry.idle.append(connection)
    }

    /// Closes idle connections that expired or that the peer closed, and removes upstreams without connections.
    private func sweep() {
        isSweeping = false
        for (key, entry) in entries {
            let security = entry.upstream.security
            let grace = grace(of: entry, security)
            entry.idle.removeAll { connection in
                let expired = connection.idleSince &+ entry.upstream.settings.idleLifetime <= loop.now
                guard
                    expired || !connection.canServe(generation: security.generation, grace: grace, now: loop.now)
                else { return false }
                connection.stream.close()
                return true
            }
            if entry.openCount == 0, entry.dialStarts.isEmpty, entry.waiters.isEmpty { entries[key] = nil }
        }
        if !entries.isEmpty { armSweeper() }
    }

    /// Calls `action` once if the peer closes the newest idle connection to `upstream` before its next use.
    public func onceIdleCloses(_ upstream: Upstream, _ action: @escaping () -> Void) {
        entries[ObjectIdentifier(upstream)]?.idle.last?.stream.hangUpAction = action
    }

    /// Current number of idle connections.
    public var idleCount: Int { entries.values.reduce(0) { $0 + $1.idle.count } }
}

/// A small, fully buffered response.
public struct BufferedHTTPResponse: Sendable {
    public let status: Int
    public var body: [UInt8]
    public let retryAfterSeconds: Int?

    public init(status: Int, body: [UInt8], retryAfterSeconds: Int? = nil) {
        self.retryAfterSeconds = retryAfterSeconds
        self.status = status
        self.body = body
    }
}

extension ConnectionPool {
    /// Sends a small request and buffers the response, for health polls, gossip and commands between nodes. Not for the request path.
    ///
    /// If a reused connection turns out to be closed, retries once on a new one.
    ///
    /// - Parameters:
    ///   - host: overrides the `Host` header, for peers that are identified only by certificate.
    ///   - limit: maximum size of the response body in bytes; a larger one throws `.limitExceeded`.
    ///   - reservation: grows with the response body; `.memoryShortage` is thrown if it cannot.
    ///   - deadline: monotonic nanoseconds for the whole exchange.
    ///   - checkPeer: inspects the connection before anything is sent, and throws to reject the peer.
    ///   - identify: returns headers that depend on the connection.
    ///   - writeFields: writes further headers.
    public func request(
        _ upstream: Upstream, method: StaticString = "GET", target: String, fields: [(StaticString, String)] = [],
        body: [UInt8] = [], host: StaticString? = nil, limit: Int, reservation: Reservation? = nil, deadline: UInt64,
        checkPeer: (Stream) throws(TransportError) -> Void = { (_) throws(TransportError) in },
        identify: (Stream) -> [(StaticString, String)] = { _ in [] },
        writeFields: (HTTPClientConnection) -> Void = { _ in }
    ) async throws(TransportError) -> BufferedHTTPResponse {
        var fresh = false
        while true {
            let connection = try await acquire(upstream, fresh: fresh, deadline: deadline)
            do throws(TransportError) {
                try checkPeer(connection.stream)
                connection.startRequest(method, target, host: host)
                for (name, value) in fields { connection.field(name, value) }
                for (name, value) in identify(connection.stream) { connection.field(name, value) }
                writeFields(connection)
                if !body.isEmpty || method.description == "POST" { connection.field("Content-Length", body.count) }
                connection.endFields()
                connection.stream.output.append(body)
                try await connection.stream.flush()
                let status = try await connection.readHead(deadline: deadline)
                let retryAfterSeconds = connection.statedRetrySeconds()
                var responseBody: [UInt8] = []
                while let part = try await connection.nextBodyPart(deadline: deadline) {
                    guard responseBody.count + part.count <= limit else {
                        throw TransportError(.limitExceeded, "the response is larger than \(limit) bytes")
                    }
                    let size = max(responseBody.count + part.count, connection.head.contentLength ?? 0)
                    if let reservation, size <= limit, size > responseBody.capacity {
                        do throws(MemoryShortage) { try reservation.resize(to: size) } catch { throw TransportError(error) }
                        if connection.head.contentLength != nil { responseBody.reserveCapacity(size) }
                    }
                    responseBody.append(contentsOf: part)
                }
                release(connection)
                return BufferedHTTPResponse(status: status, body: responseBody, retryAfterSeconds: retryAfterSeconds)
            } catch {
                connection.stream.close()
                guard connection.isReused, !connection.sawFirstByte, !fresh,
                    error.code == .endOfStream || error.code == .connectionLost
                else { throw error }
                fresh = true
            }
        }
    }
}

/// One worker's connections to one upstream.
final class UpstreamConnections {
    /// Retained so that its object identity is not reused while it has connections.
    let upstream: Upstream
    /// Idle connections, most recently used last.
    var idle: [HTTPClientConnection] = []
    /// Number of open connections, idle or in use.
    var openCount = 0
    let maxIdle: Int
    /// The callers that found no idle connection.
    var waiters = WaitQueue<ConnectionWaiter>()
    /// When each dial in flight began, in monotonic nanoseconds.
    var dialStarts: [UInt64] = []
    var window = DialWindow()

    private var recentPeak = 0
    private var previousPeak = 0
    private var peakSince: UInt64 = 0
    /// Length of each of the two windows over which the peak is measured.
    private static let peakNanoseconds: UInt64 = 300_000_000_000

    init(_ upstream: Upstream) {
        self.upstream = upstream
        maxIdle = upstream.settings.idleConnections
    }

    /// Closes the connections that have been idle since a time or earlier.
    func closeIdle(since time: UInt64) {
        for connection in idle where connection.idleSince <= time { connection.stream.close() }
        idle.removeAll { !$0.stream.isOpen }
    }

    /// Updates the peak after a connection is acquired.
    func noteUse(now: UInt64) {
        rotate(now: now)
        recentPeak = max(recentPeak, openCount - idle.count)
    }

    /// The peak number of connections in use over the last five to ten minutes.
    func peak(now: UInt64) -> Int {
        rotate(now: now)
        return max(recentPeak, previousPeak)
    }

    private func rotate(now: UInt64) {
        guard now &- peakSince >= Self.peakNanoseconds else { return }
        previousPeak = now &- peakSince < 2 * Self.peakNanoseconds ? recentPeak : 0
        recentPeak = 0
        peakSince = now
    }
}
