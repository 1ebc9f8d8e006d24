import Base

/// Keeps the suspects at one server apart, so that its next crash points to one of them. A suspect is a request under which another server has died.
///
/// A request that crashed a server after 2 s will crash the next after about as long. So it needs the server to itself, among suspects, only for a
/// critical period: 4 s in this example. Times are in monotonic nanoseconds.
public struct SuspectRuns: Sendable {
    private struct Run {
        let request: RequestFingerprint
        let criticalUntil: UInt64
        /// Until it is sent, it cannot cause a crash.
        var isSent = false
    }

    private struct Crash {
        let at: UInt64
        let accused: Set<RequestFingerprint>
    }

    /// The critical period is one and a half times the earlier run, and this margin.
    private static let margin: UInt64 = 1_000_000_000
    /// How long a suspect keeps new lines of batches away. A batch with one fatal line often has more, and the suspect would be blamed for those.
    private static let maxBatchDelay: UInt64 = 10_000_000_000
    /// After this long without a new suspect, none is waiting any more.
    private static let lull: UInt64 = 10_000_000_000

    private var runs: [Run] = []
    private var lastCrash: Crash?
    private var lastArrival: UInt64 = 0
    /// When a suspect was last sent to the server.
    private var lastSentAt: UInt64 = 0
    /// Since when suspects have had to wait for each other.
    private var congestedSince: UInt64?
    private(set) var delaysBatchesUntil: UInt64 = 0

    /// Lets a suspect run if it is its turn. Each success must be balanced by one `remove`.
    ///
    /// - Parameter patience: how long suspects take turns. A crash with hundreds of requests must not delay them for an hour, so they then run
    ///   together. Those that see a second crash that way never do so again.
    public mutating func admit(_ request: RequestFingerprint, _ record: CrashRecord, patience: UInt64, now: UInt64) -> Bool {
        if now > lastArrival + Self.lull { congestedSince = nil }
        lastArrival = now
        let period = record.runNanoseconds + record.runNanoseconds / 2 + Self.margin
        let needsWholeRun = record.count > 1
        if let occupiedUntil = runs.map(\.criticalUntil).max(), occupiedUntil > now {
            let since = congestedSince ?? now
            congestedSince = since
            guard now >= since + patience, !needsWholeRun, occupiedUntil != .max else { return false }
        } else {
            delaysBatchesUntil = now + min(period, Self.maxBatchDelay)
        }
        runs.append(Run(request: request, criticalUntil: needsWholeRun ? .max : now + period))
        return true
    }

    public mutating func didSend(_ request: RequestFingerprint, now: UInt64) {
        lastSentAt = now
        if let index = runs.firstIndex(where: { $0.request == request && !$0.isSent }) { runs[index].isSent = true }
    }

    public mutating func remove(_ request: RequestFingerprint) {
        if let index = runs.firstIndex(where: { $0.request == request }) { runs.remove(at: index) }
        if runs.isEmpty { delaysBatchesUntil = 0 }
    }

    /// Whether a request reached the server after the last suspect, or so shortly before that its own critical period had not ended.
    public func isNewcomer(sentAt: UInt64) -> Bool { sentAt + Self.margin > lastSentAt }

    /// The suspects that may have caused a crash: those in their critical period or, without any, all. Every request of one crash gets the same answer.
    ///
    /// - Parameter sentAt: when the request that asks was sent to the server.
    public mutating func accused(ofCrashAfter sentAt: UInt64, now: UInt64) -> Set<RequestFingerprint> {
        if let lastCrash, lastCrash.at >= sentAt { return lastCrash.accused }
        let sent = runs.filter(\.isSent)
        let critical = sent.filter { $0.criticalUntil > now }
        let accused = Set((critical.isEmpty ? sent : critical).map(\.request))
        lastCrash = Crash(at: now, accused: accused)
        return accused
    }
}

extension InferenceServer {
    @inline(never)
    public func delaysBatches(now: UInt64) -> Bool { suspects.withLock { $0.delaysBatchesUntil > now } }
}
