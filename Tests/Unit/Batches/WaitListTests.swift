import Gossip
import Testing

@testable import Batches

private let second: UInt64 = 1_000_000_000
private let tick = WaitList.tickNanoseconds

private func destination(_ site: String = "alpha") -> WaitList.Destination {
    WaitList.Destination(model: "m", nodes: [NodeID(site: site, node: "n1")], isResponse: true)
}

private func queue(_ site: String = "alpha", account: String? = nil) -> WaitList.QueueID {
    WaitList.QueueID(destination: destination(site), account: account)
}

extension WaitList {
    fileprivate mutating func fill(_ id: QueueID, with count: Int, named name: String = "b", deadline: UInt64 = .max) {
        for number in 0..<count { add("\(name)\(number)", to: id, keepsPlace: true, retryAt: second, deadline: deadline) }
    }

    /// Ticks for some seconds, in which every batch that tries comes back at once.
    fileprivate mutating func failEveryTry(seconds: UInt64, keepsPlace: Bool = true, to id: (String) -> QueueID) -> [String]
    {
        var tried: [String] = []
        for now in stride(from: tick, through: seconds * second, by: Int(tick)) {
            for batch in takeDue(now: now, slots: { _ in 8 }) {
                tried.append(batch)
                add(batch, to: id(batch), keepsPlace: keepsPlace, retryAt: now + second, deadline: .max)
            }
        }
        return tried
    }
}

@Suite struct WaitListTests {
    @Test(arguments: [1, 10_000])
    func triesOnceASecondHoweverManyWait(_ count: Int) {
        var list = WaitList()
        list.fill(queue(), with: count)
        #expect(list.failEveryTry(seconds: 10) { _ in queue() } == Array(repeating: "b0", count: 10))
    }

    @Test func triesAnotherBatchAfterOneThatLosesItsPlace() {
        var list = WaitList()
        list.fill(queue(), with: 3)
        #expect(list.failEveryTry(seconds: 4, keepsPlace: false) { _ in queue() } == ["b0", "b1", "b2", "b0"])
    }

    @Test func manyUsersQueuesNeitherMultiplyTheTriesNorDelayADestination() {
        var list = WaitList()
        for user in 0..<500 { list.fill(queue(account: "u\(user)-0"), with: 1, named: "u\(user)-") }
        list.fill(queue(), with: 1)
        let tried = list.failEveryTry(seconds: 10) { queue(account: $0 == "b0" ? nil : $0) }
        #expect(tried.count { $0 == "b0" } == 10)
        #expect((90...100).contains(tried.count { $0 != "b0" }))
    }

    @Test func aDestinationThatIsDownDoesNotHoldUpAnother() {
        var list = WaitList()
        list.fill(queue("alpha"), with: 1000)
        list.fill(queue("beta"), with: 1, named: "other")
        #expect(list.failEveryTry(seconds: 2) { queue($0 == "other0" ? "beta" : "alpha") }.contains("other0"))
    }

    @Test func releasesTwiceAsManyEachTickUpToTheDestinationsRoom() {
        var list = WaitList()
        list.fill(queue(), with: 1000)
        let counts = (0..<8).map { list.takeDue(now: second + $0 * tick) { _ in 16 }.count }
        #expect(counts == [1, 2, 4, 8, 16, 9, 0, 0])
        #expect(counts.reduce(0, +) == 16 * WaitList.trialsPerSlot + WaitList.spareTrials)
    }

    @Test func admitsNoMoreThanTheDestinationHasRoomFor() {
        var list = WaitList()
        let admitted = (0..<100).count { list.admit("b\($0)", to: destination(), slots: 0) }
        #expect(admitted == WaitList.spareTrials)
        let elsewhere = list.admit("other", to: destination("beta"), slots: 0)
        list.remove("b0")
        let afterAnEnd = list.admit("next", to: destination(), slots: 0)
        #expect(elsewhere && afterAnEnd)
    }

    @Test func onlyTheFirstResultOfABatchLetsAnotherTry() {
        var list = WaitList()
        _ = list.admit("running", to: destination(), slots: 1)
        list.fill(queue(), with: 2)
        let released = (0..<2).map { _ in list.recordResult(of: "running", account: "ann") }
        #expect(released == ["b0", nil])
    }

    @Test func aResultSaysNothingOfAnotherUsersQuota() {
        var list = WaitList()
        list.fill(queue(account: "ann"), with: 1)
        let released = ["bob", "ann"].map { user in
            _ = list.admit(user, to: destination(), slots: 1)
            return list.recordResult(of: user, account: user)
        }
        #expect(released == [nil, "b0"])
    }

    @Test func releasesEveryBatchWhoseWindowHasEnded() {
        var list = WaitList()
        list.add("first", to: queue(), keepsPlace: true, retryAt: 60 * second, deadline: .max)
        list.add("early", to: queue(), keepsPlace: true, retryAt: 60 * second, deadline: 2 * second)
        list.add("late", to: queue(), keepsPlace: true, retryAt: 60 * second, deadline: 5 * second)
        let released = [1, 2, 4, 5].map { list.takeDue(now: $0 * second) { _ in 0 } }
        #expect(released == [[], ["early"], [], ["late"]])
    }

    @Test func aBatchIsTakenOutOnce() {
        var list = WaitList()
        list.fill(queue(), with: 1)
        let taken = (0..<2).map { _ in list.stopWaiting("b0") }
        let due = list.takeDue(now: second) { _ in 1 }
        #expect(taken == [true, false] && due.isEmpty && list.isEmpty)
    }
}
