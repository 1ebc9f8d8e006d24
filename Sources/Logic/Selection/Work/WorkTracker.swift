import Base
import Gossip

/// What this node knows of the work at one place: its cache, the prompts that wait, and its speed. A place is a model at one of this node's
/// servers, or at another node. All workers share it.
public final class WorkTracker: Sendable {
    fileprivate struct State {
        var cache = CacheModel()
        var queue = ReadingQueue()
        var speed = ServerSpeed()
        /// Nil unless the place is another node, and has reported its work.
        var reported: ReportedWork?
        /// This node's requests there, and when it sent the last, in monotonic nanoseconds.
        var running = 0
        var lastSentAt: UInt64?
        /// When an answer last began there.
        var lastAnswerAt: UInt64 = 0
        var hasReportedCachedTokens = false
        /// Its part of the requests that have a slot and wait at this node, and the uncached tokens of a typical prompt.
        var queuedRequests = 0.0
        var meanUncachedTokens = 0.0
        /// The expected wait of the last of those requests, and that for the server's KV memory.
        var queueSeconds = 0.0
        var memoryWaitSeconds = 0.0
        var outside = OutsideLoad()
        /// More than one if the place is a cluster behind one address.
        var serverCount = 1
        var trial = SpeedTrial()
        /// The recent mean of `running`.
        var meanRunning = MovingMean(lifetimeSeconds: 5)
        private var advancedAt: UInt64 = 0

        /// The prompt tokens that wait for one of this node's servers, there and at the node. Any other wait counts as the tokens that the
        /// server would read in that time.
        var waitingTokens: Double {
            let tokensPerSecond = speed.reading ?? ServerSpeed.typicalReading
            let atNode = max(queuedRequests * meanUncachedTokens, queueSeconds * tokensPerSecond)
            let ofOthers = Double(outside.waiting) * max(meanUncachedTokens, WorkTracker.minOutsidePromptTokens)
            return queue.tokens + atNode + ofOthers + memoryWaitSeconds * tokensPerSecond
        }

        var readingSpeed: Double? { reported?.report.readingSpeed ?? speed.reading }

        mutating func advance(to now: UInt64) {
            let tokensPerSecond = readingSpeed ?? WorkTracker.slowReading
            queue.advance(to: now, tokensPerSecond: tokensPerSecond)
            reported?.advance(to: now, tokensPerSecond: tokensPerSecond)
            guard now > advancedAt else { return }
            let seconds = Double(now - advancedAt) * 1e-9
            advancedAt = now
            meanRunning.advance(bySeconds: seconds, towards: Double(running))
        }

        private func idleTime(now: UInt64) -> UInt64 {
            guard let lastSentAt, waitingTokens == 0 else { return 0 }
            return now - min(max(lastSentAt, lastAnswerAt), now)
        }

        /// Another node doubts its own speed, and then leaves it out of its reports. An older one does not, so its speed is doubted by its age.
        func isTrialDue(now: UInt64) -> Bool {
            let idleTime = idleTime(now: now)
            guard reported?.report.readingSpeed == nil else { return idleTime > SpeedTrial.confirmationLifetime }
            return waitingTokens == 0 && trial.isDue(confirmations: speed.readingConfirmations, idleTime: idleTime)
        }

        func isTrialDueForOthers(now: UInt64) -> Bool {
            SpeedTrial.isDueForOthers(confirmations: speed.readingConfirmations, idleTime: idleTime(now: now))
        }

        func hasSent(within nanoseconds: UInt64, now: UInt64) -> Bool { lastSentAt.map { now < $0 &+ nanoseconds } ?? false }
    }

    /// Until its speed is measured, a place is trusted to read only this many tokens a second.
    private static let slowReading = 500.0
    /// The expected wait for memory begins at this share of it, and grows to the maximum when it is full.
    private static let tightMemoryShare = 0.6
    private static let maxMemoryWaitSeconds = 1.0
    /// Another client's prompt counts as at least this long.
    private static let minOutsidePromptTokens = 1000.0
    /// A gossiped report may be this old when it arrives, in nanoseconds.
    private static let gossipDelay: UInt64 = 10_000_000_000

    /// The weight of the newest prompt in the mean length.
    private static let promptWeight = 0.2

    fileprivate let state = Locked(State())

    public init() {}

    /// What a prompt would meet there now.
    public func outlook(for prompt: PromptPrefixes, now: UInt64) -> Outlook {
        state.withLock { state in
            state.advance(to: now)
            state.trial.didConsider()
            let match = state.cache.match(prompt)
            let outside = Double(state.outside.running)
            let servers = Double(state.serverCount)
            return Outlook(
                match: match,
                waitingTokens: state.reported?.waitingTokens(cachedTokens: match.expectedTokens, now: now)
                    ?? state.waitingTokens,
                readingSpeed: state.readingSpeed, writingSpeed: state.reported?.report.writingSpeed ?? state.speed.writing,
                isSpeedDoubted: state.isTrialDue(now: now),
                meanAnswerTokens: state.speed.meanAnswerTokens,
                running: (Double(state.running) + outside) / servers,
                meanRunning: (state.meanRunning.value + outside) / servers,
                youngestSeconds: state.running > 0 ? Double(now - min(state.lastSentAt ?? now, now)) * 1e-9 : 0,
                reportedServers: state.reported?.report.servers)
        }
    }

    /// The tokens of a prompt that are expected in its cache.
    ///
    /// - Parameter isContested: whether the prompt's user may have more conversations than the cache holds.
    public func cachedTokens(of prompt: PromptPrefixes, isContested: Bool) -> Double {
        state.withLock { $0.cache.match(prompt, isContested: isContested).expectedTokens }
    }

    /// Records that a request is sent there. The caller must `end` the result.
    ///
    /// - Parameter isStream: whether its answer will begin as soon as the prompt is read.
    public func begin(_ prompt: PromptPrefixes, isStream: Bool, now: UInt64) -> TrackedRequest {
        let start = state.withLock { state in
            state.advance(to: now)
            let match = state.cache.match(prompt)
            let uncached = max(prompt.tokens - match.expectedTokens, 0)
            let ahead = state.queue.tokens
            let isTrial = state.isTrialDue(now: now) || state.isTrialDueForOthers(now: now)
            let hasOutsideQueue = state.outside.waiting > 0
            state.trial.didChoose()
            state.cache.insert(prompt, uncachedTokens: uncached)
            state.reported?.add(tokens: uncached)
            state.meanUncachedTokens += (uncached - state.meanUncachedTokens) * Self.promptWeight
            state.running += 1
            state.lastSentAt = now
            let id = state.queue.append(tokens: uncached, isStream: isStream)
            return TrackedRequest.Start(
                id: id, match: match, tokensAhead: ahead, tokensRead: state.cache.tokensRead, at: now, isTrial: isTrial,
                hasOutsideQueue: hasOutsideQueue)
        }
        return TrackedRequest(prompt, at: self, start, isStream: isStream)
    }

    /// Sets how many requests wait at this node until the place can begin them, and how long that is expected to take.
    public func setQueue(requests: Double, seconds: Double = 0) {
        state.withLock { state in
            state.queuedRequests = requests
            state.queueSeconds = seconds
        }
    }

    /// Applies one poll of a server of this node.
    ///
    /// - Parameter ownRequests: those that this node has there, for any model. Nil if it is unknown how many the server makes of them.
    public func observe(_ report: (running: Int, waiting: Int)?, ownRequests: Int?) {
        state.withLock { $0.outside.observe(report, ownRequests: ownRequests) }
    }

    /// Applies what a server of this node says of its KV memory.
    ///
    /// - Parameters:
    ///   - usedShare: the part that running requests hold. The cache has the rest.
    ///   - tokens: its size; nil if it is unknown.
    public func observeMemory(usedShare: Double, tokens: Double?) {
        let tightness = max(usedShare - Self.tightMemoryShare, 0) / (1 - Self.tightMemoryShare)
        state.withLock { state in
            state.memoryWaitSeconds = tightness * Self.maxMemoryWaitSeconds
            state.cache.setSize(tokens: tokens.map { $0 * (1 - usedShare) })
        }
    }

    public func setServerCount(_ count: Int) { state.withLock { $0.serverCount = max(count, 1) } }

    public var hasMeasuredSpeed: Bool { state.withLock { $0.speed.reading != nil } }

    public var outsideLoad: OutsideLoad { state.withLock { $0.outside } }

    /// Call this when the place has stopped. Its successor starts with an empty cache, and may run on other hardware.
    public func forget() {
        state.withLock { state in
            state.cache = CacheModel()
            state.speed = ServerSpeed()
            state.reported = nil
            state.hasReportedCachedTokens = false
        }
    }

    // MARK: Reports

    /// Applies a report that came with a response.
    public func apply(_ report: WorkReport, now: UInt64) {
        state.withLock { $0.reported = ReportedWork(report, after: $0.reported, now: now) }
    }

    /// Applies a gossiped report, unless it may lack requests of this node.
    public func apply(gossiped report: WorkReport, now: UInt64) {
        state.withLock { state in
            guard !state.hasSent(within: Self.gossipDelay, now: now) else { return }
            state.reported = ReportedWork(report, after: state.reported, now: now)
        }
    }

    /// The report on a model's servers; nil if there are none.
    public static func report(on servers: some Collection<WorkTracker>, now: UInt64) -> WorkReport? {
        guard !servers.isEmpty else { return nil }
        var least = Double.infinity
        var total = 0.0
        var serverCount = 0
        var reading = Mean()
        // One slow server must not set the speed of another that was not tried.
        var isAnyDoubted = false
        var writing = Mean()
        for server in servers {
            server.state.withLock { state in
                state.advance(to: now)
                least = min(least, state.waitingTokens)
                total += state.waitingTokens
                serverCount += state.serverCount
                if state.speed.reading == nil || state.isTrialDueForOthers(now: now) { isAnyDoubted = true }
                reading.add(state.speed.reading)
                writing.add(state.speed.writing)
            }
        }
        // A cluster's speed is that of all its servers together, so each of them counts with all its prompts.
        let others = servers.count > 1 ? (total - least) / Double(servers.count - 1) : 0
        return WorkReport(
            servers: serverCount, leastTokens: least, otherTokens: serverCount > 1 ? max(others, least) : 0,
            readingSpeed: isAnyDoubted ? nil : reading.value, writingSpeed: writing.value)
    }

    /// The mean of the values that are known.
    private struct Mean {
        private var sum = 0.0
        private var count = 0.0

        var value: Double? { count > 0 ? sum / count : nil }

        mutating func add(_ value: Double?) {
            guard let value else { return }
            sum += value
            count += 1
        }
    }
}

/// One request at one place, from which its `WorkTracker` learns.
public final class TrackedRequest {
    fileprivate struct Start {
        let id: Int
        let match: CacheModel.Match
        /// The prompt tokens that the place had to read first.
        let tokensAhead: Double
        /// `CacheModel.tokensRead` with this prompt.
        let tokensRead: UInt32
        /// In monotonic nanoseconds.
        let at: UInt64
        /// Whether it is sent because the place's speed is doubted.
        let isTrial: Bool
        /// The wait behind other clients' requests says nothing of the speed.
        let hasOutsideQueue: Bool
    }

    /// The counts in a response. Each is nil if it is missing.
    public struct Usage {
        let promptTokens: Int?
        let cachedTokens: Int?
        let answerTokens: Int?

        public init(promptTokens: Int? = nil, cachedTokens: Int? = nil, answerTokens: Int? = nil) {
            self.promptTokens = promptTokens
            self.cachedTokens = cachedTokens
            self.answerTokens = answerTokens
        }
    }

    private let prompt: PromptPrefixes
    private let tracker: WorkTracker
    private let start: Start
    private let isStream: Bool
    private var answerBeganAt: UInt64?
    /// Some servers read prompts side by side. The wait of one that has overtaken another says nothing of their speed.
    private var hasOvertaken = false

    fileprivate init(_ prompt: PromptPrefixes, at tracker: WorkTracker, _ start: Start, isStream: Bool) {
        self.prompt = prompt
        self.tracker = tracker
        self.start = start
        self.isStream = isStream
    }

    /// Records the first token of a stream, or the arrival of a whole answer. Further calls do nothing.
    public func answerBegan(now: UInt64) {
        guard answerBeganAt == nil else { return }
        answerBeganAt = now
        tracker.state.withLock { state in
            state.advance(to: now)
            state.lastAnswerAt = now
            hasOvertaken = state.queue.hasStream(before: start.id)
            state.queue.remove(start.id, wasRead: true)
        }
    }

    /// Call this once.
    public func end(_ usage: Usage = Usage(), now: UInt64) {
        tracker.state.withLock { state in
            state.running -= 1
            guard let answerBeganAt else {
                state.queue.remove(start.id, wasRead: false)
                return state.cache.remove(prompt, beyond: start.match)
            }
            state.cache.release(prompt, heldSince: start.tokensRead)
            let read = start.tokensAhead + prompt.tokens - learnCachedTokens(from: usage, &state)
            let written = Double(usage.answerTokens ?? 0)
            let waited = Double(answerBeganAt - min(start.at, answerBeganAt)) * 1e-9
            let showsSpeed = !hasOvertaken && !start.hasOutsideQueue
            if isStream {
                if showsSpeed { state.speed.addReading(tokens: read, seconds: waited, isTrial: start.isTrial) }
                state.speed.addWriting(tokens: written, seconds: Double(now - min(answerBeganAt, now)) * 1e-9)
            } else if usage.answerTokens != nil, showsSpeed {
                let seconds = Double(now - min(start.at, now)) * 1e-9
                state.speed.addWhole(promptTokens: read, answerTokens: written, seconds: seconds, isTrial: start.isTrial)
            }
        }
    }

    /// - Returns: the cached tokens as the server has reported them, or else as predicted.
    private func learnCachedTokens(from usage: Usage, _ state: inout WorkTracker.State) -> Double {
        if usage.cachedTokens ?? 0 > 0 { state.hasReportedCachedTokens = true }
        // Some servers leave out a count of zero.
        guard let cached = usage.cachedTokens ?? (state.hasReportedCachedTokens ? 0 : nil), let all = usage.promptTokens,
            all > 0
        else { return start.match.expectedTokens }
        let tokens = prompt.tokens * min(Double(cached) / Double(all), 1)
        state.cache.learn(cachedTokens: tokens, of: prompt, predicted: start.match)
        return tokens
    }
}
