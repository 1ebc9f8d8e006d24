/// Decides when one server gets its next request: when it can begin it soon. It performs no I/O. Times are in monotonic nanoseconds.
///
/// A server's own queue knows nothing of users or batches. So the server gets only as many unread prompts as keep it busy, and no more
/// requests than its memory holds. All others wait at the node, where they take turns. Where the node lacks evidence, it keeps the server busy.
public struct ServerPace: Sendable {
    /// A request as it is sent.
    public struct Request: Sendable {
        /// The tokens of its prompt that are not known to be cached.
        public var tokens: Double
        /// False if the prompt was not compared with earlier ones, so that most of it may be cached.
        public var isCompared: Bool
        public var isStream: Bool
        public var isRow: Bool

        public init(tokens: Double, isCompared: Bool = true, isStream: Bool, isRow: Bool = false) {
            self.tokens = tokens
            self.isCompared = isCompared
            self.isStream = isStream
            self.isRow = isRow
        }
    }

    /// What is remembered of a request until it ends.
    public struct Ticket: Sendable {
        fileprivate let request: Request
        fileprivate let sentAt: UInt64
        /// The unread tokens before it: as estimated, and at most.
        fileprivate let tokensAhead: Double
        fileprivate let maxTokensAhead: Double
        /// The end of its prompt in `UnreadPrompts`; nil if it is not counted there.
        fileprivate let position: Double?
    }

    /// A server's own figures, which include the requests of others.
    public struct Report: Sendable {
        let running: Int
        let waiting: Int
        /// The share of its KV memory that running requests hold.
        let memoryShare: Double?

        public init(running: Int, waiting: Int, memoryShare: Double? = nil) {
            self.running = running
            self.waiting = waiting
            self.memoryShare = memoryShare
        }
    }

    /// The reading time that waits at a server, beyond what covers the way there and back.
    private static let queueSeconds = 0.3
    private static let minWindowTokens = 512.0
    /// The time of shorter prompts is mostly overhead.
    private static let minSampleTokens = 256.0
    private static let maxDelaySeconds = 2.0
    /// The weight of a delay that is longer than the known one.
    private static let delayWeight = 0.05
    /// The share of its memory that a server is filled to. The rest is for the answers that grow.
    private static let targetMemoryShare = 0.85
    /// Below this share, the use of memory says little about how many requests fit.
    private static let minTellingMemoryShare = 0.5
    /// A report is too old to go by after this time.
    private static let reportLifetime: UInt64 = 6_000_000_000
    /// A rate that was not needed for this long may be that of other work.
    private static let intakeLifetime: UInt64 = 10_000_000_000
    /// A queue that exceeds this node's prompts by this factor and this count is another client's.
    private static let foreignQueue = (factor: 4, count: 16)

    /// The most requests that the server may run.
    public var slots = Int.max
    /// How many requests it ran when it could take no more; nil if that has not happened.
    public private(set) var saturatedRunning: Int?

    private var prompts = UnreadPrompts()
    private var share: ChatShare
    private var reading = ServerSpeed.Rate()
    private var intake = IntakeRate()
    /// The shortest wait for a first token: the round trip, and a step.
    private var delaySeconds: Double?
    private var meanRowTokens: Double?
    /// The most requests that its memory holds, by the last report.
    private var memoryLimit = Int.max
    /// Holding requests back would only let another client pass them.
    private var hasForeignQueue = false
    private var updatedAt: UInt64 = 0
    private var reportedAt: UInt64?
    private var intakeObservedAt: UInt64 = 0
    private var sinceLastPoll = PollInterval()

    private struct PollInterval {
        var began: (at: UInt64, position: Double)?
        var wasWindowFull = false
        var wasMemoryFull = false
        var sawFirstToken = false
        var followsSaturation = false
    }

    /// - Parameter batchShare: the share of the server's time that rows get however much chat there is.
    public init(batchShare: Double) { share = ChatShare(minRowShare: batchShare) }

    public var hasChat: Bool { share.hasChat }
    public var hasRows: Bool { share.rows > 0 }
    public var isMemoryFull: Bool { running >= memoryLimit }
    private var running: Int { share.chats + share.rows }
    private var readingSpeed: Double { reading.tokensPerSecond ?? ServerSpeed.typicalReading }
    private var intakeSpeed: Double { intake.tokensPerSecond ?? readingSpeed }

    /// The reading speed by which rows get their share beside chat. Until it is measured, slow first tokens show a slow server, such as a CPU.
    private var rowSpeed: Double {
        if let measured = reading.tokensPerSecond { return measured }
        let byDelay = delaySeconds.map { Self.minSampleTokens / $0 } ?? .infinity
        return min(ServerSpeed.typicalReading, intakeSpeed, byDelay)
    }

    private var windowTokens: Double {
        max(intakeSpeed * (Self.queueSeconds + (delaySeconds ?? 0)), Self.minWindowTokens)
    }

    private func isReporting(now: UInt64) -> Bool { reportedAt.map { now < $0 &+ Self.reportLifetime } ?? false }

    private mutating func advance(to now: UInt64) {
        guard now > updatedAt else { return }
        let seconds = Double(now - updatedAt) * 1e-9
        updatedAt = now
        prompts.advance(byTokens: seconds * intakeSpeed)
        share.advance(bySeconds: seconds)
    }

    // MARK: Requests

    /// The prompt tokens that the server can take now. Any number above 0 admits a request of any length.
    public mutating func roomTokens(forRow isRow: Bool, now: UInt64) -> Double {
        advance(to: now)
        let allowed = isRow ? share.rowSeconds * rowSpeed : .infinity
        guard running < slots, allowed > 0 else { return 0 }
        guard !hasForeignQueue else { return allowed }
        if isMemoryFull, isReporting(now: now) {
            sinceLastPoll.wasMemoryFull = true
            return 0
        }
        let room = max(windowTokens - prompts.tokens, 0)
        if room == 0 { sinceLastPoll.wasWindowFull = true }
        return min(room, allowed)
    }

    /// Records that a request is sent. The caller must `end` the result.
    public mutating func begin(_ request: Request, now: UInt64) -> Ticket {
        advance(to: now)
        share.begin(isRow: request.isRow, readingSeconds: request.tokens / rowSpeed)
        if request.isRow {
            let mean = meanRowTokens ?? request.tokens
            meanRowTokens = mean + (request.tokens - mean) * Self.rowWeight
        }
        let ahead = prompts.tokens
        let maxAhead = prompts.unansweredTokens
        let isObservable = request.isStream || isReporting(now: now)
        let position = isObservable ? prompts.append(tokens: request.tokens, isStream: request.isStream) : nil
        return Ticket(request: request, sentAt: now, tokensAhead: ahead, maxTokensAhead: maxAhead, position: position)
    }

    /// Records the first token of a stream. Call it at most once for a ticket.
    public mutating func onFirstToken(of ticket: Ticket, now: UInt64) {
        guard ticket.request.isStream, let position = ticket.position else { return }
        advance(to: now)
        prompts.didAnswer(upTo: position)
        sinceLastPoll.sawFirstToken = true
        let seconds = Double(now - min(ticket.sentAt, now)) * 1e-9
        learnDelay(seconds, wasAlone: ticket.tokensAhead == 0)
        learnReading(from: ticket, seconds: seconds)
    }

    private mutating func learnReading(from ticket: Ticket, seconds: Double) {
        let expected = seconds * readingSpeed
        let tokens = ticket.tokensAhead + ticket.request.tokens
        let mayBeCached = !ticket.request.isCompared && tokens > expected
        if tokens >= Self.minSampleTokens, !mayBeCached {
            reading.add(tokens: tokens, seconds: seconds)
            return
        }
        // If the server is much slower than assumed, the prompts before this one only seemed to be read.
        let maxTokens = ticket.maxTokensAhead + ticket.request.tokens
        if maxTokens >= Self.minSampleTokens, maxTokens < expected { reading.add(tokens: maxTokens, seconds: seconds) }
    }

    private mutating func learnDelay(_ seconds: Double, wasAlone: Bool) {
        let sample = min(seconds, Self.maxDelaySeconds)
        guard let known = delaySeconds, sample > known else {
            delaySeconds = sample
            return
        }
        if wasAlone { delaySeconds = known + (sample - known) * Self.delayWeight }
    }

    public mutating func end(_ ticket: Ticket, now: UInt64) {
        advance(to: now)
        share.end(isRow: ticket.request.isRow)
        if let position = ticket.position { prompts.didAnswer(upTo: position) }
    }

    // MARK: Polls

    /// - Parameter report: nil if the server does not report its queue.
    public mutating func onPoll(_ report: Report?, now: UInt64) {
        advance(to: now)
        // Some servers hold a stream's first token back while the model thinks, or calls a tool.
        let isSilent = !sinceLastPoll.sawFirstToken
        let needsIntake = sinceLastPoll.wasWindowFull && (isSilent || prompts.hasUnconfirmedWholeAnswer)
        let waiting = report?.waiting ?? (isSilent ? 0 : prompts.unconfirmedCount)
        hasForeignQueue = waiting > Self.foreignQueue.factor * prompts.unconfirmedCount + Self.foreignQueue.count
        if report != nil || isSilent { prompts.confirm(allButNewest: waiting) }
        reportedAt = report == nil ? nil : now
        memoryLimit = report.flatMap(memoryLimit(by:)) ?? .max
        if needsIntake {
            learnIntake(now: now)
        } else if now > intakeObservedAt &+ Self.intakeLifetime {
            intake = IntakeRate()
        }
        let isSaturated = sinceLastPoll.wasMemoryFull || sinceLastPoll.wasWindowFull && (waiting > 0 || !isSilent)
        if isSaturated, sinceLastPoll.followsSaturation, running > 0 {
            saturatedRunning = running
        } else {
            saturatedRunning = saturatedRunning.map { max($0, running) }
        }
        sinceLastPoll = PollInterval(began: (now, prompts.confirmedPosition), followsSaturation: isSaturated)
    }

    /// If 120 requests fill 60 % of the memory, 50 more fit. Nodes that share a server each claim that growth, until the next poll.
    private func memoryLimit(by report: Report) -> Int? {
        guard let used = report.memoryShare, used > Self.minTellingMemoryShare else { return nil }
        let growth = Double(report.running) * (Self.targetMemoryShare / used - 1)
        return max(running + Int(growth.rounded(.up)), 1)
    }

    private mutating func learnIntake(now: UInt64) {
        guard let began = sinceLastPoll.began, now > began.at else { return }
        let delivered = (prompts.confirmedPosition - began.position) / (Double(now - began.at) * 1e-9)
        let hasQueue = prompts.tokens >= intakeSpeed * Self.queueSeconds
        intake.observe(delivered: delivered, assumed: intakeSpeed, hasQueue: hasQueue)
        intakeObservedAt = now
    }

    /// Call this when the server has stopped. Its successor may run on other hardware.
    public mutating func forget() {
        reading = ServerSpeed.Rate()
        intake = IntakeRate()
        delaySeconds = nil
        saturatedRunning = nil
    }

    // MARK: Rows beside chat

    /// Rows wait at the node for this much of a server's reading, so that it has the next when it is ready. More would only keep them from
    /// other sites.
    private static let waitingRowSeconds = 3.0
    private static let waitingRowRange = 4.0...1024.0
    /// The weight of the newest row in the mean length.
    private static let rowWeight = 0.1

    /// How many rows may wait at the node for this server.
    public var maxWaitingRows: Int {
        guard !share.hasChat, let meanRowTokens else { return Int(Self.waitingRowRange.lowerBound) }
        let rows = Self.waitingRowSeconds * intakeSpeed / max(meanRowTokens, 1)
        return Int(min(max(rows, Self.waitingRowRange.lowerBound), Self.waitingRowRange.upperBound))
    }

    /// The answers that a server for chat writes at once.
    private static let answersOfChatServer = 48.0

    /// The part of a server that its interactive requests need in order to stay fast. Summed over a pool, it is the number of servers that
    /// rows leave to them.
    public mutating func chatLoad(now: UInt64) -> Double {
        advance(to: now)
        return max(share.chatReadingShare / ChatShare.maxReadingShare, Double(share.chats) / Self.answersOfChatServer)
    }
}
