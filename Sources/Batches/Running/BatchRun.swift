import API
import Base
import Routing
import Transport

/// The state of a running batch: pending lines, in-flight lines and unwritten results. Shared by all lanes across event loops.
final class BatchRun: Sendable {
    /// A line that is to be sent.
    struct Work: Sendable {
        let place: BatchInput.Place
        let text: [UInt8]
    }

    enum Step {
        case send(Work, queuesWhenFull: Bool)
        /// Read these lines first and pass them to `ready`.
        case read([BatchInput.Place])
        /// There is nothing to do now: the lane ends.
        case end
    }

    /// Results waiting to be written to disk.
    struct Results: Sendable {
        var output: [UInt8] = []
        var errors: [UInt8] = []
        fileprivate var records: [(record: BatchRecord, isError: Bool)] = []
        var isEmpty: Bool { records.isEmpty }
    }

    private struct Retry {
        let place: BatchInput.Place
        let at: UInt64
    }

    private struct InFlight {
        let work: Work
        let since: UInt64
        /// When the line was last sent.
        var sentAt: UInt64
        /// The number of lanes sending this line: two if the first was too slow.
        var lanes = 1
    }

    private struct State {
        var pace: LaneLimiter
        /// All lines in execution order; `next` indexes the first untouched one.
        let places: [BatchInput.Place]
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
        /// The number of failed attempts, by line.
        var broken: [Int: Int] = [:]
        /// The number of lines without a result. `done` holds the others.
        var left: Int
        var done = LineSet()
        var results = Results()
        var isWriting = false
        var tally: BatchTally
        var isStopped = false
        /// Whether another owner has taken over the batch.
        var isTaken = false
    }

    /// Maximum number of lines, and of bytes, per read.
    private static let readLines = 64
    private static let readBytes = 1 << 18
    /// More lines are read while fewer than this many lines and bytes are ready, by at most `readers` lanes at once.
    private static let lowWaterLines = 32
    private static let lowWaterBytes = 1 << 20
    private static let readers = 4
    /// Maximum bytes of buffered lines and unwritten results. Above it, no new line is sent.
    static let heldBytes = 32 << 20
    /// Maximum attempts per line. The last attempt's response is final.
    static let tries = 6
    private static let firstPause: UInt64 = 250_000_000
    /// At the end of a batch, a line is sent a second time once it has taken this multiple of the average response time, and at least
    /// `minStragglerNanoseconds`.
    private static let stragglerFactor: UInt64 = 4
    static let minStragglerNanoseconds: UInt64 = 5_000_000_000

    private let state: Locked<State>

    /// - Parameters:
    ///   - places: the lines still to run.
    ///   - tally: the counts for finished lines.
    ///   - slots: the total slots that sites advertise; 0 if none does.
    ///   - now: monotonic nanoseconds.
    init(_ places: [BatchInput.Place], _ tally: BatchTally, slots: Int = 0, now: UInt64) {
        state = Locked(State(pace: LaneLimiter(slots: slots, now: now), places: places, left: places.count, tally: tally))
    }

    // MARK: Lanes

    /// Admits one more lane if possible. An admitted lane must call `end`.
    func begin(now: UInt64) -> Bool {
        state.withLock { state in
            guard !state.isStopped, Self.hasWork(state, now: now) else { return false }
            return state.pace.begin(now: now)
        }
    }

    private static func hasWork(_ state: borrowing State, now: UInt64) -> Bool {
        let results = state.results.output.count + state.results.errors.count
        guard results + state.textBytes < heldBytes || state.inFlight.isEmpty && results < heldBytes else { return false }
        return !state.ready.isEmpty || shouldRead(state, now: now) || straggler(state, now: now) != nil
    }

    /// A line that delays the end of the batch: nothing else is pending and it is much slower than the others. Another site may be faster.
    private static func straggler(_ state: borrowing State, now: UInt64) -> Int? {
        guard state.next == state.places.count, state.ready.isEmpty, state.retries.isEmpty, state.averageNanoseconds > 0
        else { return nil }
        let late = max(state.averageNanoseconds * stragglerFactor, minStragglerNanoseconds)
        // Each loop has its own clock, and another loop's may be ahead.
        return state.inFlight.first { $0.value.lanes == 1 && now > $0.value.sentAt && now - $0.value.sentAt > late }?.key
    }

    func end() { state.withLock { $0.pace.end() } }

    /// What a lane does next.
    func next(now: UInt64) -> Step {
        state.withLock { state in
            guard !state.isStopped, !state.pace.isOver(now: now), Self.hasWork(state, now: now) else { return .end }
            if let line = Self.straggler(state, now: now), let slow = state.inFlight[line] {
                state.inFlight[line]?.lanes = 2
                state.inFlight[line]?.sentAt = now
                return .send(slow.work, queuesWhenFull: false)
            }
            if !Self.shouldRead(state, now: now), let work = state.ready.popLast() {
                state.inFlight[work.place.line] = InFlight(work: work, since: now, sentAt: now)
                return .send(work, queuesWhenFull: state.pace.enterQueue(now: now))
            }
            state.readers += 1
            var chosen: [BatchInput.Place] = []
            var bytes = 0
            func take(_ place: BatchInput.Place) -> Bool {
                guard chosen.isEmpty || bytes + place.bytes.count <= Self.readBytes else { return false }
                chosen.append(place)
                bytes += place.bytes.count
                return true
            }
            state.retries.removeAll { $0.at <= now && chosen.count < Self.readLines && take($0.place) }
            while state.next < state.places.count, chosen.count < Self.readLines, take(state.places[state.next]) {
                state.next += 1
            }
            return .read(chosen)
        }
    }

    /// Whether the next lane should read input.
    private static func shouldRead(_ state: borrowing State, now: UInt64) -> Bool {
        state.readers < readers && state.ready.count < lowWaterLines
            && state.ready.reduce(0) { $0 + $1.text.count } < lowWaterBytes
            && (state.next < state.places.count || state.retries.contains { $0.at <= now })
    }

    /// Queues lines that have been read. If `texts` is nil, the read failed and is retried later.
    func ready(_ places: [BatchInput.Place], _ texts: [[UInt8]]?, now: UInt64) {
        state.withLock { state in
            state.readers -= 1
            if let texts {
                state.textBytes += texts.reduce(0) { $0 + $1.count }
                // The last is sent first.
                state.ready.insert(contentsOf: zip(places, texts).map { Work(place: $0, text: $1) }.reversed(), at: 0)
            } else {
                state.retries += places.map { Retry(place: $0, at: now &+ 1_000_000_000) }
            }
        }
    }

    /// Records the outcome of a line.
    ///
    /// - Parameter result: the result as it will be written; nil if there is none yet.
    /// - Returns: whether the caller must write results until none are pending.
    func settle(
        _ work: Work, _ verdict: LineVerdict, wasQueued: Bool, _ result: (BatchRecord, [UInt8])?, now: UInt64
    ) -> Bool {
        state.withLock { state in
            if wasQueued { state.pace.leaveQueue() }
            let line = work.place.line
            if state.done.contains(line) {
                // Another lane was quicker.
                state.pace.answered(now: now)
                return false
            }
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
                state.pace.answered(now: now)
                let isError = verdict != .answered
                if isError { state.results.errors += text } else { state.results.output += text }
                state.results.records.append((record, isError))
                state.broken[work.place.line] = nil
                state.left -= 1
                state.done.insert(line)
                // This cancels lanes still sending a line that another lane has completed.
                if state.left == 0 { state.isStopped = true }
                defer { state.isWriting = true }
                return !state.isWriting
            }
            switch verdict {
            case .notNow:
                state.pace.refused(now: now)
                state.ready.append(work)
            case .pause(let seconds):
                state.pace.pause(until: now &+ UInt64(min(seconds, 60)) * 1_000_000_000)
                state.ready.append(work)
            case .answered, .failed, .broken:
                state.textBytes -= work.text.count
                state.pace.answered(now: now)
                let count = state.broken[work.place.line, default: 0] + 1
                state.broken[work.place.line] = count
                state.retries.append(Retry(place: work.place, at: now &+ Self.firstPause << UInt64(min(count, 8))))
            }
            return false
        }
    }

    /// False once the line has its result: a slow line that was sent twice then stops at the slower site, and counts as answered once.
    func isWanted(_ work: Work) -> Bool { state.withLock { !$0.isStopped && !$0.done.contains(work.place.line) } }

    /// Whether a line has attempts left after a transient failure.
    func canRetry(_ work: Work) -> Bool { state.withLock { $0.broken[work.place.line, default: 0] + 1 < Self.tries } }

    // MARK: Results

    /// Takes the pending results. Returns nil if there are none, which ends the caller's turn as the writer.
    func results() -> Results? {
        state.withLock { state in
            guard !state.results.isEmpty, !state.isTaken else {
                state.isWriting = false
                return nil
            }
            defer { state.results = Results() }
            return state.results
        }
    }

    func written(_ results: Results) {
        state.withLock { state in for entry in results.records { state.tally.add(entry.record, isError: entry.isError) } }
    }

    // MARK: Run state

    var tally: BatchTally { state.withLock { $0.tally } }

    /// Stops sending new lines and abandons those in flight.
    func stop(isTaken: Bool = false) {
        state.withLock {
            $0.isStopped = true
            if isTaken { $0.isTaken = true }
        }
    }

    var isStopped: Bool { state.withLock { $0.isStopped } }
    var isTaken: Bool { state.withLock { $0.isTaken } }

    /// Whether no line is in flight and all results are written.
    var isQuiet: Bool { state.withLock { $0.pace.running == 0 && !$0.isWriting } }

    /// Whether every line has a result.
    var isWhole: Bool { state.withLock { $0.left == 0 } }

    func isDone(_ place: BatchInput.Place) -> Bool { state.withLock { $0.done.contains(place.line) } }
}

/// Adapts the number of a batch's in-flight lines to what the sites' gates admit.
///
/// The limit starts high and grows by one per response, up to the slots that sites advertise. Each rejection lowers it by one and each response
/// raises it slightly, so that in steady state one line in ten is rejected: the cost of staying at the limit. Without rejections, growth
/// accelerates. If every line is rejected, one retries with a backoff of at most a second. After five seconds without success it joins the queue,
/// which gives it the share that gates reserve for batches.
struct LaneLimiter {
    /// Hard limit on concurrent lines.
    static let maximum = 2048.0
    static let first = 64.0
    /// The increase per response in steady state.
    static let minGain = 0.1
    static let firstBackoff: UInt64 = 20_000_000
    static let maxBackoff: UInt64 = 1_000_000_000
    /// Nanoseconds without a response before a line may queue for a slot.
    static let queueAfterNanoseconds: UInt64 = 5_000_000_000

    private(set) var limit = first
    private(set) var running = 0
    private var gain = 1.0
    /// Responses since the last rejection or gain increase, which happened at `changedAt`.
    private var answers = 0
    private var changedAt: UInt64
    private var answeredAt: UInt64
    private var backoff = firstBackoff
    private var pausedUntil: UInt64 = 0
    private(set) var hasQueuedLine = false
    /// A concurrency known to be safe until the first rejection.
    private var expected: Double

    /// - Parameters:
    ///   - slots: the total slots that sites advertise; 0 if none does.
    ///   - now: monotonic nanoseconds.
    init(slots: Int = 0, now: UInt64) {
        expected = Double(slots)
        // Each rejected line costs a TLS handshake, which delays other requests to that site.
        if slots > 0 { limit = min(Self.first, 2 * expected) }
        changedAt = now
        answeredAt = now
    }

    /// Admits one more lane if the limit and the backoff allow it.
    mutating func begin(now: UInt64) -> Bool {
        // Responses may take minutes, so a second without a rejection counts as a full round of them.
        if Double(running + 1) > limit, now &- changedAt >= Self.maxBackoff {
            limit = min(limit + max(limit * gain, 1), Self.maximum)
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
    func isOver(now: UInt64) -> Bool { Double(running) > limit || now < pausedUntil }

    /// Whether the next line may queue for a slot. At most one line is queued at a time.
    mutating func enterQueue(now: UInt64) -> Bool {
        guard !hasQueuedLine, now &- answeredAt >= Self.queueAfterNanoseconds else { return false }
        hasQueuedLine = true
        return true
    }

    mutating func leaveQueue() { hasQueuedLine = false }

    /// Records that a site accepted a line, whatever the outcome.
    mutating func answered(now: UInt64) {
        answeredAt = now
        backoff = Self.firstBackoff
        let before = limit
        limit = min(limit + gain, Self.maximum)
        answers += 1
        if before < expected, limit >= expected {
            // Connections and rejections take time, so growing at this rate would overshoot.
            expected = 0
            gain = Self.minGain
            answers = 0
            changedAt = now
        }
        if Double(answers) >= limit { grow(now: now) }
    }

    private mutating func grow(now: UInt64) {
        gain = min(gain * 2, 1)
        answers = 0
        changedAt = now
    }

    /// Records that no site had capacity for a line.
    mutating func refused(now: UInt64) {
        expected = 0
        limit = max(1, min(limit, Double(running)) - 1)
        gain = Self.minGain
        answers = 0
        changedAt = now
        guard running <= 1 else { return }
        pausedUntil = now &+ backoff
        backoff = min(backoff * 2, Self.maxBackoff)
    }

    /// Pauses sending because a quota is exhausted.
    mutating func pause(until: UInt64) { pausedUntil = max(pausedUntil, until) }
}

/// The order in which a batch's requests run. Requests with a common prompt prefix are adjacent, so that servers process the prefix once;
/// otherwise file order applies.
struct BatchPlan {
    /// A prompt's prefix groups: the index of the first request with the same short prefix, and with the same long prefix.
    private struct PrefixGroup {
        let short, long: Int32
    }

    static let shortBytes = 256
    static let longBytes = 2048

    /// Only positions are stored, because there may be millions of requests.
    private var places: [BatchInput.Place] = []
    /// One entry per request. Empty until some prompt is long enough to share a prefix.
    private var prefixGroups: [PrefixGroup] = []
    /// Maps a prefix hash to the first request with that prefix.
    private var first: [Int: Int32] = [:]

    /// - Parameter line: the bytes that `request` was parsed from.
    mutating func add(_ place: BatchInput.Place, _ line: UnsafeRawBufferPointer, _ request: BatchLine) {
        let body = UnsafeRawBufferPointer(rebasing: line[request.body])
        let prompt = request.scan.prompt.map { UnsafeRawBufferPointer(rebasing: body[$0]) }
        let own = Int32(places.count)
        places.append(place)
        guard !prefixGroups.isEmpty || prompt.map({ $0.count >= Self.shortBytes }) ?? false else { return }
        if prefixGroups.isEmpty { prefixGroups = (0..<own).map { PrefixGroup(short: $0, long: $0) } }
        func prefixGroup(_ count: Int) -> Int32 {
            guard let prompt, prompt.count >= count else { return own }
            var hasher = Hasher()
            hasher.combine(count)
            hasher.combine(bytes: UnsafeRawBufferPointer(rebasing: prompt[..<count]))
            let hash = hasher.finalize()
            if let known = first[hash] { return known }
            first[hash] = own
            return own
        }
        prefixGroups.append(PrefixGroup(short: prefixGroup(Self.shortBytes), long: prefixGroup(Self.longBytes)))
    }

    /// All requests in execution order.
    consuming func ordered() -> [BatchInput.Place] {
        guard !prefixGroups.isEmpty else { return places }
        // The indices follow file order, which breaks ties.
        return (0..<Int32(places.count)).sorted { one, other in
            let (a, b) = (prefixGroups[Int(one)], prefixGroups[Int(other)])
            return (a.short, a.long, one) < (b.short, b.long, other)
        }.map { places[Int($0)] }
    }
}
