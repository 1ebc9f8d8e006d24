import Gossip
import Testing

@testable import Dispatching
@testable import Selection

/// What a dispatcher tells the choice of a site, at its own node and at others.
@Suite struct ReportTests {
    private func outlook(_ rig: Rig, _ lane: Lane) -> Outlook? {
        var request = DispatchRequest(lane: lane)
        request.prompt = rig.prompt("z")
        request.promptTokens = 1000
        return rig.dispatcher.outlook(for: request, now: rig.now)
    }

    @Test func unreadPromptsCountAtTheServerAndInTheQueueUntilTheyAreConfirmed() {
        var rig = Rig()
        #expect(rig.dispatcher.workReport == .idle)
        rig.ask("first", text: "abcd")
        rig.ask("second", text: "abcde")
        #expect(rig.sent == ["first"] && rig.dispatcher.workReport?.leastTokens == 5000)
        rig.wait(2)
        rig.answer("first")
        rig.answer("second")
        #expect(rig.dispatcher.workReport == WorkReport(servers: 1, leastTokens: 0, otherTokens: 0, readingSpeed: 2000))
    }

    @Test func oneBusyServerDoesNotSpeakForItsPool() {
        var rig = Rig(servers: 3)
        rig.ask("long", tokens: 90_000)
        #expect(rig.dispatcher.workReport == WorkReport(servers: 3, leastTokens: 0, otherTokens: 45_000))
    }

    @Test func aLightRequestDoesNotCountTheBulkThatItWouldPass() {
        var rig = Rig()
        for number in 0..<10 { rig.ask("\(number)", .heavy, tokens: 5000) }
        #expect(outlook(rig, .light)?.crowd == 0 && outlook(rig, .light)?.unreadTokens == 0)
        #expect(outlook(rig, .heavy)?.crowd == 10 && outlook(rig, .heavy)?.unreadTokens == 5000)
    }

    @Test func othersRequestsCountOnceTwoPollsShowThem() {
        var rig = Rig()
        let tokens = [0, 0, 56].map { own in
            let metrics = ServerMetrics(running: 16, waiting: 40)
            rig.dispatcher.onCheck(of: 0, isUp: true, size: 1, metrics, ownRequests: own)
            return rig.dispatcher.workReport?.leastTokens
        }
        #expect(tokens == [0, 40_000, 0])
    }

    @Test(arguments: [(0.5, false), (0.95, true)]) func aFullMemoryCountsAsAWait(share: Double, waits: Bool) {
        var rig = Rig()
        rig.poll(running: 0, memory: share)
        #expect((outlook(rig, .light)?.unreadTokens != 0) == waits)
    }
}
