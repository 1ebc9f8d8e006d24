/// Ends the requests of a pool whose peer has vanished without a reset. A server that is only slow is never taken for lost: the evidence is what
/// TCP, the peer or the owner of the upstream say.
///
/// It counts its own rounds instead of reading the clock, so a pause of this process is not held against a peer.
final class ConnectionWatch: TimerNode {
    /// The state of one request on a connection.
    struct State {
        var isInUse = false
        var expected: Acknowledgment?
        /// Rounds since the request began or the last bytes arrived.
        var quietRounds: Int32 = 0
    }

    private static let roundMilliseconds = 250
    private static let probeAfterRounds = 4
    /// The first round may come at once, so this is at least `Acknowledgment.nanoseconds`.
    private static let dueAfterRounds = 9

    /// The loop holds this object only while the timer is armed.
    private unowned let loop: Loop
    /// Each connection removes itself when it is freed.
    private var connections: [Unmanaged<HTTPClientConnection>] = []
    private var isArmed = false

    init(loop: Loop) {
        self.loop = loop
        super.init()
    }

    func add(_ connection: HTTPClientConnection) {
        (connection.watch, connection.watchIndex) = (self, connections.count)
        connections.append(.passUnretained(connection))
    }

    func remove(at index: Int) {
        let last = connections.removeLast()
        guard index < connections.count else { return }
        connections[index] = last
        last.takeUnretainedValue().watchIndex = index
    }

    /// Call this when a connection begins a request.
    func wake() {
        guard !isArmed else { return }
        isArmed = true
        loop.arm(self, at: loop.now &+ UInt64(Self.roundMilliseconds) * 1_000_000)
    }

    override func expired() {
        isArmed = false
        // Failing one connection may free others.
        for connection in connections.map({ $0.takeUnretainedValue() }) where connection.stream.isOpen {
            guard connection.liveness.isInUse, !connection.stream.hasFailed else {
                connection.stream.setProbing(false)
                continue
            }
            wake()
            guard let reason = reasonToEnd(connection) else { continue }
            connection.stream.abandon(TransportError(.unresponsive, reason))
            // Whatever has swallowed this connection has swallowed those beside it.
            connection.poolEntry?.closeIdle(since: loop.now &- Acknowledgment.nanoseconds)
        }
    }

    private func reasonToEnd(_ connection: HTTPClientConnection) -> String? {
        let stream = connection.stream
        if stream.didReceive {
            (stream.didReceive, connection.liveness) = (false, State(isInUse: true))
            return nil
        }
        connection.liveness.quietRounds += 1
        let rounds = Int(connection.liveness.quietRounds)
        if rounds >= Self.probeAfterRounds { stream.setProbing(true) }
        guard rounds >= Self.dueAfterRounds else { return nil }
        let expected = connection.liveness.expected.take()
        let unanswered = min(stream.unansweredMilliseconds, rounds * Self.roundMilliseconds)
        if unanswered >= Stream.lostAfterMilliseconds { return "its host has not answered for \(unanswered / 1000) s" }
        let isDue = expected == .response || expected == .transport && unanswered >= Acknowledgment.nanoseconds / 1_000_000
        guard isDue || connection.upstream.link.isGone, !stream.hasUnreadBytes else { return nil }
        return isDue ? "it has not acknowledged the request for 2 s" : "it is unreachable, and sends nothing"
    }
}

/// What shows that a request has arrived.
public enum Acknowledgment: Sendable {
    /// TCP's acknowledgment. It says nothing about what lies behind a proxy.
    case transport
    /// Any byte of a response. The peer has promised an interim response if the final one takes longer.
    case response

    /// How long a peer has for it.
    public static let nanoseconds: UInt64 = 2_000_000_000
}

extension HTTPClientConnection {
    /// Makes the current request fail with `.unresponsive` unless it is acknowledged in time.
    public func expect(_ acknowledgment: Acknowledgment) { liveness.expected = acknowledgment }
}
