import Testing

@testable import Selection

/// A server that reads prompts one after another, behind a pace that always has more for it.
private struct PacedServer {
    private struct Sent {
        let ticket: ServerPace.Ticket
        let beginsAt: Double
        let readAt: Double
    }

    let tokensPerSecond: Double
    var roundTripSeconds = 0.0
    var reports = true
    var request = ServerPace.Request(tokens: 500, isStream: true)
    var pace = ServerPace(batchShare: 0.125)

    private static let tickSeconds = 0.02
    private static let ticksPerPoll = 100
    /// The first half is for learning.
    private static let ticks = 3000
    private static let wholeAnswerSeconds = 5.0

    /// - Returns: the share of the time for which it was reading, and the longest wait in its queue.
    mutating func run() -> (busyShare: Double, longestWaitSeconds: Double) {
        var sent: [Sent] = []
        var busyUntil = 0.0
        var idleTicks = 0
        var longestWait = 0.0
        for tick in 0..<Self.ticks {
            let time = Double(tick) * Self.tickSeconds
            let now = UInt64((1 + time) * 1e9)
            answer(&sent, time: time, now: now)
            if tick % Self.ticksPerPoll == 0 {
                let waiting = sent.count { $0.beginsAt > time }
                pace.onPoll(reports ? ServerPace.Report(running: sent.count - waiting, waiting: waiting) : nil, now: now)
            }
            while pace.roomTokens(forRow: request.isRow, now: now) > 0 {
                let beginsAt = max(busyUntil, time)
                busyUntil = beginsAt + request.tokens / tokensPerSecond
                sent.append(Sent(ticket: pace.begin(request, now: now), beginsAt: beginsAt, readAt: busyUntil))
                if tick > Self.ticks / 2 { longestWait = max(longestWait, beginsAt - time) }
            }
            if tick > Self.ticks / 2, busyUntil <= time { idleTicks += 1 }
        }
        return (1 - Double(idleTicks) / Double(Self.ticks / 2), longestWait)
    }

    private mutating func answer(_ sent: inout [Sent], time: Double, now: UInt64) {
        let delay = roundTripSeconds + (request.isStream ? 0 : Self.wholeAnswerSeconds)
        while let first = sent.first, first.readAt + delay <= time {
            pace.onFirstToken(of: first.ticket, now: now)
            pace.end(first.ticket, now: now)
            sent.removeFirst()
        }
    }
}

@Suite struct ServerPaceTests {
    private static let second: UInt64 = 1_000_000_000
    private static let chat = ServerPace.Request(tokens: 10, isStream: false)
    private static let row = ServerPace.Request(tokens: 800, isStream: false, isRow: true)

    @Test(arguments: [1000.0, 13_000, 60_000], [0.0, 0.6])
    func streamsKeepAnyServerBusyWithAShortQueue(speed: Double, roundTripSeconds: Double) {
        var server = PacedServer(tokensPerSecond: speed, roundTripSeconds: roundTripSeconds, reports: false)
        let result = server.run()
        #expect(result.busyShare > 0.97)
        #expect(result.longestWaitSeconds < 2)
    }

    @Test(arguments: [1000.0, 13_000, 60_000]) func pollsDoTheSameForWholeAnswers(speed: Double) {
        var server = PacedServer(tokensPerSecond: speed, request: Self.row)
        let result = server.run()
        #expect(result.busyShare > 0.95)
        #expect(result.longestWaitSeconds < 3)
    }

    @Test func wholeAnswersOfAServerThatReportsNothingAreNotHeldBack() {
        var pace = ServerPace(batchShare: 0.125)
        for _ in 0..<100 { _ = pace.begin(Self.row, now: Self.second) }
        let room = pace.roomTokens(forRow: true, now: Self.second)
        #expect(room > 0)
    }

    @Test func streamsThatStaySilentHoldUpOthersOnlyUntilTheNextPoll() {
        var pace = ServerPace(batchShare: 0.125)
        for _ in 0..<10 { _ = pace.begin(ServerPace.Request(tokens: 1000, isStream: true), now: Self.second) }
        let before = pace.roomTokens(forRow: false, now: 3 * Self.second)
        pace.onPoll(nil, now: 3 * Self.second)
        let after = pace.roomTokens(forRow: false, now: 3 * Self.second)
        #expect(before == 0 && after > 0)
    }

    @Test(arguments: [(used: 0.3, fit: 1000), (used: 0.6, fit: 170), (used: 0.85, fit: 120), (used: 1.0, fit: 120)])
    func memoryLimitsTheRequests(used: Double, fit: Int) {
        var pace = ServerPace(batchShare: 0.125)
        pace.slots = 1000
        let request = ServerPace.Request(tokens: 1, isStream: false)
        for _ in 0..<120 { _ = pace.begin(request, now: Self.second) }
        pace.onPoll(ServerPace.Report(running: 120, waiting: 0, memoryShare: used), now: Self.second)
        var running = 120
        while pace.roomTokens(forRow: false, now: Self.second) > 0 {
            _ = pace.begin(request, now: Self.second)
            running += 1
        }
        #expect(abs(running - fit) <= 1)
    }

    @Test func anotherClientsQueueDoesNotStarveThisNodesUsers() {
        var pace = ServerPace(batchShare: 0.125)
        _ = pace.begin(ServerPace.Request(tokens: 50_000, isStream: true), now: Self.second)
        pace.onPoll(ServerPace.Report(running: 100, waiting: 200, memoryShare: 1), now: Self.second)
        let room = pace.roomTokens(forRow: false, now: Self.second)
        #expect(room > 0)
    }

    /// The rows that a server gets in ten seconds, if each ends at once.
    private func rows(at pace: inout ServerPace, from start: UInt64, atMost limit: Int = 1000) -> Int {
        var count = 0
        for now in stride(from: start, to: start + 10 * Self.second, by: 20_000_000) {
            while count < limit, pace.roomTokens(forRow: true, now: now) > 0 {
                pace.end(pace.begin(Self.row, now: now), now: now)
                count += 1
            }
        }
        return count
    }

    @Test func besideChatRowsGetAboutHalfOfTheTimeAndAfterItAll() {
        var pace = ServerPace(batchShare: 0.125)
        let chat = pace.begin(Self.chat, now: Self.second)
        // A row takes a tenth of a second at the typical speed.
        let besideChat = rows(at: &pace, from: Self.second)
        pace.end(chat, now: 11 * Self.second)
        let afterChat = rows(at: &pace, from: 15 * Self.second)
        #expect((50...60).contains(besideChat))
        #expect(afterChat == 1000)
    }

    @Test func aQuestionThatWaitsBehindRowsShowsASlowServer() {
        var pace = ServerPace(batchShare: 0.125)
        let question = ServerPace.Request(tokens: 10, isStream: true)
        pace.onPoll(ServerPace.Report(running: 0, waiting: 0), now: Self.second)
        pace.onFirstToken(of: pace.begin(question, now: Self.second), now: Self.second + 10_000_000)
        for _ in 0..<2 { _ = pace.begin(Self.row, now: Self.second + 10_000_000) }
        pace.onFirstToken(of: pace.begin(question, now: 2 * Self.second), now: 10 * Self.second)
        // A row takes four seconds.
        let count = rows(at: &pace, from: 10 * Self.second)
        #expect(count == 2)
    }

    @Test(arguments: [(batchShare: 0.0, expected: 0...1), (batchShare: 0.125, expected: 12...14)])
    func besideHeavyChatRowsGetTheBatchShare(batchShare: Double, expected: ClosedRange<Int>) {
        var pace = ServerPace(batchShare: batchShare)
        _ = pace.begin(ServerPace.Request(tokens: 1_000_000, isStream: false), now: Self.second)
        let count = rows(at: &pace, from: Self.second)
        #expect(expected.contains(count))
    }
}
