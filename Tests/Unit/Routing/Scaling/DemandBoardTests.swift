import Gossip
import Testing

@testable import Routing

@Suite struct DemandBoardTests {
    private let board = DemandBoard()

    private func begin(_ sites: UInt64, backlog: Backlog? = nil) -> DemandBoard.Ticket? {
        board.begin(DemandBoard.Key(model: "m", sites: sites), backlog: backlog, now: 0) {
            ModelDemand(id: "m", sites: ["s\(sites)"])
        }
    }

    private func sample(_ seconds: ClosedRange<Int>, slots: Int = 10) {
        for now in seconds { board.sample(now: Double(now)) { _ in slots } }
    }

    @Test func requestsInFlightAreCountedAndForgottenTwoHoursAfterTheLast() {
        let tickets = (0..<3).compactMap { _ in begin(1) }
        sample(1...300)
        #expect(board.demands.map(\.mean) == [3])
        for ticket in tickets { board.end(ticket, wasRefused: false, now: 300) }
        sample(301...600)
        #expect(board.demands.map(\.mean) == [0])
        sample(7201...7201)
        #expect(board.demands.isEmpty)
    }

    @Test func demandIsRememberedWhenItsServersAreLost() {
        for _ in 0..<6 { _ = begin(1) }
        sample(1...300)
        for _ in 0..<100 { _ = begin(1) }
        sample(301...600, slots: 0)
        #expect(board.demands.map(\.mean) == [6] && board.demands.map(\.meanBeforeLoss) == [6])
        // With its servers back, the queue is an ordinary rush.
        sample(601...1200)
        #expect(board.demands.map(\.mean) == [50] && board.demands.map(\.meanBeforeLoss) == [nil])
    }

    @Test func aQueueForAFirstServerIsNoLoss() {
        for _ in 0..<100 { _ = begin(1) }
        sample(1...300, slots: 0)
        #expect(board.demands.map(\.mean) == [1] && board.demands.map(\.meanBeforeLoss) == [nil])
    }

    @Test func aBatchCountsOnceByItsBacklogHoweverManyLinesRun() {
        let tickets = (0..<9).compactMap { _ in begin(1, backlog: Backlog(batch: "b", slots: 2)) }
        sample(1...100)
        #expect(board.demands.map { [$0.mean, $0.backlog] } == [[0, 2]])
        for ticket in tickets { board.end(ticket, wasRefused: false, now: 100) }
        sample(101...130)
        #expect(board.demands.map(\.backlog) == [0])
    }

    @Test func aNewKindOfRequestTakesThePlaceOnlyOfAnIdleOne() {
        let tickets = (0..<UInt64(ModelDemand.maxPerModel)).compactMap { begin($0) }
        #expect(begin(100) == nil)
        board.end(tickets[3], wasRefused: false, now: 0)
        #expect(begin(100) != nil)
        sample(1...1)
        #expect(board.demands.count == ModelDemand.maxPerModel && !board.demands.contains { $0.sites == ["s3"] })
    }
}
