import Gossip

/// The prompt work at another node's servers: its last report, plus what this node has sent since, minus what they have had time to read.
struct ReportedWork {
    /// The time over which reports are averaged, in nanoseconds.
    private static let averagingNanoseconds = 20e9
    /// Age at which a report has half its weight, in nanoseconds.
    private static let halfLifeNanoseconds = 2e9

    private(set) var report: WorkReport
    /// In monotonic nanoseconds.
    private var reportedAt: UInt64
    private var updatedAt: UInt64
    /// The mean of the reports' `leastTokens`.
    private var typicalTokens = 0.0

    init(_ report: WorkReport, after earlier: ReportedWork?, now: UInt64) {
        self.report = report
        reportedAt = now
        updatedAt = now
        guard let earlier else { return }
        let elapsed = Double(now - min(earlier.reportedAt, now))
        let weight = elapsed / (elapsed + Self.averagingNanoseconds)
        typicalTokens = earlier.typicalTokens + (report.leastTokens - earlier.typicalTokens) * weight
    }

    mutating func advance(to now: UInt64, tokensPerSecond: Double) {
        guard now > updatedAt else { return }
        let read = Double(now - updatedAt) * 1e-9 * tokensPerSecond
        report.leastTokens = max(report.leastTokens - read, 0)
        report.otherTokens = max(report.otherTokens - read, 0)
        updatedAt = now
    }

    /// Gives a prompt to the server with the least work, which may then change places with one of the others.
    mutating func add(tokens: Double) {
        let loaded = report.leastTokens + tokens
        if report.servers > 1, loaded > report.otherTokens {
            report.leastTokens = report.otherTokens
            report.otherTokens += (loaded - report.otherTokens) / Double(report.servers - 1)
        } else {
            report.leastTokens = loaded
        }
    }

    /// The tokens that a request would wait for. Any of the servers may be the one that has it cached. Other nodes send requests too, so an old
    /// report gives way to what is typical.
    func waitingTokens(cachedTokens: Double, now: UInt64) -> Double {
        let mean = (report.leastTokens + report.otherTokens * Double(report.servers - 1)) / Double(report.servers)
        let age = Double(now - min(reportedAt, now))
        return max(min(mean, report.leastTokens + cachedTokens), typicalTokens * age / (age + Self.halfLifeNanoseconds))
    }
}
