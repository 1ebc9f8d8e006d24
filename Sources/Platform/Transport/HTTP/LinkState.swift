import Synchronization

/// What all workers know about the way to one upstream.
public struct LinkState: ~Copyable, Sendable {
    /// From this round trip on, saving round trips is worth memory and processor time. In nanoseconds.
    private static let farRoundTrip = 10_000_000
    private static let inUseNanoseconds: UInt64 = 3_600_000_000_000

    private let gone = Atomic<Bool>(false)
    /// Signed, because `Atomic.min` compares unsigned values as if they were.
    private let shortestRoundTrip = Atomic<Int>(.max)
    private let usedAt = Atomic<UInt64>(0)
    private let lastSupply = Atomic<UInt64>(0)

    /// Whether the peer is known to be unreachable. Requests that get nothing from it then end.
    public var isGone: Bool { gone.load(ordering: .relaxed) }

    public func setGone(_ isGone: Bool) { gone.store(isGone, ordering: .relaxed) }

    /// False until a round trip is measured. The shortest counts, since a busy machine is not a distant one.
    public var isFar: Bool { (Self.farRoundTrip..<Int.max).contains(shortestRoundTrip.load(ordering: .relaxed)) }

    public func recordRoundTrip(nanoseconds: UInt64) {
        shortestRoundTrip.min(Int(clamping: nanoseconds), ordering: .relaxed)
    }

    /// When a caller that had to wait for a connection last got one, in monotonic nanoseconds.
    var suppliedAt: UInt64 { lastSupply.load(ordering: .relaxed) }

    func recordSupply(now: UInt64) { lastSupply.store(now, ordering: .relaxed) }

    /// Records that a user's request goes there.
    public func recordUse(now: UInt64) { usedAt.store(now, ordering: .relaxed) }

    /// Whether one has within the last hour.
    public func isInUse(now: UInt64) -> Bool {
        let at = usedAt.load(ordering: .relaxed)
        return at != 0 && at &+ Self.inUseNanoseconds > now
    }
}
