import Base
import Storage
import Transport

/// The lines of a batch while they are run: which are to come, which are under way, and what is to be written of them. Shared by all lanes, on
/// whatever loops.
final class BatchRun: Sendable {
    /// A line that is to be sent.
    struct Work: Sendable {
        let place: BatchInput.Place
        let text: [UInt8]
    }

    enum Step {
        case send(Work, standsInLine: Bool)
        /// These are to be read first, and given to `ready`.
        case read([BatchInput.Place])
        /// There is nothing to do now: the lane ends.
        case end
    }

    /// Results on their way to the disk.
    struct Results: Sendable {
        var output: [UInt8] = []
        var errors: [UInt8] = []
        fileprivate var records: [(record: BatchRecord, isError: Bool)] = []
        var isEmpty: Bool { records.isEmpty }
    }

    private struct Again {
        let place: BatchInput.Place
        let at: UInt64
    }

    private struct UnderWay {
        let work: Work
        let since: UInt64
        /// The last time that it was sent.
        var sentAt: UInt64
        /// Lanes that have it: two, where the first was too long about it.
        var lanes = 1
    }

    private struct State {
        var pace: LanePace
        /// In the order to run; `next` is the first of which nothing has happened.
        let places: [BatchInput.Place]
        var next = 0
        var ready: [Work] = []
        /// Lanes that read just now.
        var readers = 0
        /// Of lines that are ready or under way.
        var textBytes = 0
        var again: [Again] = []
        var underWay: [Int: UnderWay] = [:]
        /// What an answer takes, about; nanoseconds, 0: not known.
        var usual: UInt64 = 0
        /// Tries that broke, by line.
        var broken: [Int: Int] = [:]
        /// Lines that have no result yet, and those that have.
        var left: Int
        var done = LineSet()
        var results = Results()
        var isWriting = false
        var tally: BatchTally
        var isStopped = false
        /// Another owner has the batch.
        var isTaken = false
    }

    /// Read at once: lines, and bytes of them.
    private static let readLines = 64
    private static let readBytes = 1 << 18
    /// Lines are read while fewer are ready, by so many lanes at once.
    private static let fewLines = 32
    private static let fewBytes = 1 << 20
    private static let readers = 4
    /// Of lines in memory, and of results that wait for the disk; beyond it no new line is sent.
    static let heldBytes = 32 << 20
    /// Of one line, before its last answer counts.
    static let tries = 6
    private static let firstPause: UInt64 = 250_000_000
    /// A line is sent a second time, at the end of a batch, if it takes so many times what is usual, and at least so many nanoseconds.
    private static let lateTimes: UInt64 = 4
    static let leastLate: UInt64 = 5_000_000_000

    private let state: Locked<State>

    /// - Parameters:
    ///   - places: that are still to be run.
    ///   - tally: of those that are done.
    ///   - slots: what all sites say that they have; 0: none tells.
    ///   - now: monotonic nanoseconds.
    init(_ places: [BatchInput.Place], _ tally: BatchTally, slots: Int = 0, now: UInt64) {
        state = Locked(State(pace: LanePace(slots: slots, now: now), places: places, left: places.count, tally: tally))
    }

    // MARK: Lanes

    /// Whether one more lane may begin now; it is to call `end`.
    func begin(now: UInt64) -> Bool {
        state.withLock { state in
            guard !state.isStopped, Self.hasWork(state, now: now) else { return false }
            return state.pace.begin(now: now)
        }
    }

    private static func hasWork(_ state: borrowing State, now: UInt64) -> Bool {
        let results = state.results.output.count + state.results.errors.count
        guard results + state.textBytes < heldBytes || state.underWay.isEmpty && results < heldBytes else { return false }
        return !state.ready.isEmpty || reads(state, now: now) || straggler(state, now: now) != nil
    }

    /// A line that holds up the end: nothing else is to be done, and it takes much longer than others. Another site may be quicker.
    private static func straggler(_ state: borrowing State, now: UInt64) -> Int? {
        guard state.next == state.places.count, state.ready.isEmpty, state.again.isEmpty, state.usual > 0 else { return nil }
        let late = max(state.usual * lateTimes, leastLate)
        // Each loop has its own time: another's may be ahead.
        return state.underWay.first { $0.value.lanes == 1 && now > $0.value.sentAt && now - $0.value.sentAt > late }?.key
    }

    func end() { state.withLock { $0.pace.end() } }

    /// What a lane does next.
    func next(now: UInt64) -> Step {
        state.withLock { state in
            guard !state.isStopped, !state.pace.isOver(now: now), Self.hasWork(state, now: now) else { return .end }
            if let line = Self.straggler(state, now: now), let slow = state.underWay[line] {
                state.underWay[line]?.lanes = 2
                state.underWay[line]?.sentAt = now
                return .send(slow.work, standsInLine: false)
            }
            if !Self.reads(state, now: now), let work = state.ready.popLast() {
                state.underWay[work.place.line] = UnderWay(work: work, since: now, sentAt: now)
                return .send(work, standsInLine: state.pace.standInLine(now: now))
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
            state.again.removeAll { $0.at <= now && chosen.count < Self.readLines && take($0.place) }
            while state.next < state.places.count, chosen.count < Self.readLines, take(state.places[state.next]) {
                state.next += 1
            }
            return .read(chosen)
        }
    }

    /// Whether the next lane that comes is to read.
    private static func reads(_ state: borrowing State, now: UInt64) -> Bool {
        state.readers < readers && state.ready.count < fewLines
            && state.ready.reduce(0) { $0 + $1.text.count } < fewBytes
            && (state.next < state.places.count || state.again.contains { $0.at <= now })
    }

    /// Takes lines that were read; without texts: they could not be, and are to be read again.
    func ready(_ places: [BatchInput.Place], _ texts: [[UInt8]]?, now: UInt64) {
        state.withLock { state in
            state.readers -= 1
            if let texts {
                state.textBytes += texts.reduce(0) { $0 + $1.count }
                // The last is sent first.
                state.ready.insert(contentsOf: zip(places, texts).map { Work(place: $0, text: $1) }.reversed(), at: 0)
            } else {
                state.again += places.map { Again(place: $0, at: now &+ 1_000_000_000) }
            }
        }
    }

    /// What became of a line.
    ///
    /// - Parameter text: its result, as it is written; nil: it has none yet.
    /// - Returns: whether the caller is to write results down, until there are none.
    func settle(
        _ work: Work, _ verdict: LineVerdict, stoodInLine: Bool, _ result: (BatchRecord, [UInt8])?, now: UInt64
    ) -> Bool {
        state.withLock { state in
            if stoodInLine { state.pace.leaveLine() }
            let line = work.place.line
            if state.done.contains(line) {
                // Another lane was quicker.
                state.pace.answered(now: now)
                return false
            }
            if let slow = state.underWay[line] {
                state.underWay[line]?.lanes -= 1
                if result == nil, slow.lanes > 1 { return false }
                if result != nil {
                    let took = now > slow.since ? now - slow.since : 0
                    state.usual = state.usual == 0 ? took : (state.usual * 7 + took) / 8
                }
                state.underWay[line] = nil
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
                // Who still has a line that another one answered is told so by this.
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
                state.again.append(Again(place: work.place, at: now &+ Self.firstPause << UInt64(min(count, 8))))
            }
            return false
        }
    }

    /// False once the line has its result: a slow line that was sent twice then stops at the slower site, and counts as answered once.
    func isWanted(_ work: Work) -> Bool { state.withLock { !$0.isStopped && !$0.done.contains(work.place.line) } }

    /// Whether a line that broke is to be tried once more.
    func mayTryAgain(_ work: Work) -> Bool { state.withLock { $0.broken[work.place.line, default: 0] + 1 < Self.tries } }

    // MARK: Results

    /// All that is to be written now; nil: nothing, and whoever asks has written all.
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

    // MARK: The whole

    var tally: BatchTally { state.withLock { $0.tally } }

    /// Nothing new is sent, and what is under way is given up.
    func stop(isTaken: Bool = false) {
        state.withLock {
            $0.isStopped = true
            if isTaken { $0.isTaken = true }
        }
    }

    var isStopped: Bool { state.withLock { $0.isStopped } }
    var isTaken: Bool { state.withLock { $0.isTaken } }

    /// Nothing is under way, and all that came of it is written.
    var isQuiet: Bool { state.withLock { $0.pace.running == 0 && !$0.isWriting } }

    /// Every line has its result.
    var isWhole: Bool { state.withLock { $0.left == 0 } }

    func isDone(_ place: BatchInput.Place) -> Bool { state.withLock { $0.done.contains(place.line) } }
}
