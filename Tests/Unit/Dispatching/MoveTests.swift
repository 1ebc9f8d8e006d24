import Gossip
import Testing

@testable import Dispatching
@testable import Selection

@Suite struct MoveTests {
    private let site = Candidate(
        node: NodeID(site: "other", node: "n1"), isLocal: false, nodeState: .alive, isDraining: false,
        variant: Variant(id: "m", state: .running, backend: "openai"), load: LiveLoad())

    /// One request runs, and the others wait. Each has come a millisecond after the last.
    private func rig(waiting: Int, text: String? = nil, barred: [UInt32]? = []) -> Rig {
        var rig = Rig(slots: 1)
        rig.ask("running", text: "abcdefgh")
        for number in 0..<waiting {
            rig.wait(0.001)
            rig.ask("\(number)", text: text, move: barred.map { Move(barredSites: $0, since: rig.now) })
        }
        return rig
    }

    private func move(_ rig: inout Rig, after seconds: Double) -> [String] {
        rig.wait(seconds)
        let tickets = rig.dispatcher.move(to: [FreeSite(site, now: 1)].compactMap(\.self), now: rig.now)
        return tickets.compactMap { ticket in rig.tickets.first { $0.value == ticket }?.key }
    }

    @Test(
        arguments: [(1, 4, 0, 0, 1), (100, 4, 1, 0, 3), (100, 1024, 0, 0, 50), (100, 1024, 9, 1, 0), (100, 4, 4, 0, 0)]
            as [(Int, Int, Int, Int, Int)])
    func theNewestHalfFillsFreeSlots(queued: Int, slots: Int, running: Int, waiting: Int, moves: Int) {
        var rig = rig(waiting: queued)
        site.load.update(slots: slots, running: running, waiting: waiting, now: 1)
        #expect(move(&rig, after: 3) == (queued - moves..<queued).reversed().map { "\($0)" })
        #expect(rig.dispatcher.queued == queued - moves)
    }

    @Test func theRoomInAReportIsGivenAwayOnceForAWhile() {
        var rig = rig(waiting: 20)
        site.load.update(slots: 2, running: 0, waiting: 0, now: 1)
        #expect([3, 1, 5].map { move(&rig, after: $0).count } == [2, 0, 2])
        site.load.update(slots: 2, running: 1, waiting: 0, now: 2)
        #expect(move(&rig, after: 1).count == 1)
    }

    @Test(arguments: [("z", 1.9, 0), ("z", 2.1, 1), ("abcdefghi", 7.9, 0), ("abcdefghi", 8.1, 1)])
    func aRequestFirstWaitsForItsCache(text: String, seconds: Double, moves: Int) {
        var rig = rig(waiting: 1, text: text)
        site.load.update(slots: 4, running: 0, waiting: 0, now: 1)
        #expect(move(&rig, after: seconds).count == moves)
    }

    @Test(arguments: [false, true]) func aRequestStaysIfItMayNotUseTheSite(isTied: Bool) {
        var rig = rig(waiting: 1, barred: isTied ? nil : [site.tag])
        site.load.update(slots: 4, running: 0, waiting: 0, now: 1)
        #expect(move(&rig, after: 10).isEmpty)
    }

    @Test func aRequestThatRunsOrHasLeftDoesNotMove() {
        var rig = rig(waiting: 3)
        rig.end("2")
        rig.end("running")
        site.load.update(slots: 4, running: 0, waiting: 0, now: 1)
        #expect(move(&rig, after: 3) == ["1"])
        #expect(rig.sent == ["running", "0"] && rig.dispatcher.queued == 0)
    }
}
