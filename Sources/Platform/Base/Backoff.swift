/// Pauses that double with each failure in a row, up to a limit: 1, 2, 4, 5, 5 from a `first` of 1 to a `limit` of 5.
///
/// The caller chooses the unit, and adds any jitter.
public struct Backoff<Pause: AdditiveArithmetic & Comparable & Sendable>: Equatable, Sendable {
    public let first: Pause
    public let limit: Pause
    /// The pause after the next failure.
    public private(set) var current: Pause

    public init(first: Pause, limit: Pause) {
        self.first = first
        self.limit = limit
        current = first
    }

    /// Counts a failure, and returns the pause after it.
    @discardableResult
    public mutating func next() -> Pause {
        let pause = current
        // Compared before the addition, which could overflow.
        let isNearLimit = pause >= limit || pause >= limit - pause
        current = isNearLimit ? limit : pause + pause
        return pause
    }

    public mutating func reset() { current = first }

    /// The pause after this many failures in a row, for a caller that counts them itself.
    public func pause(afterFailures count: Int) -> Pause {
        var backoff = Self(first: first, limit: limit)
        for _ in 1..<max(count, 1) {
            guard backoff.next() != backoff.current else { break }
        }
        return backoff.current
    }
}
