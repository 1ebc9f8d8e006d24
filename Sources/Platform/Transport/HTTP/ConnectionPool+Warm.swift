/// Opens and maintains connections in the background, so that no request waits for a handshake.
extension ConnectionPool {
    /// How connections are kept warm.
    public struct KeepWarmPolicy: Sendable {
        /// Idle time before a connection is pinged, in nanoseconds.
        public var pingAfter: UInt64 = 25_000_000_000
        /// Up to this limit, the pool keeps as many connections as the recent peak needed.
        public var maxWarmConnections = 32
        /// How many it keeps for a burst, whatever the peak was.
        public var spareConnections = 0
        /// A connection with less remaining lifetime than this is replaced early, in nanoseconds.
        public var minRemainingLifetime: UInt64 = 60_000_000_000

        public init() {}
    }

    /// Performs a small request, which also verifies the peer.
    public typealias Ping = (HTTPClientConnection) async throws(TransportError) -> Void

    /// The limit for one call of `keepWarm`, so that it ends in time on a long link.
    private static let maxPings = 16

    /// Pings idle connections and dials a new one if needed, so that a request finds one ready.
    ///
    /// - Throws: if no connection could be made ready.
    public func keepWarm(_ upstream: Upstream, _ policy: KeepWarmPolicy, deadline: UInt64, ping: Ping)
        async throws(TransportError)
    {
        // One at a time, so that the others stay available.
        for connection in connectionsToPing(upstream, policy).prefix(Self.maxPings) where loop.now < deadline {
            let entry = entry(of: upstream)
            guard let index = entry.idle.firstIndex(where: { $0 === connection }) else { continue }
            entry.idle.remove(at: index)
            begin(connection, isReused: true)
            try? await release(connection, after: ping)
        }
        guard readyCount(upstream, policy) == 0 else { return }
        try await awaitTurn(for: upstream, deadline: deadline)
        try await release(try await acquire(upstream, fresh: true, deadline: deadline), after: ping)
    }

    /// How many more connections a burst would need.
    public func missingSpares(_ upstream: Upstream, _ policy: KeepWarmPolicy) -> Int {
        guard policy.spareConnections > 0 else { return 0 }
        let entry = entry(of: upstream)
        let coming = entry.openCount - entry.idle.count + entry.dialStarts.count
        return max(policy.spareConnections - readyCount(upstream, policy) - coming, 0)
    }

    /// Dials one spare connection after another, for as long as some are missing and the pacer allows. Several calls may run at once.
    public func addSpares(_ upstream: Upstream, _ policy: KeepWarmPolicy, deadline: UInt64, ping: Ping)
        async throws(TransportError)
    {
        while missingSpares(upstream, policy) > 0, loop.now &+ upstream.settings.connectTimeout < deadline,
            pacer.takeToken(now: loop.now)
        {
            try await release(try await acquire(upstream, fresh: true, deadline: deadline), after: ping)
        }
    }

    private func release(_ connection: HTTPClientConnection, after ping: Ping) async throws(TransportError) {
        do throws(TransportError) {
            try await ping(connection)
            release(connection)
        } catch {
            connection.stream.close()
            throw error
        }
    }

    /// The connections to keep warm that have been idle long enough to need a ping.
    private func connectionsToPing(_ upstream: Upstream, _ policy: KeepWarmPolicy) -> [HTTPClientConnection] {
        let entry = entry(of: upstream)
        let warmCount = max(min(entry.peak(now: loop.now), policy.maxWarmConnections), policy.spareConnections, 1)
        let generation = upstream.security.generation
        // The list is oldest first. Connections beyond the warm count are left to expire.
        return entry.idle.suffix(warmCount).filter {
            $0.idleSince &+ policy.pingAfter <= loop.now
                && $0.canServe(generation: generation, now: loop.now &+ policy.minRemainingLifetime)
        }
    }

    /// The number of idle connections with enough remaining lifetime.
    private func readyCount(_ upstream: Upstream, _ policy: KeepWarmPolicy) -> Int {
        let generation = upstream.security.generation
        return entry(of: upstream).idle.count {
            $0.canServe(generation: generation, now: loop.now &+ policy.minRemainingLifetime)
        }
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
