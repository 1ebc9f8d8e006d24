/// Callers that find no idle connection wait in a queue, and take whichever connection is free first: a new one or a released one. Dials belong to
/// the pool, so one that its caller no longer needs serves the next.
extension ConnectionPool {
    /// The longest wait of the node's own traffic for an upstream that keeps serving others, in nanoseconds. A request has its deadline.
    private static let maxWait: UInt64 = 30_000_000_000

    func awaitConnection(_ entry: UpstreamConnections, fresh: Bool, for client: RequestCancellation?, deadline: UInt64)
        async throws(TransportError) -> HTTPClientConnection
    {
        let waiter = ConnectionWaiter(needsFresh: fresh, isRequest: client != nil, since: loop.now)
        entry.waiters.append(waiter, now: loop.now)
        startDials(entry)
        await wait(waiter, at: entry.upstream, for: client ?? RequestCancellation(loop: loop), deadline: deadline)
        if waiter.result == nil { entry.waiters.removeOldest { $0 === waiter } }
        if let reason = client?.reason {
            if case .success(let connection)? = waiter.result { offer(connection, to: entry, isNew: waiter.isNew) }
            throw reason
        }
        guard let connection = try waiter.result?.get() else { throw timeoutError(of: waiter, at: entry.upstream) }
        begin(connection, isReused: !waiter.isNew)
        entry.noteUse(now: loop.now)
        client?.attempts.0 = connection.stream
        return connection
    }

    /// Returns with a result, on cancellation, at the deadline, or when nobody has got a connection for the upstream's connect timeout.
    private func wait(_ waiter: ConnectionWaiter, at upstream: Upstream, for client: RequestCancellation, deadline: UInt64)
        async
    {
        let limit =
            waiter.isRequest ? deadline : min(deadline, waiter.since &+ max(Self.maxWait, upstream.settings.connectTimeout))
        func wakeAt() -> UInt64 {
            min(limit, max(waiter.since, upstream.link.suppliedAt) &+ upstream.settings.connectTimeout)
        }
        repeat {
            let wakeUp = OneShotWaiter()
            waiter.wakeUp = wakeUp
            guard await wakeUp.wait(for: client, deadline: wakeAt()) == .timedOut else { return }
            // A dial that has timed out at the same moment has the better error message.
            await loop.yield()
        } while waiter.result == nil && loop.now < wakeAt()
    }

    private func timeoutError(of waiter: ConnectionWaiter, at upstream: Upstream) -> TransportError {
        guard waiter.isRequest, upstream.keptSupplying(since: waiter.since, now: loop.now) else {
            return TransportError(.timedOut, "connecting to \(upstream.target) timed out")
        }
        return TransportError(.congested, "too many requests wait for a connection to \(upstream.target)")
    }

    /// Gives a free connection to the next waiter, or keeps it for later.
    @inline(never)
    func offer(_ connection: HTTPClientConnection, to entry: UpstreamConnections, isNew: Bool) {
        guard let waiter = entry.removeNextWaiter(forNew: isNew, now: loop.now) else {
            if isNew, case .over(let dialer) = entry.upstream.dialPath, dialer.takeBack(connection.stream) { return }
            return keepIdle(connection, in: entry)
        }
        entry.upstream.link.recordSupply(now: loop.now)
        waiter.isNew = isNew
        waiter.end(.success(connection))
    }

    private func startDials(_ entry: UpstreamConnections) {
        for _ in 0..<entry.missingDials(now: loop.now) {
            let startedAt = loop.now
            let isForRequest = entry.waiters.entries.last?.element.isRequest == true
            entry.dialStarts.append(startedAt)
            dialCount += 1
            loop.spawn { await self.dial(entry, isForRequest: isForRequest, startedAt: startedAt) }
        }
    }

    private func dial(_ entry: UpstreamConnections, isForRequest: Bool, startedAt: UInt64) async {
        let upstream = entry.upstream
        let security = upstream.security
        do throws(TransportError) {
            let stream = try await dialer.open(
                upstream, tls: security.tls, isForRequest: isForRequest,
                deadline: startedAt &+ upstream.settings.connectTimeout)
            entry.window.onSuccess(
                nanoseconds: loop.now &- startedAt, isLimiting: entry.waiters.count > entry.dialStarts.count)
            offer(adopt(stream, generation: security.generation, in: entry), to: entry, isNew: true)
        } catch {
            entry.window.onFailure()
            // The failure says nothing about an upstream that has served others meanwhile, or to a caller that came later.
            if upstream.link.suppliedAt <= startedAt {
                entry.waiters.removeOldest { $0.since <= startedAt }?.end(.failure(error))
            }
        }
        if let index = entry.dialStarts.firstIndex(of: startedAt) { entry.dialStarts.remove(at: index) }
        startDials(entry)
    }
}

extension Upstream {
    /// Whether other callers still got connections towards the end of a wait: in its second half, and within the connect timeout.
    ///
    /// The first half proves nothing. An upstream that has just vanished still completes the handshakes whose last packets were on their way.
    func keptSupplying(since start: UInt64, now: UInt64) -> Bool {
        let suppliedAt = link.suppliedAt
        let middle = start + (now - start) / 2
        return suppliedAt > middle && now < suppliedAt &+ settings.connectTimeout
    }
}

/// A caller that waits for a connection.
final class ConnectionWaiter {
    /// Whether it takes only a newly dialed connection.
    let needsFresh: Bool
    /// False for the node's own traffic, such as health polls.
    let isRequest: Bool
    /// Monotonic nanoseconds.
    let since: UInt64
    fileprivate var wakeUp: OneShotWaiter?
    fileprivate var result: Result<HTTPClientConnection, TransportError>?
    /// Whether the connection in `result` was newly dialed.
    fileprivate var isNew = false

    fileprivate init(needsFresh: Bool, isRequest: Bool, since: UInt64) {
        self.needsFresh = needsFresh
        self.isRequest = isRequest
        self.since = since
    }

    fileprivate func end(_ result: Result<HTTPClientConnection, TransportError>) {
        self.result = result
        wakeUp?.grant()
    }
}

extension UpstreamConnections {
    /// A dial that has outlasted its caller and is older than this may be hanging, so later callers do not rely on it. In nanoseconds.
    private static let maxInheritedDialAge: UInt64 = 1_000_000_000

    /// How many more dials the waiters need, within the window.
    fileprivate func missingDials(now: UInt64) -> Int {
        guard let oldest = waiters.entries.first else { return 0 }
        let expected = dialStarts.count { $0 >= oldest.since || $0 &+ Self.maxInheritedDialAge > now }
        return max(min(waiters.count - expected, window.size - dialStarts.count), 0)
    }

    /// The node's own traffic goes first: a health poll that waited behind a burst would report a healthy server as down.
    fileprivate func removeNextWaiter(forNew isNew: Bool, now: UInt64) -> ConnectionWaiter? {
        waiters.removeOldest { !$0.isRequest && (isNew || !$0.needsFresh) }
            ?? waiters.removeNext(now: now) { isNew || !$0.needsFresh }
    }
}

/// How many connections one worker may be opening to one upstream.
///
/// As in TCP's slow start, the window doubles with each round of dials, so distance costs a burst only a few round trips. As in TCP Vegas, it
/// shrinks when dials take longer than the fastest one did, because then they queue at the upstream.
struct DialWindow {
    static let sizes = 4...128
    static let initialSize = 32
    /// A dial that takes this much longer than the fastest has queued, in nanoseconds.
    static let maxQueueing: UInt64 = 500_000_000

    private(set) var size = initialSize
    private var fastest = UInt64.max

    /// - Parameter isLimiting: whether callers wait for whom the window has no room.
    mutating func onSuccess(nanoseconds: UInt64, isLimiting: Bool) {
        fastest = min(fastest, nanoseconds)
        if nanoseconds - fastest > Self.maxQueueing {
            size = max(size - 1, Self.sizes.lowerBound)
        } else if isLimiting {
            size = min(size + 1, Self.sizes.upperBound)
        }
    }

    mutating func onFailure() { size = max(size / 2, Self.sizes.lowerBound) }
}
