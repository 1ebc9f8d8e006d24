import Base

/// Estimates how fast slots become free while all are taken, to predict queue times and retry delays.
struct ServiceRate: Sendable {
    /// Length of the averaging window, in rounds of all slots. Requests that start together end together, so less than a round says little.
    private static let rounds = 4
    private static let minSamples = 8
    /// Number of samples that suffices for an estimate, even if there are more slots.
    private static let sufficientSamples = 32
    /// Moving average of how long a request holds a slot.
    private var slotSeconds = 0.0
    private var samples = 0
    /// When a slot was last released or the gate became full. Nil while slots are free.
    private var since: UInt64?

    /// Records whether a new request would have to wait.
    mutating func capacityChanged(isFull: Bool, now: UInt64) { since = isFull ? since ?? now : nil }

    /// Records that a request released its slot.
    ///
    /// - Parameter isFull: whether another request took the slot immediately.
    mutating func slotReleased(slots: Int, isFull: Bool, now: UInt64) {
        if let since {
            let seconds = Double(now > since ? now - since : 0) * 1e-9 * Double(max(slots, 1))
            samples = min(samples + 1, max(Self.rounds * slots, Self.minSamples))
            slotSeconds += (seconds - slotSeconds) / Double(samples)
        }
        since = isFull ? now : nil
    }

    /// Seconds until `count` slots become free, or nil if there are too few samples.
    func seconds(for count: Int, slots: Int, now: UInt64) -> Double? {
        guard samples >= min(slots, Self.sufficientSamples), slotSeconds > 0 else { return nil }
        // Running requests have held their slots at least since the last release. This detects a server that has slowed down.
        let silence = since.map { now > $0 ? Double(now - $0) * 1e-9 : 0 } ?? 0
        return max(slotSeconds, silence) / Double(max(slots, 1)) * Double(count)
    }
}

/// Moving averages of the time to first token and the generation speed of one local model.
public final class GenerationSpeed: Sendable {
    /// Minimum length of a sample. Shorter responses reflect the server's buffering rather than its speed.
    static let minTokens = 8
    /// Weight of the newest sample.
    private static let weight = 0.1

    private let measured = Locked<(tokensPerSecond: Double?, firstTokenSeconds: Double?)>((nil, nil))

    /// Nil until the first measurement.
    var tokensPerSecond: Double? { measured.withLock { $0.tokensPerSecond } }
    /// Measured from when a request gets its slot. Nil until the first measurement.
    var firstTokenSeconds: Double? { measured.withLock { $0.firstTokenSeconds } }

    public func addFirstToken(seconds: Double) {
        measured.withLock { $0.firstTokenSeconds = Self.mean($0.firstTokenSeconds, seconds) }
    }

    public func add(tokens: Int, seconds: Double) {
        guard tokens >= Self.minTokens, seconds > 0 else { return }
        let speed = min(Double(tokens) / seconds, 1e6)
        measured.withLock { $0.tokensPerSecond = Self.mean($0.tokensPerSecond, speed) }
    }

    private static func mean(_ before: Double?, _ new: Double) -> Double { before.map { $0 + (new - $0) * weight } ?? new }
}
