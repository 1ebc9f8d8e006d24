import Gossip
import Testing

@testable import Dispatching
@testable import Selection

/// A server that reads prompts one after another, behind a dispatcher that always has more for it.
private struct BusyServer {
    let tokensPerSecond: Double
    /// From the end of a prompt to its first token at the node.
    var delaySeconds = 0.0
    var hasMetrics = true
    var isStream = true
    var lane = Lane.heavy
    /// Whether one light request runs beside the others.
    var hasLightRequest = false
    var batchShare = 0.125

    private static let promptTokens = 500
    private static let tickSeconds = 0.02
    private static let ticksPerPoll = 5
    /// The first half is for the window to grow.
    private static let ticks = 3000

    /// - Returns: the share of the time for which it was reading, and the longest wait in its queue.
    func run() -> (busyShare: Double, longestWaitSeconds: Double) {
        var rig = Rig { $0.batchShare = batchShare }
        if hasLightRequest {
            rig.ask("light", user: 2, tokens: Self.promptTokens)
            rig.wait(Double(Self.promptTokens) / tokensPerSecond)
            rig.answer("light")
        }
        var atServer: [(name: String, beginsAt: Double, readAt: Double)] = []
        var received = rig.sent.count
        var asked = 0
        var busyUntil = 0.0
        var busySeconds = 0.0
        var longestWait = 0.0
        for tick in 0..<Self.ticks {
            rig.wait(Self.tickSeconds)
            while let first = atServer.first, first.readAt + delaySeconds <= rig.now {
                rig.answer(first.name)
                rig.end(atServer.removeFirst().name)
            }
            if hasMetrics, tick % Self.ticksPerPoll == 0 {
                let waiting = atServer.count { $0.beginsAt > rig.now }
                rig.poll(running: rig.dispatcher.running - waiting, waiting: waiting)
            }
            while rig.dispatcher.queued < 10, rig.dispatcher.running < 3000 {
                asked += 1
                rig.ask("\(asked)", lane, tokens: Self.promptTokens) { $0.isStream = isStream }
            }
            for name in rig.sent[received...] {
                let beginsAt = max(busyUntil, rig.now)
                busyUntil = beginsAt + Double(Self.promptTokens) / tokensPerSecond
                atServer.append((name, beginsAt, busyUntil))
                if tick > Self.ticks / 2 { longestWait = max(longestWait, beginsAt - rig.now) }
            }
            received = rig.sent.count
            if tick > Self.ticks / 2 { busySeconds += min(max(busyUntil - rig.now, 0), Self.tickSeconds) }
        }
        return (busySeconds / (Double(Self.ticks / 2) * Self.tickSeconds), longestWait)
    }
}

@Suite struct WindowTests {
    @Test(arguments: [1000.0, 13_000, 60_000], [0.0, 0.6])
    func streamsKeepAnyServerBusyWithAShortQueue(speed: Double, delaySeconds: Double) {
        let result = BusyServer(tokensPerSecond: speed, delaySeconds: delaySeconds, hasMetrics: false).run()
        #expect(result.busyShare > 0.97)
        #expect(result.longestWaitSeconds < 2)
    }

    @Test(arguments: [1000.0, 13_000, 60_000]) func pollsDoTheSameForWholeAnswers(speed: Double) {
        let result = BusyServer(tokensPerSecond: speed, delaySeconds: 5, isStream: false).run()
        #expect(result.busyShare > 0.97)
        #expect(result.longestWaitSeconds < 2)
    }

    /// Such a server hides the model's thoughts, or collects a call of a tool.
    @Test(arguments: [true, false]) func aServerThatHoldsFirstTokensBackIsKeptBusy(hasMetrics: Bool) {
        #expect(BusyServer(tokensPerSecond: 13_000, delaySeconds: 20, hasMetrics: hasMetrics).run().busyShare > 0.97)
    }

    @Test func wholeAnswersOfAServerWithoutMetricsAreLimitedOnlyBySlots() {
        var rig = Rig(slots: 50)
        for number in 0..<60 { rig.ask("\(number)", tokens: 5000) { $0.isStream = false } }
        #expect(rig.sent.count == 50 && rig.cause == .slots)
    }

    /// vLLM updates its metrics after each step, which takes seconds on a CPU.
    @Test func pollsDuringOneLongStepConfirmNothing() {
        var rig = Rig()
        rig.poll(running: 0, written: 7)
        for number in 0..<3 { rig.ask("\(number)", .row, tokens: 600) { $0.isStream = false } }
        for _ in 0..<50 {
            rig.wait(0.1)
            rig.poll(running: 0, written: 7)
        }
        #expect(rig.sent == ["0"])
        rig.poll(running: 1, written: 8)
        #expect(rig.sent == ["0", "1"])
    }

    @Test func aServerWhoseMetricsAreFrozenIsNotHeldUpForGood() {
        var rig = Rig()
        rig.poll(running: 0, written: 7)
        for name in ["hangs", "next"] { rig.ask(name, tokens: 5000) }
        rig.wait(11)
        rig.poll(running: 0, written: 7)
        #expect(rig.sent == ["hangs", "next"])
    }

    @Test(arguments: [200.0, 13_000], [Lane.heavy, .row]) func besideALightRequestBulkGetsHalfOfTheTime(
        speed: Double, lane: Lane
    ) {
        let share = BusyServer(tokensPerSecond: speed, lane: lane, hasLightRequest: true).run().busyShare
        #expect((0.3...0.6).contains(share))
    }

    @Test func bulkThatWaitsAtAServerKeepsNoLightRequestAtTheNode() {
        var rig = Rig()
        for name in ["first", "second"] { rig.ask(name, .heavy, tokens: 50_000) }
        rig.ask("light", user: 2)
        #expect(rig.sent == ["first", "light"])
    }

    @Test func besideALightRequestAtMost32BulkRequestsRun() {
        var rig = Rig()
        rig.ask("light", user: 2)
        for number in 0..<40 { rig.ask("\(number)", .heavy, tokens: 1) }
        #expect(rig.sent.count == 33 && rig.cause == .heavy)
        rig.end("light")
        #expect(rig.sent.count == 41)
    }

    @Test func aHeavyUsersOwnFirstRequestsHoldNothingBack() {
        var rig = Rig()
        for number in 0..<48 { rig.ask("\(number)", number < 8 ? .light : .heavy, tokens: 1) }
        #expect(rig.sent.count == 48)
    }

    @Test(arguments: [(0.85, 2), (0.95, 1), (1.0, 0)]) func aFullMemoryStopsBulkFirst(used: Double, sent: Int) {
        var rig = Rig()
        rig.ask("running", .row, user: 3)
        rig.poll(running: 1, memory: used)
        rig.ask("light")
        rig.ask("heavy", .heavy, user: 2)
        #expect(rig.sent.dropFirst() == ["light", "heavy"].prefix(sent))
        #expect(rig.cause == (sent == 2 ? nil : .memory))
    }

    @Test func aHeavyUsersLargeNewPromptWaitsForMemoryUntilItIsDue() {
        var rig = Rig()
        rig.ask("running", .heavy)
        rig.answer("running")
        rig.poll(running: 1, memory: 0.45)
        rig.ask("large", .heavy, tokens: 8000)
        rig.ask("small", .heavy, tokens: 100)
        rig.wait(59)
        #expect(rig.sent == ["running", "small"])
        rig.wait(1)
        #expect(rig.sent.last == "large")
    }

    @Test func aLongStreamIsNotTakenForReadBeforeItsTime() {
        var rig = Rig()
        rig.poll(running: 0)
        rig.ask("long", tokens: 80_000)
        rig.ask("next")
        let sent = [10.0, 1].map { seconds in
            rig.wait(seconds)
            rig.poll(running: 1)
            return rig.sent.count
        }
        #expect(sent == [1, 2])
    }

    @Test(arguments: [(1, 32), (2, 16)]) func replicasDivideTheBulkBesideLightRequests(replicas: Int, rows: Int) {
        var rig = Rig()
        rig.dispatcher.replicas = replicas
        rig.ask("chat")
        rig.answer("chat")
        for number in 0..<50 {
            rig.ask("\(number)", .row, tokens: 1000)
            rig.wait(0.1)
            rig.answer("\(number)")
            rig.wait(5)
        }
        #expect(rig.sent.count == 1 + rows)
    }

    @Test func anotherClientsQueueIsMatchedOneForOne() {
        var rig = Rig()
        let metrics = ServerMetrics(running: 10, waiting: 5)
        for _ in 0..<2 { rig.dispatcher.onCheck(of: 0, isUp: true, size: 1, metrics, ownRequests: 0) }
        rig.poll(running: 10, waiting: 5)
        for number in 0..<20 { rig.ask("\(number)", tokens: 5000) }
        #expect(rig.sent.count == 5)
    }
}
