import API
import Base
import Transport

/// The state of a running batch: pending lines, in-flight lines and unwritten results. Shared by all lanes across event loops.
final class BatchRun: Sendable {
    /// A line that is to be sent.
    struct Work: Sendable {
        let position: BatchInput.Position
        let text: [UInt8]
        /// The memory of the lines that were read with it.
        var reservation: Reservation?
    }

    enum Step {
        case send(Work, queuesWhenFull: Bool)
        /// Read these lines first and pass them to `didRead`.
        case read([BatchInput.Position])
        /// There is nothing to do now: the lane ends.
        case end
    }

    /// How one attempt of a line has ended.
    struct Ending {
        var outcome: BatchLineOutcome
        /// The result as it will be written; nil if there is none yet.
        var result: (BatchRecord, [UInt8])?
        /// How often servers have failed the line, if it is `broken`.
        var failures = 1
        var wait: BatchWait?
        var didCrashServer = false
    }

    /// Results waiting to be written to disk.
    struct Results: Sendable {
        var output: [UInt8] = []
        var errors: [UInt8] = []
        fileprivate var records: [(record: BatchRecord, isError: Bool)] = []
        var isEmpty: Bool { records.isEmpty }
    }

    /// Why a batch stops trying to run, and when it is worth trying again.
    struct Pause {
        let wait: BatchWait
        let retryAt: UInt64
    }

    private struct Retry {
        let position: BatchInput.Position
        let at: UInt64
    }

    private struct InFlight {
        let work: Work
        let since: UInt64
        /// When the line was last sent.
        var sentAt: UInt64
        /// The number of lanes sending this line: two if the first was too slow.
        var lanes = 1
        /// Whether it may be waiting for a slot.
        var isQueued = false
        /// How many of its copies have ended with their server's death.
        var crashes = 0
    }

    private struct State {
        var limiter: LaneLimiter
        /// All lines in execution order; `next` indexes the first untouched one.
        let positions: [BatchInput.Position]
        var next = 0
        var ready: [Work] = []
        /// The number of lanes currently reading.
        var readers = 0
        /// Total size of the lines that are ready or in flight.
        var textBytes = 0
        var retries: [Retry] = []
        var inFlight: [Int: InFlight] = [:]
        /// Moving average of the response time, in nanoseconds; 0 if unknown.
        var averageNanoseconds: UInt64 = 0
        var failures = LineFailures()
        /// The lines under which a server has died, and those of them under which two died at once.
        var suspects: Set<Int> = []
        var convicted: Set<Int> = []
        /// When a line last got its result, and what has kept lines from theirs since.
        var progressAt: UInt64
        var obstacle: BatchWait?
        var diskObstacle: BatchWait?
        /// Whether an attempt has met `obstacle` since the run began or was resumed.
        var hasMetObstacle = false
        /// Whether servers have failed an attempt, or could not be reached.
        var hasFailedAttempt = false
        /// Whether the batch is reported as waiting.
        var isWaiting = false
        /// The number of lines without a result. `done` holds the others.
        var remaining: Int
        var done = LineSet()
        var results = Results()
        var isWriting = false
        var tally: BatchTally
        var isStopped = false
        /// Whether another owner has taken over the batch.
        var isTakenOver = false
        /// What the driver waits on while all lines are in flight.
        var laneEnd: OneShotWaiter?
    }

    /// Maximum number of lines, and of bytes, per read.
    private static let maxReadLines = 64
    private static let maxReadBytes = 1 << 18
    /// More lines are read while fewer than this many lines and bytes are ready, by at most `maxReaders` lanes at once.
    private static let lowWaterLines = 32
    private static let lowWaterBytes = 1 << 20
    private static let maxReaders = 4
    /// Maximum bytes of buffered lines and unwritten results. Above it, no new line is sent.
    static let maxBufferedBytes = 32 << 20
    /// A batch is reported as waiting after this long without a result, unless a line is running.
    static let waitingAfterNanoseconds: UInt64 = 2_000_000_000
    /// A line counts as running after this long in flight. Ending a wait takes more, since an attempt at a silent site lasts a few seconds.
    private static let runningAfterNanoseconds: UInt64 = 1_000_000_000
    private static let resumedAfterNanoseconds: UInt64 = 10_000_000_000
    private static let retryDelayNanoseconds = Backoff<UInt64>(
        first: 250_000_000, limit: 250_000_000 << LineFailures.maxAttempts)
    /// At the end of a batch, a line is sent a second time once it has taken this multiple of the average response time, and at least
    /// `minStragglerNanoseconds`.
    private static let stragglerFactor: UInt64 = 4
    static let minStragglerNanoseconds: UInt64 = 5_000_000_000

    private let state: Locked<State>
    private let variants: (any BatchVariants)?

    /// - Parameters:
    ///   - positions: the lines still to run.
    ///   - tally: the counts for finished lines.
    ///   - slots: the total slots that sites advertise; 0 if none does.
    ///   - variants: nil if any variant may answer.
    ///   - now: monotonic nanoseconds.
    init(
        _ positions: [BatchInput.Position], _ tally: BatchTally, slots: Int = 0, variants: (any BatchVariants)? = nil,
        now: UInt64
    ) {
        self.variants = variants
        state = Locked(
            State(
                limiter: LaneLimiter(slots: slots, now: now), positions: positions, progressAt: now,
                remaining: positions.count, tally: tally))
    }

    // MARK: Lanes

    /// Admits one more lane if possible. An admitted lane must call `end`.
    func begin(now: UInt64) -> Bool {
        state.withLock { state in
            guard !state.isStopped, Self.hasWork(state, now: now) else { return false }
            return state.limiter.begin(now: now)
        }
    }

    private static func hasWork(_ state: borrowing State, now: UInt64) -> Bool {
        let results = state.results.output.count + state.results.errors.count
        guard results + state.textBytes < maxBufferedBytes || state.inFlight.isEmpty && results < maxBufferedBytes else {
            return false
        }
        return !state.ready.isEmpty || shouldRead(state, now: now) || straggler(state, now: now) != nil
    }

    /// A line that delays the end of the batch: nothing else is pending and it is much slower than the others. Another site may be faster.
    private static func straggler(_ state: borrowing State, now: UInt64) -> Int? {
        guard state.next == state.positions.count, state.ready.isEmpty, state.retries.isEmpty, state.averageNanoseconds > 0
        else { return nil }
        let threshold = max(state.averageNanoseconds * stragglerFactor, minStragglerNanoseconds)
        let suspects = state.suspects
        // Each loop has its own clock, and another loop's may be ahead.
        return state.inFlight.first {
            $0.value.lanes == 1 && now > $0.value.sentAt + threshold && !suspects.contains($0.key)
        }?
        .key
    }

    /// - Parameter slots: the total slots that sites advertise now.
    func setSlots(_ slots: Int) { state.withLock { $0.limiter.setSlots(slots) } }

    func end() {
        let waiter = state.withLock { state in
            state.limiter.end()
            return state.laneEnd.take()
        }
        waiter?.grant()
    }

    /// If every open line is in flight, nothing needs to be done before a lane ends. Then this returns a waiter that is granted at that time.
    func nextLaneEnd() -> OneShotWaiter? {
        state.withLock { state in
            guard state.limiter.running > 0, state.inFlight.count == state.remaining else { return nil }
            state.laneEnd = OneShotWaiter()
            return state.laneEnd
        }
    }

    /// What a lane does next.
    func next(now: UInt64) -> Step {
        state.withLock { state in
            guard !state.isStopped, !state.limiter.mustYield(now: now), Self.hasWork(state, now: now) else { return .end }
            if let line = Self.straggler(state, now: now), let slow = state.inFlight[line] {
                state.inFlight[line]?.lanes = 2
                state.inFlight[line]?.sentAt = now
                return .send(slow.work, queuesWhenFull: false)
            }
            if !Self.shouldRead(state, now: now), let work = state.ready.popLast() {
                let isQueued = state.limiter.enterQueue(now: now)
                state.inFlight[work.position.line] = InFlight(work: work, since: now, sentAt: now, isQueued: isQueued)
                return .send(work, queuesWhenFull: isQueued)
            }
            state.readers += 1
            var chosen: [BatchInput.Position] = []
            var bytes = 0
            func take(_ position: BatchInput.Position) -> Bool {
                guard chosen.isEmpty || bytes + position.bytes.count <= Self.maxReadBytes else { return false }
                chosen.append(position)
                bytes += position.bytes.count
                return true
            }
            state.retries.removeAll { $0.at <= now && chosen.count < Self.maxReadLines && take($0.position) }
            while state.next < state.positions.count, chosen.count < Self.maxReadLines, take(state.positions[state.next]) {
                state.next += 1
            }
            return .read(chosen)
        }
    }

    /// Whether the next lane should read input.
    private static func shouldRead(_ state: borrowing State, now: UInt64) -> Bool {
        state.readers < maxReaders && state.ready.count < lowWaterLines
            && state.ready.reduce(0) { $0 + $1.text.count } < lowWaterBytes
            && (state.next < state.positions.count || state.retries.contains { $0.at <= now })
    }

    /// Queues lines that have been read. If `texts` is nil, the read failed and is retried later.
    func didRead(_ positions: [BatchInput.Position], _ texts: [[UInt8]]?, in reservation: Reservation? = nil, now: UInt64) {
        state.withLock { state in
            state.readers -= 1
            if let texts {
                state.textBytes += texts.reduce(0) { $0 + $1.count }
                // The last is sent first.
                state.ready.insert(
                    contentsOf: zip(positions, texts).map { Work(position: $0, text: $1, reservation: reservation) }
                        .reversed(), at: 0)
            } else {
                state.retries += positions.map { Retry(position: $0, at: now &+ 1_000_000_000) }
            }
        }
    }

    /// Records the outcome of a line.
    ///
    /// - Returns: whether the caller must write results until none are pending.
    func finishAttempt(_ work: Work, _ ending: Ending, wasQueued: Bool, now: UInt64) -> Bool {
        let result = ending.result
        return state.withLock { state in
            if wasQueued { state.limiter.leaveQueue() }
            let line = work.position.line
            if state.done.contains(line) {
                // Another lane was quicker.
                state.limiter.recordResponse(now: now)
                return false
            }
            let sentAt = state.inFlight[line]?.sentAt ?? now
            if ending.didCrashServer { Self.recordCrash(under: line, &state) }
            if let slow = state.inFlight[line] {
                state.inFlight[line]?.lanes -= 1
                if result == nil, slow.lanes > 1 { return false }
                if result != nil {
                    let elapsed = now > slow.since ? now - slow.since : 0
                    state.averageNanoseconds =
                        state.averageNanoseconds == 0 ? elapsed : (state.averageNanoseconds * 7 + elapsed) / 8
                }
                state.inFlight[line] = nil
            }
            if let (record, text) = result {
                state.textBytes -= work.text.count
                state.limiter.recordResponse(now: now)
                let isError = ending.outcome != .answered
                if !isError { state.failures.recordAnswer(sentAt: sentAt) }
                state.progressAt = now
                state.obstacle = nil
                state.isWaiting = false
                if isError { state.results.errors += text } else { state.results.output += text }
                state.results.records.append((record, isError))
                state.failures.remove(line)
                state.suspects.remove(line)
                state.convicted.remove(line)
                state.remaining -= 1
                state.done.insert(line)
                // This cancels lanes still sending a line that another lane has completed.
                if state.remaining == 0 { state.isStopped = true }
                defer { state.isWriting = true }
                return !state.isWriting
            }
            Self.retry(work, after: ending, sentAt: sentAt, &state, now: now)
            return false
        }
    }

    private static func recordCrash(under line: Int, _ state: inout State) {
        state.suspects.insert(line)
        state.inFlight[line]?.crashes += 1
        if state.inFlight[line]?.crashes == 2 { state.convicted.insert(line) }
    }

    private static func retry(_ work: Work, after ending: Ending, sentAt: UInt64, _ state: inout State, now: UInt64) {
        state.obstacle = ending.wait ?? state.obstacle
        state.hasMetObstacle = true
        switch ending.outcome {
        case .noCapacity:
            state.limiter.recordRejection(now: now)
            state.ready.append(work)
        case .outage:
            state.hasFailedAttempt = true
            state.limiter.recordFailure(sentAt: sentAt, now: now)
            state.ready.append(work)
        case .rateLimited(let seconds):
            state.limiter.recordRejection(now: now)
            // While the server runs other lines, its limit may be on their number, and the lower concurrency is enough.
            if state.inFlight.isEmpty { fallthrough }
            state.ready.append(work)
        case .pause(let seconds):
            // Other lines reserve more of a quota than they use, and return the rest when they end.
            let mayClearSoon = !state.inFlight.isEmpty || state.progressAt > sentAt
            state.limiter.pause(until: now &+ UInt64(min(seconds, mayClearSoon ? 1 : 60)) * 1_000_000_000)
            state.ready.append(work)
        case .answered, .failed, .broken:
            let line = work.position.line
            state.hasFailedAttempt = true
            state.textBytes -= work.text.count
            state.failures.recordFailures(ending.failures, of: line, sentAt: sentAt)
            // A line that is known to fail says nothing about the sites.
            if !state.failures.isAtFault(line) { state.limiter.recordFailure(sentAt: sentAt, now: now) }
            let delay = retryDelayNanoseconds.pause(afterFailures: state.failures.count(of: line) + 1)
            state.retries.append(Retry(position: work.position, at: now &+ delay))
        }
    }

    /// False once the line has its result: a slow line that was sent twice then stops at the slower site, and counts as answered once.
    func isWanted(_ work: Work) -> Bool { state.withLock { !$0.isStopped && !$0.done.contains(work.position.line) } }

    /// What the next attempt of a line may cost.
    func attempt(of work: Work) -> BatchLineAttempt {
        let line = work.position.line
        let (count, mayFail, hasAnswers, isConvicted) = state.withLock {
            ($0.failures.count(of: line), $0.failures.blames(line), $0.tally.completed > 0, $0.convicted.contains(line))
        }
        let attempt = BatchLineAttempt(
            attemptsLeft: LineFailures.maxAttempts - count, mayFail: mayFail, hasAnswers: hasAnswers,
            didBothCopiesCrash: isConvicted)
        attempt.variants = variants
        attempt.followsFailure = state.withLock { $0.hasFailedAttempt }
        return attempt
    }

    /// Why the batch makes no progress; nil if it does, or its lines are merely slow.
    ///
    /// - Parameter outage: why no site can run its model now, if so.
    func wait(outage: BatchWait?, now: UInt64) -> BatchWait? {
        state.withLock { state in
            if let disk = state.diskObstacle { return disk }
            guard now > state.progressAt &+ Self.waitingAfterNanoseconds else { return nil }
            let patience = state.isWaiting ? Self.resumedAfterNanoseconds : Self.runningAfterNanoseconds
            let isRunning = state.inFlight.values.contains { !$0.isQueued && now > $0.sentAt &+ patience }
            let wait = outage ?? (isRunning ? nil : state.obstacle)
            state.isWaiting = wait != nil
            return wait
        }
    }

    /// Whether the batch should wait with others instead of trying on by itself: nothing of it runs, and its last attempt has failed for a
    /// reason that is not the line's own.
    ///
    /// - Parameter delay: how long it must have been without a result, in nanoseconds.
    func pause(after delay: UInt64, now: UInt64) -> Pause? {
        state.withLock { state in
            guard state.limiter.running == 0, !state.isWriting, state.hasMetObstacle, let obstacle = state.obstacle,
                now >= state.progressAt &+ delay, obstacle.cause != .serverErrors || state.failures.isOutage
            else { return nil }
            return Pause(wait: obstacle, retryAt: max(state.limiter.pausedUntil, now &+ WaitList.retryNanoseconds))
        }
    }

    /// Frees the lines that have been read. No lane may be running.
    func suspend() {
        state.withLock { state in
            state.retries += state.ready.reversed().map { Retry(position: $0.position, at: 0) }
            state.ready = []
            state.inFlight = [:]
            state.textBytes = 0
            state.isWaiting = true
            state.hasMetObstacle = false
            state.limiter.resume()
        }
    }

    /// - Parameter reason: why results cannot be written; nil once they can.
    func setDiskObstacle(_ reason: String?) { state.withLock { $0.diskObstacle = reason.map { BatchWait(.disk, $0) } } }

    /// The lines that must run at once for the rest to finish with a quarter of the time to spare; 0 until a line's duration is known.
    func slots(toFinishIn seconds: Double) -> Double {
        state.withLock { Double($0.remaining) * min(Double($0.averageNanoseconds) * 1e-9 / max(0.75 * seconds, 1), 1) }
    }

    // MARK: Results

    /// Takes the pending results. Returns nil if there are none, which ends the caller's turn as the writer.
    func takeResults() -> Results? {
        state.withLock { state in
            guard !state.results.isEmpty, !state.isTakenOver else {
                state.isWriting = false
                return nil
            }
            defer { state.results = Results() }
            return state.results
        }
    }

    func didWrite(_ results: Results) {
        state.withLock { state in for entry in results.records { state.tally.add(entry.record, isError: entry.isError) } }
    }

    // MARK: Run state

    var tally: BatchTally { state.withLock { $0.tally } }

    /// Stops sending new lines and abandons those in flight.
    func stop(isTakenOver: Bool = false) {
        state.withLock {
            $0.isStopped = true
            if isTakenOver { $0.isTakenOver = true }
        }
    }

    var isStopped: Bool { state.withLock { $0.isStopped } }
    var isTakenOver: Bool { state.withLock { $0.isTakenOver } }

    /// Whether no line is in flight and all results are written.
    var isIdle: Bool { state.withLock { $0.limiter.running == 0 && !$0.isWriting } }

    /// Whether every line has a result.
    var isComplete: Bool { state.withLock { $0.remaining == 0 } }

    /// The lines that have no result.
    var unanswered: [BatchInput.Position] {
        state.withLock { state in state.positions.filter { !state.done.contains($0.line) } }
    }
}
