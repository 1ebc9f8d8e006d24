import Storage
import Testing

@testable import API
@testable import Batches

private let second: UInt64 = 1_000_000_000

@Suite struct LaneLimiterTests {
    /// The number of lanes soon matches the sites' capacity, with few rejections.
    @Test(arguments: [1, 10, 300])
    func convergesOnTheSitesCapacity(_ capacity: Int) {
        var limiter = LaneLimiter(slots: 1000, now: 0)
        var (now, refused, answered, busy) = (UInt64(0), 0, 0, 0)
        // Each response takes a tenth of a second.
        for round in 0..<200 {
            now += second / 10
            while limiter.begin(now: now) {}
            for _ in 0..<limiter.running {
                if busy < capacity { busy += 1 } else { break }
            }
            let rejected = limiter.running - busy
            for _ in 0..<rejected {
                limiter.recordRejection(now: now)
                limiter.end()
            }
            for _ in 0..<busy { limiter.recordResponse(now: now) }
            if round >= 100 { (refused, answered) = (refused + rejected, answered + busy) }
            while Double(limiter.running) > limiter.limit { limiter.end() }
            busy = 0
        }
        #expect(answered >= 100 * capacity * 9 / 10)
        #expect(refused <= answered / 8 + 50)
    }

    /// Rejections arrive late while connections are being opened, so the advertised slots must prevent an overshoot.
    @Test func staysNearTheAdvertisedSlots() {
        func limit(slots: Int) -> Double {
            var limiter = LaneLimiter(slots: slots, now: 0)
            for _ in 0..<400 { limiter.recordResponse(now: 1) }
            return limiter.limit
        }
        #expect(LaneLimiter(slots: 4, now: 0).limit == 8)
        #expect(limit(slots: 0) == LaneLimiter.initial)
        #expect((192..<260).contains(limit(slots: 192)))
    }

    @Test func aSiteThatSaysNothingGetsTwoLinesForEachSlot() {
        var limiter = LaneLimiter(slots: 32, now: 0)
        for seconds in 0..<UInt64(60) { while limiter.begin(now: seconds * second) {} }
        #expect(limiter.running == 64)
    }

    @Test func failuresWithOneCauseHalveTheLimitOnce() {
        var limiter = LaneLimiter(slots: 32, now: 0)
        while limiter.begin(now: 0) {}
        for _ in 0..<10 { limiter.recordFailure(sentAt: 0, now: second) }
        #expect(limiter.limit == 32)
        limiter.recordFailure(sentAt: 2 * second, now: 3 * second)
        #expect(limiter.limit == 16)
    }

    @Test func oneLineQueuesAfterRepeatedRejections() {
        var limiter = LaneLimiter(now: 0)
        var now: UInt64 = 0
        var attempts = 0
        while !limiter.enterQueue(now: now) {
            while limiter.begin(now: now) {
                attempts += 1
                limiter.recordRejection(now: now)
                limiter.end()
            }
            now += second / 100
        }
        #expect(now >= LaneLimiter.queueAfterNanoseconds && now < LaneLimiter.queueAfterNanoseconds + second)
        #expect(attempts < 30)
        let another = limiter.enterQueue(now: now)
        limiter.leaveQueue()
        limiter.recordResponse(now: now)
        let later = limiter.enterQueue(now: now + second)
        #expect(!another && !later)
    }
}

@Suite struct LineFailuresTests {
    @Test func aLineIsBlamedDuringAnOutageOnlyIfALaterOneWasAnswered() {
        var failures = LineFailures()
        failures.recordFailures(1, of: 0, sentAt: 1)
        failures.recordAnswer(sentAt: 2)
        for line in 1...LineFailures.outageLines {
            #expect(failures.blames(line))
            failures.recordFailures(2, of: line, sentAt: 3)
        }
        #expect(failures.blames(0) && failures.count(of: 0) == 1)
        #expect(!failures.blames(1) && failures.count(of: 1) == 0)
        failures.recordAnswer(sentAt: 4)
        #expect(failures.blames(1))
    }
}

@Suite struct LineVerdictTests {
    @Test(
        arguments: [
            (200, nil, nil, false, .answered), (400, "invalid_value", nil, false, .failed),
            (503, "mesh_overloaded", 5, false, .noCapacity),
            (404, "model_not_found", nil, false, .outage), (404, "site_not_allowed", nil, false, .failed),
            (429, "rate_limit_exceeded", 7, false, .pause(7)), (429, "insufficient_quota", nil, true, .failed),
            (502, "mesh_upstream_failed", nil, false, .broken), (500, nil, nil, false, .broken),
            (403, "user_blocked", nil, false, .failed), (422, "request_crashed_servers", nil, false, .failed),
            (503, "model_not_running", 5, false, .outage),
        ] as [(Int, String?, Int?, Bool, BatchLineOutcome)])
    func classifiesResponses(_ status: Int, _ code: String?, _ seconds: Int?, _ isFinal: Bool, _ verdict: BatchLineOutcome) {
        #expect(BatchLineOutcome(status: status, code: code, retryAfterSeconds: seconds, isFinal: isFinal) == verdict)
    }
}

@Suite struct BatchRunTests {
    private func position(_ line: Int) -> BatchInput.Position {
        BatchInput.Position(line: line, bytes: line * 10..<line * 10 + 5)
    }

    private func answer(to work: BatchRun.Work) -> BatchRun.Ending {
        let line = work.position.line
        return BatchRun.Ending(outcome: .answered, result: (BatchRecord(line: line), [UInt8(truncatingIfNeeded: line)]))
    }

    /// Starts a lane, and returns the line that it sends.
    private func nextLine(of run: BatchRun, now: UInt64) -> BatchRun.Work? {
        guard run.begin(now: now) else { return nil }
        while true {
            switch run.next(now: now) {
            case .end:
                run.end()
                return nil
            case .read(let positions): run.didRead(positions, positions.map { _ in [] }, now: now)
            case .send(let work, _): return work
            }
        }
    }

    /// Ends every attempt in the same way, a second apart, until the line has none left.
    private func attemptsUntilExhausted(lines: Int, _ outcome: BatchLineOutcome) -> Int? {
        let run = BatchRun((1...lines).map(position), BatchTally(), now: 0)
        var attempts = 0
        for now in stride(from: second, to: 1000 * second, by: Int(second / 10)) {
            guard let work = nextLine(of: run, now: now) else { continue }
            attempts += 1
            if run.attempt(of: work).isExhausted { return attempts }
            _ = run.finishAttempt(work, .init(outcome: outcome), wasQueued: false, now: now)
            run.end()
        }
        return nil
    }

    @Test func onlyALinesOwnFailuresUseUpItsAttempts() {
        #expect(attemptsUntilExhausted(lines: 1, .broken) == LineFailures.maxAttempts)
        #expect(attemptsUntilExhausted(lines: 1, .outage) == nil)
        #expect(attemptsUntilExhausted(lines: 1, .noCapacity) == nil)
        #expect(attemptsUntilExhausted(lines: 50, .broken) == nil)
    }

    @Test func aWaitIsReportedUntilALineIsAnswered() throws {
        let run = BatchRun((1...2).map(position), BatchTally(), now: 0)
        let full = BatchWait(.noFreeSlot, "full")
        let rejected = try #require(nextLine(of: run, now: 0))
        _ = run.finishAttempt(rejected, .init(outcome: .noCapacity, wait: full), wasQueued: false, now: 0)
        run.end()
        #expect(run.wait(outage: nil, now: second) == nil)
        #expect(run.wait(outage: nil, now: 3 * second) == full)
        let admitted = try #require(nextLine(of: run, now: 3 * second))
        _ = run.finishAttempt(admitted, answer(to: admitted), wasQueued: false, now: 4 * second)
        #expect(run.wait(outage: nil, now: 10 * second) == nil)
    }

    /// Despite rejections and failures, each line ends with exactly one result.
    @Test func everyLineHasOneResult() {
        let run = BatchRun((1...200).map(position), BatchTally(), now: 0)
        var (now, lines, attempts) = (UInt64(0), [Int](), [Int: Int]())
        while !run.isComplete {
            now += second
            while run.begin(now: now) {
                lane: while true {
                    switch run.next(now: now) {
                    case .end: break lane
                    case .read(let positions):
                        run.didRead(
                            positions, positions.first?.line == 65 && now < 3 * second ? nil : positions.map { _ in [] },
                            now: now)
                    case .send(let work, let isQueued):
                        let number = work.position.line
                        attempts[number, default: 0] += 1
                        let verdict: BatchLineOutcome =
                            number % 3 == attempts[number]
                            ? .noCapacity : number % 5 == attempts[number] ? .broken : .answered
                        let result =
                            verdict == .answered ? (BatchRecord(line: number), [UInt8(truncatingIfNeeded: number)]) : nil
                        if run.finishAttempt(work, .init(outcome: verdict, result: result), wasQueued: isQueued, now: now) {
                            while let results = run.takeResults() {
                                lines += results.output.map { Int($0) }
                                run.didWrite(results)
                            }
                        }
                    }
                }
                run.end()
            }
        }
        #expect(run.isIdle && run.tally.completed == 200)
        #expect(lines.sorted() == Array(1...200))
    }

    /// Memory is bounded, whatever the number of lanes and the length of the lines.
    @Test func bufferedBytesAreBounded() {
        let bytes = 1 << 20
        let positions = (0..<200).map { BatchInput.Position(line: $0 + 1, bytes: $0 * bytes..<($0 + 1) * bytes) }
        let run = BatchRun(positions, BatchTally(), slots: 1000, now: 0)
        var (sent, sentLater) = ([BatchRun.Work](), 0)
        while run.begin(now: 0) {
            lane: while true {
                switch run.next(now: 0) {
                case .end:
                    run.end()
                    break lane
                case .read(let positions):
                    run.didRead(positions, positions.map { [UInt8](repeating: 0, count: $0.bytes.count) }, now: 0)
                case .send(let work, _):
                    sent.append(work)
                    break lane
                }
            }
        }
        #expect((BatchRun.maxBufferedBytes / bytes - 8...BatchRun.maxBufferedBytes / bytes).contains(sent.count))
        // Each response frees buffer space.
        for work in sent {
            _ = run.finishAttempt(work, answer(to: work), wasQueued: false, now: 0)
        }
        for _ in sent { run.end() }
        while run.begin(now: 0), case .send = run.next(now: 0) { sentLater += 1 }
        #expect(sentLater > 0)
    }

    /// A line that hangs does not block the batch: another lane sends it, and only one result counts.
    @Test func aLineUnderWhichAServerDiedIsNotSentTwice() throws {
        let run = BatchRun((1...2).map(position), BatchTally(), now: 0)
        let suspect = try #require(nextLine(of: run, now: second))
        let other = try #require(nextLine(of: run, now: second))
        #expect(run.finishAttempt(other, answer(to: other), wasQueued: false, now: 2 * second))
        _ = run.finishAttempt(suspect, .init(outcome: .outage, didCrashServer: true), wasQueued: false, now: 2 * second)
        for _ in 1...2 { run.end() }
        #expect(nextLine(of: run, now: 20 * second)?.position == suspect.position)
        run.end()
        #expect(nextLine(of: run, now: 60 * second) == nil)
    }

    @Test func aStragglerIsSentAgain() throws {
        let run = BatchRun((1...2).map(position), BatchTally(), now: 0)
        func next(_ now: UInt64) -> BatchRun.Work? { nextLine(of: run, now: now) }
        func finish(_ work: BatchRun.Work, _ now: UInt64) -> Bool {
            run.finishAttempt(work, answer(to: work), wasQueued: false, now: now)
        }
        let straggler = try #require(next(second))
        #expect(finish(try #require(next(second)), 2 * second))
        #expect(next(3 * second) == nil)
        let again = try #require(next(second + BatchRun.minStragglerNanoseconds + second))
        #expect(again.position == straggler.position && next(8 * second) == nil)
        // After a rejection it is not resent immediately.
        #expect(!run.finishAttempt(again, .init(outcome: .noCapacity), wasQueued: false, now: 8 * second))
        #expect(next(9 * second) == nil)
        #expect(try #require(next(19 * second)).position == straggler.position)
        #expect(!finish(again, 20 * second) && run.isComplete && run.isStopped)
        #expect(!finish(straggler, 21 * second))
        #expect(run.takeResults()?.output == [2, 1])
    }
}
