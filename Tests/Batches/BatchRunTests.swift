import Storage
import Testing

@testable import API
@testable import Batches

private let second: UInt64 = 1_000_000_000

@Suite struct LanePaceTests {
    /// Sites that take so many at once: as many lanes as that are soon under way, and few are refused.
    @Test(arguments: [1, 10, 300])
    func itFindsHowManyThereIsRoomFor(_ room: Int) {
        var pace = LaneLimiter(now: 0)
        var (now, refused, answered, busy) = (UInt64(0), 0, 0, 0)
        // Each answer takes a tenth of a second.
        for round in 0..<200 {
            now += second / 10
            while pace.begin(now: now) {}
            for _ in 0..<pace.running {
                if busy < room { busy += 1 } else { break }
            }
            let rejectedBy = pace.running - busy
            for _ in 0..<rejectedBy {
                pace.refused(now: now)
                pace.end()
            }
            for _ in 0..<busy { pace.answered(now: now) }
            if round >= 100 { (refused, answered) = (refused + rejectedBy, answered + busy) }
            while Double(pace.running) > pace.limit { pace.end() }
            busy = 0
        }
        #expect(answered >= 100 * room * 9 / 10)
        #expect(refused <= answered / 8 + 50)
    }

    /// Refusals come late while connections are made: what sites say keeps it from going far beyond.
    @Test func itDoesNotGoFarBeyondWhatIsKnown() {
        func limit(slots: Int) -> Double {
            var pace = LaneLimiter(slots: slots, now: 0)
            for _ in 0..<400 { pace.answered(now: 1) }
            return pace.limit
        }
        #expect(LaneLimiter(slots: 4, now: 0).limit == 8)
        #expect(limit(slots: 0) > 400)
        #expect((192..<260).contains(limit(slots: 192)))
    }

    @Test func whereNobodyIsTakenOneStandsInLineAfterAWhile() {
        var pace = LaneLimiter(now: 0)
        var now: UInt64 = 0
        var tries = 0
        while !pace.enterQueue(now: now) {
            while pace.begin(now: now) {
                tries += 1
                pace.refused(now: now)
                pace.end()
            }
            now += second / 100
        }
        #expect(now >= LaneLimiter.queueAfterNanoseconds && now < LaneLimiter.queueAfterNanoseconds + second)
        #expect(tries < 30)
        let another = pace.enterQueue(now: now)
        pace.leaveQueue()
        pace.answered(now: now)
        let later = pace.enterQueue(now: now + second)
        #expect(!another && !later)
    }
}

@Suite struct LineVerdictTests {
    @Test(
        arguments: [
            (200, nil, nil, false, .answered), (400, "invalid_value", nil, false, .failed),
            (503, "mesh_overloaded", 5, false, .notNow),
            (404, "model_not_found", nil, false, .notNow), (404, "site_not_allowed", nil, false, .failed),
            (429, "rate_limit_exceeded", 7, false, .pause(7)), (429, "insufficient_quota", nil, true, .failed),
            (502, "mesh_upstream_failed", nil, false, .broken), (500, nil, nil, false, .broken),
            (403, "user_blocked", nil, false, .failed),
        ] as [(Int, String?, Int?, Bool, LineVerdict)])
    func whatIsDone(_ status: Int, _ code: String?, _ seconds: Int?, _ isFinal: Bool, _ verdict: LineVerdict) {
        #expect(LineVerdict(status: status, code: code, retryAfterSeconds: seconds, isFinal: isFinal) == verdict)
    }
}

@Suite struct BatchRunTests {
    private func place(_ line: Int) -> BatchInput.Place { BatchInput.Place(line: line, bytes: line * 10..<line * 10 + 5) }

    /// Whatever becomes of them on the way, each line has one result at the end.
    @Test func everyLineHasOneResult() {
        let run = BatchRun((1...200).map(place), BatchTally(), now: 0)
        var (now, lines, tries) = (UInt64(0), [Int](), [Int: Int]())
        while !run.isWhole {
            now += second
            while run.begin(now: now) {
                lane: while true {
                    switch run.next(now: now) {
                    case .end: break lane
                    case .read(let places):
                        run.ready(
                            places, places.first?.line == 65 && now < 3 * second ? nil : places.map { _ in [] }, now: now)
                    case .send(let work, let stands):
                        let number = work.place.line
                        tries[number, default: 0] += 1
                        let verdict: LineVerdict =
                            number % 3 == tries[number] ? .notNow : number % 5 == tries[number] ? .broken : .answered
                        let result =
                            verdict == .answered ? (BatchRecord(line: number), [UInt8(truncatingIfNeeded: number)]) : nil
                        if run.settle(work, verdict, wasQueued: stands, result, now: now) {
                            while let results = run.results() {
                                lines += results.output.map { Int($0) }
                                run.written(results)
                            }
                        }
                    }
                }
                run.end()
            }
        }
        #expect(run.isQuiet && run.tally.completed == 200)
        #expect(lines.sorted() == Array(1...200))
    }

    /// However many lanes there are and however long the lines: what they hold in memory is bounded.
    @Test func longLinesAreFewAtOnce() {
        let bytes = 1 << 20
        let places = (0..<200).map { BatchInput.Place(line: $0 + 1, bytes: $0 * bytes..<($0 + 1) * bytes) }
        let run = BatchRun(places, BatchTally(), slots: 1000, now: 0)
        var (sent, left) = ([BatchRun.Work](), 0)
        while run.begin(now: 0) {
            lane: while true {
                switch run.next(now: 0) {
                case .end:
                    run.end()
                    break lane
                case .read(let places):
                    run.ready(places, places.map { [UInt8](repeating: 0, count: $0.bytes.count) }, now: 0)
                case .send(let work, _):
                    sent.append(work)
                    break lane
                }
            }
        }
        #expect((BatchRun.heldBytes / bytes - 8...BatchRun.heldBytes / bytes).contains(sent.count))
        // Each that is answered makes room.
        for work in sent {
            _ = run.settle(work, .answered, wasQueued: false, (BatchRecord(line: work.place.line), []), now: 0)
        }
        for _ in sent { run.end() }
        while run.begin(now: 0), case .send = run.next(now: 0) { left += 1 }
        #expect(left > 0)
    }

    /// A line that hangs holds nothing up: another lane has it answered, once.
    @Test func aStragglerIsSentAgain() throws {
        let run = BatchRun((1...2).map(place), BatchTally(), now: 0)
        func next(_ now: UInt64) -> BatchRun.Work? {
            guard run.begin(now: now) else { return nil }
            while true {
                switch run.next(now: now) {
                case .end:
                    run.end()
                    return nil
                case .read(let places): run.ready(places, places.map { _ in [] }, now: now)
                case .send(let work, _): return work
                }
            }
        }
        func answer(_ work: BatchRun.Work, _ now: UInt64) -> Bool {
            run.settle(
                work, .answered, wasQueued: false, (BatchRecord(line: work.place.line), [UInt8(work.place.line)]), now: now
            )
        }
        let hangs = try #require(next(second))
        #expect(answer(try #require(next(second)), 2 * second))
        #expect(next(3 * second) == nil)
        let again = try #require(next(second + BatchRun.minStragglerNanoseconds + second))
        #expect(again.place == hangs.place && next(8 * second) == nil)
        // Refused, it is not sent at once, again and again.
        #expect(!run.settle(again, .notNow, wasQueued: false, nil, now: 8 * second))
        #expect(next(9 * second) == nil)
        #expect(try #require(next(19 * second)).place == hangs.place)
        #expect(!answer(again, 20 * second) && run.isWhole && run.isStopped)
        #expect(!answer(hangs, 21 * second))
        #expect(run.results()?.output == [2, 1])
    }
}
