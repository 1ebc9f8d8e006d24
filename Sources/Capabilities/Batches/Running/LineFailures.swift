/// Counts the failures of a batch's lines at servers that are alive, and tells a line's own fault from a server that fails everything.
///
/// A line is at fault if another that was sent later is answered after it has failed. Without such evidence it is blamed only while few lines fail.
/// Times are in monotonic nanoseconds.
struct LineFailures {
    private struct Line {
        var count = 0
        var sentAt: UInt64
        /// How many lines had been answered when it failed.
        var answersBefore: Int
        var isAtFault = false
    }

    /// How often servers may fail a line. The last response is final.
    static let maxAttempts = 6
    /// If this many lines fail and none is answered, the servers are at fault.
    static let outageLines = 8

    private var lines: [Int: Line] = [:]
    private var answers = 0
    /// When the latest of the answered lines was sent.
    private var latestAnswerSentAt: UInt64 = 0
    /// The lines that have failed since the last answer without being known to be at fault, up to `outageLines`.
    private var streak: Set<Int> = []

    var isOutage: Bool { streak.count >= Self.outageLines }

    func count(of line: Int) -> Int { lines[line]?.count ?? 0 }

    /// Whether another failure would be the line's own.
    func blames(_ line: Int) -> Bool { !isOutage || isAtFault(line) }

    func isAtFault(_ line: Int) -> Bool {
        guard let failed = lines[line] else { return false }
        return failed.isAtFault || answers > failed.answersBefore && latestAnswerSentAt > failed.sentAt
    }

    mutating func recordAnswer(sentAt: UInt64) {
        answers += 1
        latestAnswerSentAt = max(latestAnswerSentAt, sentAt)
        streak.removeAll()
    }

    mutating func recordFailures(_ count: Int, of line: Int, sentAt: UInt64) {
        let isAtFault = isAtFault(line)
        lines[line] = Line(count: self.count(of: line) + count, sentAt: sentAt, answersBefore: answers, isAtFault: isAtFault)
        guard !isAtFault else { return }
        if !isOutage { streak.insert(line) }
        guard isOutage else { return }
        for innocent in streak.union([line]) { lines[innocent] = nil }
    }

    mutating func remove(_ line: Int) {
        lines[line] = nil
        if !isOutage { streak.remove(line) }
    }
}
