import CLinux
import Glibc

/// One worker's keep-alive connections to upstreams. It reuses the newest idle connection and dials if there is none.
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
    var pacer = HandshakePacer()
    /// Total number of connections dialed.
    public private(set) var dialCount = 0

    /// For use on `loop` only.
    public init(loop: Loop) {
        self.loop = loop
        dialer = Dialer(loop: loop)
    }

    /// Returns a connection that is ready for a request. Return it with `release`.
    ///
    /// - Parameters:
    ///   - fresh: always dial a new connection; used to retry after a stale one.
    ///   - client: cancels the attempt when the request is cancelled.
    ///   - deadline: monotonic nanoseconds.
    public func acquire(
        _ upstream: Upstream, fresh: Bool = false, for client: RequestCancellation? = nil, deadline: UInt64 = .max
    ) async throws(TransportError) -> HTTPClientConnection {
        if let reason = client?.reason { throw reason }
        if !fresh, let connection = acquireIdle(upstream, for: client) { return connection }
        let security = upstream.security
        dialCount += 1
        let limit = min(deadline, loop.now &+ upstream.settings.connectTimeout)
        let stream = try await dialer.open(upstream, tls: security.tls, for: client, deadline: limit)
        if let session = stream.tls { pacer.onHandshake(nanoseconds: session.handshakeNanoseconds) }
        let connection = HTTPClientConnection(
            stream: stream, upstream: upstream, generation: security.generation,
            retireAt: loop.now &+ upstream.settings.lifetime
        )
        let entry = entry(of: upstream)
        connection.poolEntry = entry
        entry.noteUse(now: loop.now)
        connection.begin(isReused: false)
        return connection
    }

    /// Like `acquire`, but returns nil instead of dialing or throwing. Takes the newest usable idle connection, and closes unusable ones.
    public func acquireIdle(_ upstream: Upstream, for client: RequestCancellation?) -> HTTPClientConnection? {
        guard client?.reason == nil, let entry = entries[ObjectIdentifier(upstream)] else { return nil }
        let security = upstream.security
        let grace = grace(of: entry, security)
        while let connection = entry.idle.popLast() {
            if connection.canServe(generation: security.generation, grace: grace, now: loop.now) {
                connection.begin(isReused: true)
                entry.noteUse(now: loop.now)
                client?.attempts.0 = connection.stream
                return connection
            }
            connection.stream.close()
        }
        return nil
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
        let security = connection.upstream.security
        let entry = connection.poolEntry ?? entry(of: connection.upstream)
        guard connection.isReusable,
            connection.canServe(generation: security.generation, grace: grace(of: entry, security), now: loop.now)
        else { return connection.stream.close() }
        guard entry.idle.count < connection.upstream.settings.idleConnections else { return connection.stream.close() }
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
            if entry.idle.isEmpty, entry.openCount == 0 { entries[key] = nil }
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
    public let body: [UInt8]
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
    public func request(
        _ upstream: Upstream, method: StaticString = "GET", target: String, fields: [(StaticString, String)] = [],
        body: [UInt8] = [], host: StaticString? = nil, limit: Int, reservation: Reservation? = nil, deadline: UInt64,
        checkPeer: (Stream) throws(TransportError) -> Void = { (_) throws(TransportError) in },
        identify: (Stream) -> [(StaticString, String)] = { _ in [] }
    ) async throws(TransportError) -> BufferedHTTPResponse {
        var fresh = false
        while true {
            let connection = try await acquire(upstream, fresh: fresh, deadline: deadline)
            do throws(TransportError) {
                try checkPeer(connection.stream)
                connection.startRequest(method, target, host: host)
                for (name, value) in fields { connection.field(name, value) }
                for (name, value) in identify(connection.stream) { connection.field(name, value) }
                if !body.isEmpty || method.description == "POST" { connection.field("Content-Length", body.count) }
                connection.endFields()
                connection.stream.output.append(body)
                try await connection.stream.flush()
                let status = try await connection.readHead(deadline: deadline)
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
                return BufferedHTTPResponse(status: status, body: responseBody)
            } catch {
                connection.stream.close()
                guard connection.isReused, !connection.sawFirstByte, !fresh,
                    error.code == .endOfStream || error.code == .connectionLost
                else { throw error }
                fresh = true
            }
        }
    }

    /// How connections are kept warm.
    public struct KeepWarmPolicy: Sendable {
        /// Idle time before a connection is pinged, in nanoseconds.
        public var pingAfter: UInt64 = 25_000_000_000
        /// Maximum connections kept warm. Up to this limit, the pool keeps as many as the recent peak needed.
        public var maxWarmConnections = 32
        /// A connection with less remaining lifetime than this is replaced early, in nanoseconds.
        public var minRemainingLifetime: UInt64 = 60_000_000_000

        public init() {}
    }

    /// Pings idle connections and dials a new one if needed, so that a request finds one ready. Runs in the background, never for a request.
    ///
    /// - Parameter ping: performs a small request, which also verifies the peer.
    /// - Throws: if no connection could be made ready.
    public func keepWarm(
        _ upstream: Upstream, _ policy: KeepWarmPolicy, deadline: UInt64,
        ping: (HTTPClientConnection) async throws(TransportError) -> Void
    ) async throws(TransportError) {
        for connection in takeConnectionsToPing(upstream, policy) {
            do throws(TransportError) {
                connection.begin(isReused: true)
                try await ping(connection)
                release(connection)
            } catch { connection.stream.close() }
        }
        guard !hasReadyConnection(upstream, policy) else { return }
        try await awaitTurn(for: upstream, deadline: deadline)
        let connection = try await acquire(upstream, fresh: true, deadline: deadline)
        do throws(TransportError) {
            try await ping(connection)
            release(connection)
        } catch {
            connection.stream.close()
            throw error
        }
    }

    /// Takes the connections to keep warm that have been idle long enough to need a ping.
    private func takeConnectionsToPing(_ upstream: Upstream, _ policy: KeepWarmPolicy) -> [HTTPClientConnection] {
        let entry = entry(of: upstream)
        let warmCount = min(max(1, entry.peak(now: loop.now)), policy.maxWarmConnections)
        let generation = upstream.security.generation
        // The list is oldest first. Connections beyond the warm count are left to expire.
        let taken = entry.idle.suffix(warmCount).filter {
            $0.idleSince &+ policy.pingAfter <= loop.now
                && $0.canServe(generation: generation, now: loop.now &+ policy.minRemainingLifetime)
        }
        entry.idle.removeAll { idle in taken.contains { $0 === idle } }
        return taken
    }

    /// Whether there is an idle connection with enough remaining lifetime.
    private func hasReadyConnection(_ upstream: Upstream, _ policy: KeepWarmPolicy) -> Bool {
        let generation = upstream.security.generation
        return entry(of: upstream).idle.contains {
            $0.canServe(generation: generation, now: loop.now &+ policy.minRemainingLifetime)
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

    private var recentPeak = 0
    private var previousPeak = 0
    private var peakSince: UInt64 = 0
    /// Length of each of the two windows over which the peak is measured.
    private static let peakNanoseconds: UInt64 = 300_000_000_000

    init(_ upstream: Upstream) { self.upstream = upstream }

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

/// Paces background handshakes so that they use at most an eighth of a loop's time.
///
/// When a whole federation starts, every node dials every other. Unpaced, the handshakes compete for CPU until they all time out and restart.
/// Their cost is measured in wall time, so the pace slows when other processes use the CPU.
struct HandshakePacer {
    /// Number of handshakes that may start at once after an idle period.
    static let burst: UInt64 = 8
    /// Upper bound on the interval, in nanoseconds, so that a process suspended during a handshake does not stall afterwards.
    static let maxInterval: UInt64 = 1_000_000_000

    /// Nanoseconds between two handshakes.
    private(set) var interval: UInt64 = 10_000_000
    private var tokens = burst
    private var refilledAt: UInt64 = 0

    /// - Parameter nanoseconds: the time that the loop spent computing a handshake.
    mutating func onHandshake(nanoseconds: UInt64) {
        interval = max(1_000_000, (interval + min(nanoseconds &* 8, Self.maxInterval)) / 2)
    }

    /// Takes a token if another handshake may start now.
    mutating func takeToken(now: UInt64) -> Bool {
        let refill = (now &- refilledAt) / interval
        if refill > 0 { (tokens, refilledAt) = (min(tokens + refill, Self.burst), now) }
        guard tokens > 0 else { return false }
        tokens -= 1
        return true
    }
}

extension ConnectionPool {
    /// Waits until background work may acquire a connection: either one is idle or the pacer allows a new one.
    public func awaitTurn(for upstream: Upstream, deadline: UInt64) async throws(TransportError) {
        while entry(of: upstream).idle.isEmpty, !pacer.takeToken(now: loop.now) {
            guard loop.now < deadline else { throw TransportError(.timedOut, "this node is busy with other handshakes") }
            await Alarm(loop: loop).sleep(nanoseconds: min(pacer.interval, 100_000_000))
        }
    }
}
