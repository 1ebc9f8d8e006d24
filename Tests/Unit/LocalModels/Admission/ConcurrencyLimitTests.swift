import Testing

@testable import LocalModels

private let second: UInt64 = 1_000_000_000

/// The limit after each poll of a server that runs `capacity` requests, with `demand` requests at the node.
private func poll(_ limit: inout ConcurrencyLimit, capacity: Int, demand: Int, times: Int) -> [Int?] {
    (0..<times).map { _ in
        let sent = min(demand, limit.limit ?? demand)
        limit.observe(
            .init(
                running: min(sent, capacity), waiting: max(sent - capacity, 0), wasReached: sent < demand,
                queued: demand - sent))
        return limit.limit
    }
}

@Suite struct ConcurrencyLimitTests {
    @Test(arguments: [0, 1, 32, 200])
    func aServerThatIsNotSaturatedHasNoLimit(demand: Int) {
        var limit = ConcurrencyLimit()
        #expect(poll(&limit, capacity: 200, demand: demand, times: 50).allSatisfy { $0 == nil })
    }

    @Test(arguments: [(1, 3), (4, 6), (32, 36), (200, 225)])
    func aSaturatedServerKeepsAShortQueue(capacity: Int, expected: Int) {
        var limit = ConcurrencyLimit()
        #expect(poll(&limit, capacity: capacity, demand: 256, times: 20) == [nil] + Array(repeating: expected, count: 19))
        #expect(poll(&limit, capacity: capacity, demand: 1, times: 20).allSatisfy { $0 == expected })
    }

    @Test func aBurstWhosePromptsAreStillBeingReadIsNoSaturation() {
        var limit = ConcurrencyLimit()
        for running in [0, 0, 2, 9, 20, 32] { limit.observe(.init(running: running, waiting: 32 - running)) }
        #expect(limit.limit == nil)
    }

    @Test func allThatWaitAtTheNodeGoOnOnceTheServerHasRoom() {
        var limit = ConcurrencyLimit()
        _ = poll(&limit, capacity: 8, demand: 100, times: 3)
        #expect(poll(&limit, capacity: 256, demand: 100, times: 1) == [100])
    }

    @Test func requestsThatGoElsewhereRaiseTheLimitEverFaster() {
        var limit = ConcurrencyLimit()
        _ = poll(&limit, capacity: 8, demand: 100, times: 3)
        let limits = (0..<4).map { _ in
            limit.observe(.init(running: limit.limit ?? 0, waiting: 0, wasReached: true))
            return limit.limit
        }
        #expect(limits == [12, 16, 24, 40])
    }
}

@Suite struct QueueEstimateTests {
    /// A server whose first stream got its text after `idleSeconds`, and that has been sent five more at second 100.
    private func estimate(idleSeconds: UInt64) -> QueueEstimate {
        var estimate = QueueEstimate()
        let wasAlone = estimate.begin(at: 0)
        estimate.sawText(startedAt: 0, wasAlone: wasAlone, now: idleSeconds * second)
        for index in 0..<5 as Range<UInt64> { _ = estimate.begin(at: 100 * second + index) }
        return estimate
    }

    @Test(arguments: [(1, 102, 0), (1, 104, 5), (0, 101, 0), (20, 150, 0)] as [(UInt64, UInt64, Int)])
    func streamsThatWaitFarLongerThanAtAnIdleServerAreQueued(idleSeconds: UInt64, at: UInt64, waiting: Int) {
        #expect(estimate(idleSeconds: idleSeconds).waiting(minimumWait: 2 * second, now: at * second) == waiting)
    }

    @Test func streamsThatWereOvertakenOrHaveEndedAreNot() {
        var estimate = estimate(idleSeconds: 1)
        estimate.sawText(startedAt: 100 * second + 2, wasAlone: false, now: 101 * second)
        estimate.end(startedAt: 100 * second + 4, sawText: false)
        #expect(estimate.waiting(minimumWait: 2 * second, now: 110 * second) == 1)
    }
}
