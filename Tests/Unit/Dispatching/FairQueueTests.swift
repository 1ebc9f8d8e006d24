import Testing

@testable import Dispatching
@testable import Selection

private struct Sender: Equatable {
    var site: UInt64 = 1
    var user: UInt64
    var tokens = 10
    var lane = Lane.light
    var siteName = ""
    var project: String?
}

extension FairQueue {
    fileprivate mutating func add(_ ticket: Int, _ sender: Sender, weights: QueueWeights? = nil) {
        add(Waiting(ticket: ticket, request: request(of: sender, weights: weights), dueAt: 0))
    }

    fileprivate func request(of sender: Sender, weights: QueueWeights? = nil) -> DispatchRequest {
        var request = DispatchRequest(lane: sender.lane, turn: Turn(site: sender.site, user: sender.user))
        request.totalTokens = sender.tokens
        if let weights { request.turn.weigh(site: sender.siteName, project: sender.project, by: weights) }
        return request
    }

    /// Serves the first request that is not passed over.
    fileprivate mutating func next(passing passed: Set<Int> = []) -> (ticket: Int, cost: Double)? {
        let found = first { passed.contains($0.ticket) ? nil : Self.cost(tokens: $0.request.totalTokens) }
        return found.map { (remove(at: $0.position, charging: $0.result).ticket, $0.result) }
    }

    fileprivate mutating func drain() -> [Int] {
        var order: [Int] = []
        while let next = next() { order.append(next.ticket) }
        return order
    }
}

/// Serves a queue that stays full: each served request is replaced at once by one from the same sender, whose index is its ticket.
private func served(
    _ senders: [Sender], rounds: Int, weights: QueueWeights? = nil, tokens: (Sender) -> Int = \.tokens
) -> [(ticket: Int, cost: Double)] {
    var queue = FairQueue(batchShare: 0.125)
    func add(_ index: Int) {
        var sender = senders[index]
        sender.tokens = tokens(sender)
        queue.add(index, sender, weights: weights)
    }
    for _ in 0..<4 { senders.indices.forEach(add) }
    var order: [(ticket: Int, cost: Double)] = []
    while order.count < rounds, let next = queue.next() {
        order.append(next)
        add(next.ticket)
    }
    return order
}

@Suite struct FairQueueTests {
    @Test func usersTakeTurnsHoweverManyRequestsEachHas() {
        var queue = FairQueue(batchShare: 0.125)
        for ticket in 10..<16 { queue.add(ticket, Sender(user: 1)) }
        for ticket in 20..<23 { queue.add(ticket, Sender(user: 2)) }
        #expect(queue.drain() == [10, 20, 11, 21, 12, 22, 13, 14, 15])
    }

    @Test func sitesTakeTurnsHoweverManyUsersEachHas() {
        var queue = FairQueue(batchShare: 0.125)
        for ticket in 10..<14 { queue.add(ticket, Sender(user: UInt64(ticket))) }
        for ticket in 20..<22 { queue.add(ticket, Sender(site: 2, user: 9)) }
        #expect(queue.drain() == [10, 20, 11, 21, 12, 13])
    }

    @Test func tenTimesTheCostIsServedATenthAsOften() {
        let order = served([Sender(user: 1, tokens: 7680), Sender(user: 2, tokens: 768)], rounds: 1100)
        #expect(order.count { $0.ticket == 0 } == 100)
    }

    /// Two backlogged flows never differ by more than the largest request.
    @Test(arguments: 1...20 as ClosedRange<UInt64>) func sharesAreExact(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        let senders = (0..<3 as Range<UInt64>).flatMap { site in (0...site).map { Sender(site: site, user: $0) } }
        let order = served(senders, rounds: 2000) { .random(in: 1...($0.user == 0 ? 16_384 : 1000), using: &random) }
        var bySite = [0.0, 0, 0]
        var byUser = [0.0, 0, 0]
        for (index, cost) in order {
            bySite[Int(senders[index].site)] += cost
            if senders[index].site == 2 { byUser[Int(senders[index].user)] += cost }
            for shares in [bySite, byUser] { #expect((shares.max() ?? 0) - (shares.min() ?? 0) <= 16_384) }
        }
    }

    @Test(arguments: 1...3 as ClosedRange<UInt64>) func tokensFollowTheWeights(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var weights = QueueWeights()
        weights.sites = ["a": 3, "b": 0.5]
        weights.projects = ["climate": 2]
        let senders = [("b", nil), ("a", "climate"), ("a", "other"), ("c", nil)].map {
            Sender(user: 1, siteName: $0, project: $1)
        }
        var tokens = senders.map { _ in 0.0 }
        let order = served(senders, rounds: 4000, weights: weights) { _ in .random(in: 300...4000, using: &random) }
        for (index, cost) in order { tokens[index] += cost }
        for (got, weight) in zip(tokens, [0.5, 2, 1, 1]) {
            #expect(abs(got / tokens.reduce(0, +) * 4.5 / weight - 1) < 0.02)
        }
    }

    /// A user who sends one large request at a time still pays for each.
    @Test func debtPersistsBetweenAUsersRequests() {
        var queue = FairQueue(batchShare: 0.125)
        for _ in 0..<200 { queue.add(2, Sender(user: 2, tokens: 256)) }
        queue.add(1, Sender(user: 1, tokens: 2560))
        var order: [Int] = []
        while order.count < 110, let next = queue.next()?.ticket {
            order.append(next)
            if next == 1 { queue.add(1, Sender(user: 1, tokens: 2560)) }
        }
        #expect(order.count { $0 == 1 } == 10)
    }

    @Test func aUserWhoseRequestsCannotBeSentSavesNoCredit() {
        var queue = FairQueue(batchShare: 0.125)
        for _ in 0..<30 { for user in 1...2 { queue.add(user, Sender(user: UInt64(user))) } }
        for _ in 0..<20 { #expect(queue.next(passing: [1])?.ticket == 2) }
        #expect(queue.drain().prefix(6) == [1, 2, 1, 2, 1, 2])
    }

    @Test func interactiveGoesFirstAndRowsAreNotStarved() {
        let senders = [Sender(user: 1), Sender(user: 2, lane: .row), Sender(site: 2, user: 3, lane: .row)]
        let areRows = served(senders, rounds: 1600).map { $0.ticket > 0 }
        // Eight tokens for one, and never before interactive requests have paid for it.
        #expect((199...200).contains(areRows.count { $0 }))
        #expect(!areRows.prefix(7).contains(true))
        #expect(areRows.split(separator: true).allSatisfy { $0.count <= 8 })
    }

    @Test func rowsGoLastWithAZeroShare() {
        var queue = FairQueue(batchShare: 0)
        for ticket in 100..<104 { queue.add(ticket, Sender(user: 1, lane: .row)) }
        for ticket in 0..<40 { queue.add(ticket, Sender(user: 1)) }
        #expect(queue.drain() == Array(0..<40) + Array(100..<104))
    }

    /// Each request is named by its site, its user and its number. The queue holds five.
    @Test(
        arguments: [
            (queued: [111, 112, 113, 121, 211], new: 212, loser: 113),
            (queued: [111, 112, 121, 122, 123], new: 131, loser: 123),
            // The site counts first, although its users each have fewer.
            (queued: [111, 121, 122, 211, 212], new: 311, loser: 122),
            (queued: [111, 112, 113, 121, 211], new: 114, loser: 114),
            // The new request loses a tie.
            (queued: [111, 112, 113, 211, 212], new: 213, loser: 213),
            (queued: [111, 211, 311, 411, 511], new: 611, loser: 611),
        ] as [(queued: [UInt64], new: UInt64, loser: UInt64)])
    func inAFullQueueTheSiteAndUserWithTheMostLoseTheirNewest(queued: [UInt64], new: UInt64, loser: UInt64) {
        var rig = Rig(slots: 1) { $0.queueLimit = 5 }
        rig.ask("running")
        for name in queued + [new] { rig.ask("\(name)", user: name / 10 % 10, site: name / 100) }
        #expect(rig.lost == ["\(loser)"])
        #expect(rig.dispatcher.queued == 5)
    }

    @Test func aUsersChatTakesThePlaceOfTheirOwnFlexRequest() {
        var rig = Rig(slots: 1) { $0.queueLimit = 2 }
        for number in 0...3 { rig.ask("row\(number)", .row) }
        rig.ask("chat")
        #expect(rig.lost == ["row3", "row2"])
    }

    /// Extreme estimates give neither a free turn nor an endless debt.
    @Test(
        arguments: [(Int.min, 256.0), (-1, 256), (0, 256), (257, 512), (65_536, 65_536), (Int.max, 65_536)]
            as [(Int, Double)])
    func costsAreBounded(_ tokens: Int, _ cost: Double) {
        #expect(FairQueue.cost(tokens: tokens) == cost)
    }

    @Test func aNewUserWaitsForOneTurnOfEachOther() {
        var queue = FairQueue(batchShare: 0.125)
        for ticket in 0..<20 { queue.add(ticket, Sender(user: 1)) }
        let senders = [Sender(user: 1), Sender(user: 2), Sender(site: 2, user: 1), Sender(user: 2, lane: .row)]
        #expect(senders.map { queue.countAhead(of: queue.request(of: $0)) } == [20, 1, 1, 20])
    }

    /// Compares with a plain list: each request is sent or withdrawn once, in its user's order, and no slot is lost.
    @Test(arguments: 1...20 as ClosedRange<UInt64>) func nothingIsLostOrDoubled(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var rig = Rig(servers: 2, slots: 4, slotsEach: 2) { $0.countsPrompts = false }
        var open: [(name: String, flow: [UInt64])] = []
        var waiting: [(name: String, flow: [UInt64])] = []
        for number in 0..<1500 {
            let sentBefore = rig.sent.count
            if open.isEmpty || open.count < 60 && random.next() % 2 == 0 {
                let flow = [random.next() % 3, random.next() % 3, random.next() % 5]
                open.append(("\(number)", flow))
                waiting.append(("\(number)", flow))
                rig.ask("\(number)", flow[0] == 0 ? .row : .light, user: flow[2], site: flow[1], tokens: number * 7)
            } else {
                let name = open.remove(at: Int(random.next() % UInt64(open.count))).name
                waiting.removeAll { $0.name == name }
                rig.end(name)
            }
            for name in rig.sent[sentBefore...] {
                guard let index = waiting.firstIndex(where: { $0.name == name }) else { return #expect(name == "waiting") }
                let flow = waiting.remove(at: index).flow
                #expect(!waiting[..<index].contains { $0.flow == flow })
            }
            #expect(rig.dispatcher.queued == waiting.count && rig.dispatcher.running == min(open.count, 4))
            #expect(rig.dispatcher.places.all.reduce(0) { $0 + $1.open } == rig.dispatcher.running)
        }
    }
}
