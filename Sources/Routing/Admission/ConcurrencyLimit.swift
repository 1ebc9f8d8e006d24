import Base

/// An adaptive concurrency limit for a backend, driven by the time to first token. The limit rises while that time stays near its baseline and
/// drops when it does not (additive increase, multiplicative decrease).
///
/// Samples are grouped into windows and only the median counts, because single long or cached prompts say little. The baseline is the lowest
/// median of the last minutes. A periodic probe lowers the limit briefly to measure it under less load.
struct ConcurrencyLimit: Sendable {
    struct Settings: Sendable, Equatable {
        /// The initial limit. It is low, so that the first samples establish the baseline.
        var initial = 4
        /// Upper bound of the limit.
        var maximum = 256
        /// A median signals overload if it exceeds the baseline both by this factor and by `slackSeconds`.
        var tolerance = 3.0
        var slackSeconds = 0.1
        /// Factor applied to the limit on overload.
        var decrease = 0.8
        /// Approximate prompt length whose processing takes as long as all other work before the first token.
        var promptTokens = 2048.0
        var windowNanoseconds: UInt64 = 500_000_000
        /// How long the baseline is remembered, and the time without a probe after which one starts.
        var memoryNanoseconds: UInt64 = 600_000_000_000
        var probeNanoseconds: UInt64 = 300_000_000_000
        init() {}
    }

    private static let memorySlots: UInt64 = 20
    private static let maxSamples = 32

    let settings: Settings
    /// Upper bound of the limit, at least 1.
    private var maximum: Int
    private var value: Double
    private var samples: [Double] = []
    private var windowStartedAt: UInt64 = 0
    private var wasSaturated = false
    /// The limit doubles until its first decrease.
    private var hasDecreased = false
    /// When the limit last changed. Requests that began earlier ran under another limit and are ignored.
    private var changedAt: UInt64 = 0
    private var baselines = [Double](repeating: .infinity, count: Int(memorySlots))
    private var latestSlot: UInt64 = 0
    private var lastProbe: UInt64 = 0
    /// The limit to restore after the current probe.
    private var limitBeforeProbe: Double?

    init(settings: Settings = Settings()) {
        self.settings = settings
        maximum = max(settings.maximum, 1)
        value = Double(min(max(settings.initial, 1), maximum))
    }

    var limit: Int { max(1, Int(value)) }

    /// Sets the upper bound to the capacity that the backend or its operator reports.
    mutating func bound(by maximum: Int) {
        self.maximum = max(maximum, 1)
        value = min(value, Double(self.maximum))
        limitBeforeProbe = limitBeforeProbe.map { min($0, Double(self.maximum)) }
    }

    /// Records the first token of a request.
    ///
    /// - Parameters:
    ///   - startedAt: when it was sent to the backend, in monotonic nanoseconds.
    ///   - running: requests on the backend now, including this one.
    mutating func sample(startedAt: UInt64, now: UInt64, promptTokens: Int, running: Int) {
        guard now > startedAt, startedAt >= changedAt else { return }
        if samples.isEmpty {
            windowStartedAt = now
            wasSaturated = false
        }
        if lastProbe == 0 { lastProbe = now }
        if running * 4 >= limit * 3 { wasSaturated = true }
        let seconds = Double(now - startedAt) * 1e-9
        if samples.count < Self.maxSamples {
            samples.append(seconds / (1 + Double(max(promptTokens, 0)) / settings.promptTokens))
        }
        guard samples.count >= min(max(limit / 2, 4), 16), Self.elapsed(windowStartedAt, now) >= settings.windowNanoseconds
        else {
            return
        }
        samples.sort()
        let median = samples[samples.count / 2]
        samples.removeAll(keepingCapacity: true)
        closeWindow(median, now)
    }

    private mutating func closeWindow(_ median: Double, _ now: UInt64) {
        recordBaseline(median, now)
        if let limitBeforeProbe {
            // The probe has finished.
            self.limitBeforeProbe = nil
            return set(limitBeforeProbe, now)
        }
        let minimum = baselines.min() ?? median
        if median > minimum * settings.tolerance, median > minimum + settings.slackSeconds {
            hasDecreased = true
            return set(value * settings.decrease, now)
        }
        guard wasSaturated else {
            // A window with spare capacity counts as a probe.
            lastProbe = now
            return
        }
        if Self.elapsed(lastProbe, now) >= settings.probeNanoseconds, value >= 2 {
            lastProbe = now
            limitBeforeProbe = value
            return set(value / 2, now)
        }
        value = min(hasDecreased ? value + 1 : value * 2, Double(maximum))
    }

    private static func elapsed(_ since: UInt64, _ now: UInt64) -> UInt64 { now > since ? now - since : 0 }

    private mutating func set(_ wanted: Double, _ now: UInt64) {
        value = min(max(wanted, 1), Double(maximum))
        changedAt = now
    }

    private mutating func recordBaseline(_ median: Double, _ now: UInt64) {
        let slot = now / (settings.memoryNanoseconds / Self.memorySlots)
        if slot > latestSlot {
            let forgotten = min(slot - latestSlot, Self.memorySlots)
            for back in 0..<forgotten { baselines[Int((slot - back) % Self.memorySlots)] = .infinity }
            latestSlot = slot
        }
        baselines[Int(slot % Self.memorySlots)] = min(baselines[Int(slot % Self.memorySlots)], median)
    }
}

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

    /// Records that all slots are now taken.
    mutating func becameFull(now: UInt64) { if since == nil { since = now } }

    /// Records a change in the number of slots.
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
final class GenerationSpeed: Sendable {
    /// Minimum length of a sample. Shorter responses reflect the server's buffering rather than its speed.
    static let minTokens = 8
    /// Weight of the newest sample.
    private static let weight = 0.1

    private let measured = Locked<(tokensPerSecond: Double?, firstTokenSeconds: Double?)>((nil, nil))

    /// Nil until the first measurement.
    var tokensPerSecond: Double? { measured.withLock { $0.tokensPerSecond } }
    /// Measured from when a request gets its slot. Nil until the first measurement.
    var firstTokenSeconds: Double? { measured.withLock { $0.firstTokenSeconds } }

    func addFirstToken(seconds: Double) {
        measured.withLock { $0.firstTokenSeconds = Self.mean($0.firstTokenSeconds, seconds) }
    }

    func add(tokens: Int, seconds: Double) {
        guard tokens >= Self.minTokens, seconds > 0 else { return }
        let speed = min(Double(tokens) / seconds, 1e6)
        measured.withLock { $0.tokensPerSecond = Self.mean($0.tokensPerSecond, speed) }
    }

    private static func mean(_ before: Double?, _ new: Double) -> Double { before.map { $0 + (new - $0) * weight } ?? new }
}
