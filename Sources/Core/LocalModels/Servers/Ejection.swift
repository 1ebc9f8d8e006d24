import Base

/// Decides from requests, not from health checks, whether a server of a pool is left out (after Envoy's outlier detection).
///
/// An ejected server gets one request as a test after 8 s, then after 16, 32 and every 64 s. Any complete answer ends the ejection. Times are in
/// monotonic nanoseconds.
struct Ejection: Sendable, Equatable {
    /// Failures in a row that eject a server.
    static let maxFailures = 3

    private var failures = 0
    private var pause = Backoff<UInt64>(first: 8_000_000_000, limit: 64_000_000_000)
    /// When the next test is due; nil unless the server is ejected.
    private var testAt: UInt64?
    /// When the server was last found to hang.
    private(set) var hungAt: UInt64?
    /// When the first request that is overdue there was sent, and whether another request is to show if that one is merely slow.
    private var firstOverdue: UInt64?
    private var needsSecondOpinion = false

    var isEjected: Bool { testAt != nil }

    mutating func onAnswer() { self = Ejection() }

    mutating func onFailure(now: UInt64) {
        failures += 1
        if failures >= Self.maxFailures { eject(now: now) }
    }

    mutating func onHang(now: UInt64) {
        hungAt = now
        eject(now: now)
    }

    private mutating func eject(now: UInt64) { testAt = testAt ?? now + pause.next() }

    /// Notes a request whose response is overdue, though it may just be long.
    ///
    /// - Parameter isAlone: whether the server has no other request.
    /// - Returns: whether another one is overdue too.
    mutating func onOverdue(sentAt: UInt64, isAlone: Bool) -> Bool {
        guard let firstOverdue else {
            firstOverdue = sentAt
            needsSecondOpinion = isAlone
            return false
        }
        return firstOverdue != sentAt
    }

    func isTestDue(now: UInt64) -> Bool { testAt.map { now >= $0 } ?? needsSecondOpinion }

    /// The test counts as failed until it is answered.
    mutating func onTest(now: UInt64) {
        needsSecondOpinion = false
        guard isEjected else { return }
        testAt = now + pause.next()
    }
}
