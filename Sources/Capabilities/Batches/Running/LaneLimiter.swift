import Base

/// Adapts the number of a batch's in-flight lines to what the sites' gates admit.
///
/// The limit starts high and grows by one per response, up to the slots that sites advertise. Each rejection lowers it by one and each response
/// raises it slightly, so that in steady state one line in ten is rejected: the cost of staying at the limit. Without rejections, growth
/// accelerates. If every line is rejected, one retries with a backoff of at most a second. After five seconds without success it joins the queue,
/// which gives it the share that gates reserve for batches.
///
/// Failures halve the limit. It never exceeds twice the advertised slots, because an overloaded site is late with its rejections too.
struct LaneLimiter {
    /// Hard limit on concurrent lines.
    static let maximum = 2048.0
    static let initial = 64.0
    /// Lines for each advertised slot. Those beyond the first are on their way there or back.
    static let linesPerSlot = 2.0
    /// The increase per response in steady state.
    static let minGain = 0.1
    /// Nanoseconds without a response before a line may queue for a slot.
    static let queueAfterNanoseconds: UInt64 = 5_000_000_000

    private(set) var limit = initial
    private(set) var running = 0
    private var gain = 1.0
    /// Responses since the last rejection or gain increase, which happened at `changedAt`.
    private var responses = 0
    private var changedAt: UInt64
    private var respondedAt: UInt64
    private var backoff = Backoff<UInt64>(first: 20_000_000, limit: 1_000_000_000)
    private(set) var pausedUntil: UInt64 = 0
    private(set) var hasQueuedLine = false
    /// A concurrency known to be safe until the first rejection.
    private var expected: Double
    private var ceiling = maximum
    /// When failures last lowered the limit.
    private var halvedAt: UInt64 = 0

    /// - Parameters:
    ///   - slots: the total slots that sites advertise; 0 if none does.
    ///   - now: monotonic nanoseconds.
    init(slots: Int = 0, now: UInt64) {
        expected = Double(slots)
        changedAt = now
        respondedAt = now
        setSlots(slots)
    }

    /// - Parameter slots: the total slots that sites advertise; 0 if none does.
    mutating func setSlots(_ slots: Int) {
        ceiling = slots > 0 ? min(Self.linesPerSlot * Double(slots), Self.maximum) : Self.initial
        limit = min(limit, ceiling)
    }

    /// Admits one more lane if the limit and the backoff allow it.
    mutating func begin(now: UInt64) -> Bool {
        // Responses may take minutes, so a second without a rejection counts as a full round of them.
        if Double(running + 1) > limit, now &- changedAt >= backoff.limit {
            limit = min(limit + max(limit * gain, 1), ceiling)
            grow(now: now)
        }
        guard Double(running + 1) <= limit, now >= pausedUntil else { return false }
        running += 1
        return true
    }

    mutating func end() {
        precondition(running > 0, "end() without a matching begin()")
        running -= 1
    }

    /// Whether the limit is exceeded or a backoff is active.
    func mustYield(now: UInt64) -> Bool { Double(running) > limit || now < pausedUntil }

    /// Whether the next line may queue for a slot. At most one line is queued at a time.
    mutating func enterQueue(now: UInt64) -> Bool {
        guard !hasQueuedLine, now &- respondedAt >= Self.queueAfterNanoseconds else { return false }
        hasQueuedLine = true
        return true
    }

    mutating func leaveQueue() { hasQueuedLine = false }

    /// Records that a line got its result.
    mutating func recordResponse(now: UInt64) {
        respondedAt = now
        backoff.reset()
        let before = limit
        limit = min(limit + gain, ceiling)
        responses += 1
        if before < expected, limit >= expected {
            // Connections and rejections take time, so growing at this rate would overshoot.
            expected = 0
            gain = Self.minGain
            responses = 0
            changedAt = now
        }
        if Double(responses) >= limit { grow(now: now) }
    }

    private mutating func grow(now: UInt64) {
        gain = min(gain * 2, 1)
        responses = 0
        changedAt = now
    }

    /// Records that no site had capacity for a line.
    mutating func recordRejection(now: UInt64) {
        lower(to: min(limit, Double(running)) - 1, now: now)
    }

    /// Records that a line has failed. Lines that were sent before the limit was last halved share that cause.
    mutating func recordFailure(sentAt: UInt64, now: UInt64) {
        guard sentAt >= halvedAt else { return lower(to: limit, now: now) }
        halvedAt = now
        lower(to: min(limit, Double(running)) / 2, now: now)
    }

    private mutating func lower(to lowered: Double, now: UInt64) {
        expected = 0
        limit = max(1, lowered)
        gain = Self.minGain
        responses = 0
        changedAt = now
        guard running <= 1 else { return }
        pause(until: now &+ backoff.next())
    }

    /// Ends a backoff or a pause, because the batch has waited elsewhere.
    mutating func resume() { pausedUntil = 0 }

    /// Pauses sending because a quota is exhausted.
    mutating func pause(until: UInt64) { pausedUntil = max(pausedUntil, until) }
}
