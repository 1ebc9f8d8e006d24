/// Spaces out the handshakes that no request waits for, so that they take an eighth of a loop's time at most.
///
/// When a whole federation starts, every node dials every other. Without a pace the handshakes share the processors until all of them
/// time out, and begin again. Their cost is measured by the clock, so the pace slows when other processes take the processors.
struct HandshakePace {
    /// Handshakes that may begin at once after a quiet time.
    static let burst: UInt64 = 8
    /// Nanoseconds. A process that was suspended during a handshake must not wait for long afterwards.
    static let longestInterval: UInt64 = 1_000_000_000

    /// Nanoseconds between two handshakes.
    private(set) var interval: UInt64 = 10_000_000
    private var turns = burst
    private var refilledAt: UInt64 = 0

    /// - Parameter nanoseconds: how long the loop computed for a handshake.
    mutating func onHandshake(nanoseconds: UInt64) {
        interval = max(1_000_000, (interval + min(nanoseconds &* 8, Self.longestInterval)) / 2)
    }

    /// Whether one more may begin now.
    mutating func takeTurn(now: UInt64) -> Bool {
        let earned = (now &- refilledAt) / interval
        if earned > 0 { (turns, refilledAt) = (min(turns + earned, Self.burst), now) }
        guard turns > 0 else { return false }
        turns -= 1
        return true
    }
}

extension ConnectionPool {
    /// Returns when background work may ask for a connection: there is an idle one, or the pace allows a new one.
    public func awaitTurn(for upstream: Upstream, deadline: UInt64) async throws(TransportError) {
        while shelf(of: upstream).idle.isEmpty, !pace.takeTurn(now: loop.now) {
            guard loop.now < deadline else { throw TransportError(.timedOut, "this node is busy with other handshakes") }
            await Alarm(loop: loop).sleep(nanoseconds: min(pace.interval, 100_000_000))
        }
    }
}
