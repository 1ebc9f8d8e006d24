import Base
import Gossip
import Synchronization

/// The latest known load of one model at one node: the gossiped load, later reports from its responses, and this node's own in-flight requests
/// there. Shared by all workers and preserved across view changes.
public final class LiveLoad: Sendable {
    private let slotCount = Atomic<Int>(0)
    private let runningCount = Atomic<Int>(0)
    private let waitingCount = Atomic<Int>(0)
    private let reportReceivedAt = Atomic<UInt64>(0)
    private let sentSinceReport = Atomic<Int>(0)
    /// This node's requests there. No report can make the node forget them.
    private let ownCount = Atomic<Int>(0)
    /// The last report on its prompts, when that came, and the new tokens that this node has sent since.
    private let work = Locked((report: WorkReport.idle, at: UInt64(0), sentTokens: 0.0))
    private let failedNanoseconds = Atomic<UInt64>(0)
    private let failureCount = Atomic<Int>(0)
    private let triedNanoseconds = Atomic<UInt64>(0)
    private let answeredNanoseconds = Atomic<UInt64>(0)
    private let nextProbeNanoseconds = Atomic<UInt64>(0)
    private let contradictions = Atomic<Int>(0)
    private let walltimeEndNanoseconds = Atomic<UInt64>(0)
    private let tokensPerSecondBits = Atomic<UInt64>(0)
    /// Seconds, as the bits of a double.
    private let roundTripBits = Atomic<UInt64>(0)

    /// The time to first byte of streamed responses there.
    public let firstByte: FirstByteTime

    /// For a local model with a pool, each server has a tracker of its own instead.
    public let cache = CacheTracker()
    public let trackRecord = Locked(TrackRecord())

    public init() { firstByte = FirstByteTime() }

    /// Applies a report made at `now` (monotonic nanoseconds). A report older than the current one is ignored.
    public func update(slots: Int, running: Int, waiting: Int, now: UInt64) {
        guard now >= reportReceivedAt.load(ordering: .relaxed) else { return }
        slotCount.store(Self.clamped(slots), ordering: .relaxed)
        runningCount.store(Self.clamped(running), ordering: .relaxed)
        waitingCount.store(Self.clamped(waiting), ordering: .relaxed)
        reportReceivedAt.store(now, ordering: .relaxed)
        sentSinceReport.store(0, ordering: .relaxed)
    }

    /// Applies a report on prompts by the same rule: gossip reaches the routing view later than a response does.
    package func update(_ report: WorkReport, now: UInt64) {
        work.withLock { if now >= $0.at { $0 = (report, now, 0) } }
    }

    /// Records that this node has sent a prompt there.
    package func addPrompt(newTokens: Double) { work.withLock { $0.sentTokens += newTokens } }

    /// What a prompt would meet there, by the reports and by what this node has sent since.
    func outlook(for prompt: PromptPrefixes, at load: Sample, now: UInt64) -> Outlook {
        let (report, reportedAt, sentTokens) = work.withLock { $0 }
        let servers = Double(report.servers)
        var outlook = cache.outlook(for: prompt)
        outlook.readingSpeed = report.readingSpeed
        outlook.crowd = Double(max(load.taken, ownCount.load(ordering: .relaxed))) / servers
        // It gets the least busy server, unless it pays to wait for one that has it cached.
        let meanTokens = (report.leastTokens + report.otherTokens * (servers - 1)) / servers
        let reportedTokens = min(meanTokens, report.leastTokens + outlook.cachedTokens)
        let readTokens = (now - min(reportedAt, now)).dispatchSeconds * outlook.boundedSpeed
        outlook.unreadTokens = max(reportedTokens - readTokens, 0) + sentTokens / servers
        return outlook
    }

    /// Converts untrusted seconds from a peer, which may be any value including NaN.
    public static func nanoseconds(_ seconds: Double) -> UInt64 { seconds > 0 ? UInt64(min(seconds, 1e8) * 1e9) : 0 }

    /// Clamps an untrusted count from a peer, so that sums cannot overflow.
    private static func clamped(_ count: Int) -> Int { min(max(count, 0), 999_999) }

    /// Sets the counts from this node's own gate, which are exact and never stale.
    package func set(slots: Int, running: Int, waiting: Int) {
        slotCount.store(slots, ordering: .relaxed)
        runningCount.store(running, ordering: .relaxed)
        waitingCount.store(waiting, ordering: .relaxed)
        reportReceivedAt.store(.max, ordering: .relaxed)
    }

    /// Whether several requests run or wait there.
    package var isShared: Bool { runningCount.load(ordering: .relaxed) + waitingCount.load(ordering: .relaxed) > 1 }

    /// Records that this node sent a request there.
    ///
    /// - Parameter now: monotonic nanoseconds.
    public func recordStart(now: UInt64 = 0) {
        if failureCount.load(ordering: .relaxed) > 0 { triedNanoseconds.store(now, ordering: .relaxed) }
        sentSinceReport.add(1, ordering: .relaxed)
        ownCount.add(1, ordering: .relaxed)
    }

    /// Records that a request has ended.
    ///
    /// - Parameter reported: whether its response carried a load report, which counted it as running. Otherwise it was counted as sent.
    public func ended(reported: Bool) {
        Self.decrement(ownCount)
        if ownCount.load(ordering: .relaxed) == 0 { work.withLock { $0.sentTokens = 0 } }
        if reported { Self.decrement(runningCount) } else { Self.decrement(sentSinceReport) }
    }

    /// Stops at zero, because a report may have reset the count in the meantime.
    private static func decrement(_ counter: borrowing Atomic<Int>) {
        var value = counter.load(ordering: .relaxed)
        while value > 0 {
            let (exchanged, original) = counter.weakCompareExchange(expected: value, desired: value - 1, ordering: .relaxed)
            if exchanged { return }
            value = original
        }
    }

    /// Records that the candidate was unreachable or failed before the first byte.
    ///
    /// Attempts that began before the last failure share its cause and are not counted again. One crash that ends twenty requests is one failure,
    /// and no reason for a minute of backoff.
    ///
    /// - Parameter startedAt: when the attempt started, in monotonic nanoseconds. Defaults to `now`.
    public func failed(now: UInt64, startedAt: UInt64? = nil) {
        let startedAt = startedAt ?? now
        var last = failedNanoseconds.load(ordering: .relaxed)
        while last == 0 || startedAt >= last {
            let (exchanged, original) = failedNanoseconds.compareExchange(
                expected: last, desired: now, ordering: .relaxed)
            if exchanged {
                failureCount.add(1, ordering: .relaxed)
                return
            }
            last = original
        }
    }

    /// Records a successful response.
    ///
    /// - Parameter now: monotonic nanoseconds.
    public func succeeded(now: UInt64) {
        answeredNanoseconds.store(now, ordering: .relaxed)
        contradictions.store(0, ordering: .relaxed)
        failureCount.store(0, ordering: .relaxed)
        failedNanoseconds.store(0, ordering: .relaxed)
    }

    /// When the last successful response ended, in monotonic nanoseconds, or 0 if there was none.
    public var answeredAt: UInt64 { answeredNanoseconds.load(ordering: .relaxed) }

    /// Records a rejection that carried a load report. Repeated rejections while reporting free slots count as a failure.
    ///
    /// - Parameter startedAt: as for `failed`.
    public func refused(now: UInt64, startedAt: UInt64? = nil) {
        guard sample().free > 0 else { return contradictions.store(0, ordering: .relaxed) }
        guard contradictions.add(1, ordering: .relaxed).newValue >= Self.maxContradictions else { return }
        failed(now: now, startedAt: startedAt)
    }

    static let maxContradictions = 3

    /// Stores the reported end of the job and the generation speed.
    ///
    /// - Parameters:
    ///   - walltimeEnds: monotonic nanoseconds, or nil if unknown.
    ///   - tokensPerSecond: the speed of one response.
    public func learn(walltimeEnds: UInt64?, tokensPerSecond: Double?) {
        walltimeEndNanoseconds.store(walltimeEnds.map { max($0, 1) } ?? 0, ordering: .relaxed)
        let speed = tokensPerSecond.map { $0.isFinite ? min(max($0, 0), 1e6) : 0 } ?? 0
        tokensPerSecondBits.store(speed.bitPattern, ordering: .relaxed)
    }

    /// A report that is younger than this needs no probe.
    static let freshNanoseconds: UInt64 = 250_000_000
    /// Backoff after an unanswered probe.
    static let probeBackoffNanoseconds: UInt64 = 30_000_000_000

    func isProbeDue(now: UInt64) -> Bool {
        let receivedAt = reportReceivedAt.load(ordering: .relaxed)
        return now >= nextProbeNanoseconds.load(ordering: .relaxed) && now > receivedAt
            && now - receivedAt > Self.freshNanoseconds
    }

    /// - Returns: false if another event loop has just started a probe.
    func beginProbe(now: UInt64) -> Bool {
        nextProbeNanoseconds.exchange(now &+ Self.probeBackoffNanoseconds, ordering: .relaxed) <= now
    }

    package func probeAnswered(slots: Int, running: Int, waiting: Int, now: UInt64) {
        update(slots: slots, running: running, waiting: waiting, now: now)
        nextProbeNanoseconds.store(0, ordering: .relaxed)
    }

    /// Sets the round-trip time to the node.
    public func setRoundTrip(seconds: Double) {
        roundTripBits.store((seconds > 0 ? min(seconds, 60) : 0).bitPattern, ordering: .relaxed)
    }

    public func sample() -> Sample {
        let late = firstByte.lateness
        return Sample(
            slots: slotCount.load(ordering: .relaxed), running: runningCount.load(ordering: .relaxed),
            waiting: waitingCount.load(ordering: .relaxed), sentSince: sentSinceReport.load(ordering: .relaxed),
            heard: reportReceivedAt.load(ordering: .relaxed), failed: failedNanoseconds.load(ordering: .relaxed),
            roundTripSeconds: Double(bitPattern: roundTripBits.load(ordering: .relaxed)),
            failures: failureCount.load(ordering: .relaxed), tried: triedNanoseconds.load(ordering: .relaxed),
            walltimeEnds: walltimeEndNanoseconds.load(ordering: .relaxed),
            tokensPerSecond: Double(bitPattern: tokensPerSecondBits.load(ordering: .relaxed)), lateSeconds: late.seconds,
            lateAt: late.at)
    }

    /// A snapshot of the load.
    public struct Sample: Sendable, Equatable, Codable {
        public var slots: Int
        public var running: Int
        public var waiting: Int
        /// Requests this node sent there since the report.
        public var sentSince: Int
        /// Time of the last report in monotonic nanoseconds, or 0 if there was none.
        public var heard: UInt64
        /// Time of the last failure in monotonic nanoseconds, or 0 if there was none since the last success.
        public var failed: UInt64
        /// The round-trip time, or 0 if it was not measured.
        public var roundTripSeconds: Double
        /// Number of consecutive failures.
        public var failures: Int
        /// When a request was last sent despite failures, in monotonic nanoseconds.
        public var tried: UInt64
        /// End of the job in monotonic nanoseconds, or 0 if unknown.
        public var walltimeEnds: UInt64
        /// Generation speed of one response, or 0 if unknown.
        public var tokensPerSecond: Double
        /// Recent time to first byte, excluding prompt processing.
        public var lateSeconds: Double
        /// When `lateSeconds` was measured, in monotonic nanoseconds, or 0 if never.
        public var lateAt: UInt64
        /// What one request would meet there. Nil if that has no prompt to compare, and in receipts of older versions.
        public var outlook: Outlook?

        public init(
            slots: Int, running: Int, waiting: Int, sentSince: Int = 0, heard: UInt64 = 0, failed: UInt64 = 0,
            roundTripSeconds: Double = 0, failures: Int = 0, tried: UInt64 = 0,
            walltimeEnds: UInt64 = 0, tokensPerSecond: Double = 0, lateSeconds: Double = 0,
            lateAt: UInt64 = 0
        ) {
            self.slots = slots
            self.running = running
            self.waiting = waiting
            self.sentSince = sentSince
            self.heard = heard
            self.failed = failed
            self.roundTripSeconds = roundTripSeconds
            self.failures = failures
            self.tried = tried
            self.walltimeEnds = walltimeEnds
            self.tokensPerSecond = tokensPerSecond
            self.lateSeconds = lateSeconds
            self.lateAt = lateAt
        }

        /// The requests that run or wait there, or are on their way.
        var taken: Int { running + waiting + sentSince }

        /// A negative value is the length of the queue.
        public var free: Int { slots - taken }
    }
}

extension LiveLoad.Sample {
    /// The age of the load report, or nil if there was none. This node's own load has age 0.
    public func ageSeconds(now: UInt64) -> Double? {
        if heard == 0 { return nil }
        return heard >= now ? 0 : Double(now - heard) / 1e9
    }
}
