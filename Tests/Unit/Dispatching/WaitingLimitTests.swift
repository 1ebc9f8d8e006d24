import Testing

@testable import Dispatching
@testable import Selection

@Suite struct WaitingLimitTests {
    private func limit(requests: Int = .max, descriptors: Int = .max) -> WaitingLimit<String> {
        var limit = WaitingLimit<String>()
        limit.capacity = WaitingLimit.Size(requests: requests, descriptors: descriptors)
        return limit
    }

    @Test func theUserWithTheMostLosesHerNewest() {
        var limit = limit(requests: 3)
        for name in ["a1", "a2", "a3"] { #expect(limit.add(name, turn: Turn(user: 1), descriptors: 1).displaced == nil) }
        #expect(limit.add("a4", turn: Turn(user: 1), descriptors: 1).displaced?.request == "a4")
        #expect(limit.add("b1", turn: Turn(user: 2), descriptors: 1).displaced?.request == "a3")
        #expect(limit.add("b2", turn: Turn(user: 2), descriptors: 1).displaced?.request == "b2")
    }

    @Test func aSiteThatInventsUsersGainsNothing() {
        var limit = limit(requests: 6)
        for _ in 0..<2 { _ = limit.add("own", turn: Turn(user: 1), descriptors: 1) }
        for user in 0..<4 { _ = limit.add("guest", turn: Turn(site: 9, user: UInt64(user)), descriptors: 1) }
        #expect(limit.add("own", turn: Turn(user: 1), descriptors: 1).displaced?.request == "guest")
    }

    @Test func aRequestAtAnotherNodeTakesTwoDescriptors() {
        var limit = limit(descriptors: 5)
        let losers = (1...3).map { limit.add("r\($0)", turn: Turn(), descriptors: 2).displaced?.request }
        #expect(losers == [nil, nil, "r3"])
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func itAgreesWithAPlainList(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var limit = limit(requests: 20)
        var list: [(ticket: Int, user: UInt64)] = []
        for _ in 0..<1000 {
            if !list.isEmpty, Int.random(in: 0..<5, using: &random) < 2 {
                let left = list.remove(at: Int.random(in: list.indices, using: &random))
                #expect(limit.remove(left.ticket) != nil)
                continue
            }
            let user = UInt64.random(in: 0..<4, using: &random)
            let (ticket, displaced) = limit.add("", turn: Turn(user: user), descriptors: 1)
            list.append((ticket, user))
            #expect((displaced != nil) == (list.count > 20))
            guard let loser = list.first(where: { $0.ticket == displaced?.ticket }) else { continue }
            let byUser = Dictionary(grouping: list, by: \.user)
            #expect(byUser[loser.user]?.count == byUser.values.map(\.count).max())
            #expect(byUser[loser.user]?.last?.ticket == loser.ticket)
            #expect(limit.remove(loser.ticket) == nil)
            list.removeAll { $0.ticket == loser.ticket }
        }
        #expect(limit.size == WaitingLimit.Size(requests: list.count, descriptors: list.count))
    }
}
