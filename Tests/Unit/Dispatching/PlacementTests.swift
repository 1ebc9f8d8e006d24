import Gossip
import Testing

@testable import Dispatching
@testable import Selection

extension Rig {
    /// Runs a request to its end, and returns its server.
    @discardableResult
    fileprivate mutating func serve(
        _ text: String, _ lane: Lane = .light, _ configure: (inout DispatchRequest) -> Void = { _ in }
    )
        -> ServerID?
    {
        ask(text, lane, text: text, configure)
        defer { end(text) }
        return server(of: text)
    }
}

@Suite struct PlacementTests {
    @Test func idleServersTakeTurnsAtNewTextAndConversationsStay() {
        var rig = Rig(servers: 2)
        #expect(["abc", "xyz", "abcd", "xyzw"].map { rig.serve($0) } == [0, 1, 0, 1])
    }

    @Test func aServerThatJoinsGetsItsPartOfTheNewText() {
        var rig = Rig()
        for text in ["a", "b", "c", "d"] { rig.serve(text) }
        rig.addServer()
        #expect(["e", "f", "g", "h"].count { rig.serve($0) == 1 } == 2)
    }

    @Test(arguments: [(givesUpIn: 600.0, waits: 4.0), (givesUpIn: 3, waits: 1.5)])
    func aWaitForACacheEnds(givesUpIn: Double, waits: Double) {
        var rig = Rig(servers: 2, slotsEach: 1)
        rig.ask("first", text: "abcd")
        rig.answer("first")
        rig.ask("next", text: "abcde") { $0.givesUpAt = $0.arrivedAt + givesUpIn }
        rig.wait(waits - 0.1)
        #expect(rig.sent == ["first"] && rig.cause == .cache)
        rig.wait(0.2)
        #expect(rig.server(of: "next") == 1)
    }

    @Test func aRequestThatWaitsForItsCacheHoldsUpNoOther() {
        var rig = Rig(servers: 2, slotsEach: 1)
        rig.ask("first", text: "abcd")
        rig.answer("first")
        rig.ask("next", text: "abcde")
        rig.ask("other", text: "x")
        rig.end("first")
        #expect(rig.sent == ["first", "other", "next"] && rig.server(of: "next") == 0)
    }

    @Test(arguments: [(Lane.heavy, "cached"), (.light, "new"), (.row, "new")])
    func onlyAHeavyUsersCachedRequestPassesAnEarlierOne(lane: Lane, first: String) {
        var rig = Rig(slots: 1)
        rig.ask("running", lane, text: "abcd")
        rig.ask("new", lane, text: "wxyz")
        rig.wait(1)
        rig.ask("cached", lane, text: "abcde")
        rig.end("running")
        #expect(rig.sent.last == first)
    }

    @Test(arguments: [(Lane.heavy, 0.0), (.light, 2000)]) func aHeavyUsersPrefixExpires(lane: Lane, cached: Double) {
        var rig = Rig()
        rig.poll(running: 0, memory: 0)
        rig.serve("ab")
        // A third of the memory.
        rig.serve(String(repeating: "x", count: 33))
        #expect(rig.caches[0].cachedTokens(of: rig.prompt("abc"), isContested: lane == .heavy) == cached)
    }

    @Test func aTextIsNotReadAgainBecauseTwoOthersAreUnreadAtItsServer() {
        var rig = Rig(servers: 2)
        rig.offer(1) { $0.isOpen = false }
        rig.serve("abcd")
        rig.ask("others", tokens: 7000)
        rig.offer(1) { _ in }
        rig.ask("running")
        rig.answer("running")
        rig.ask("again", text: "abcde")
        #expect(rig.server(of: "running") == 1 && rig.cause == .cache)
        rig.answer("others")
        #expect(rig.server(of: "again") == 0)
    }

    @Test func besideBulkLightRequestsKeepToTheFirstServer() {
        var rig = Rig(servers: 3)
        rig.ask("bulk", .row)
        let servers = (0..<30).map { number in
            rig.ask("\(number)", user: UInt64(number))
            rig.answer("\(number)")
            return rig.server(of: "\(number)")
        }
        #expect(servers.prefix(26).allSatisfy { $0 == 0 } && servers.last == 1)
    }

    @Test func onlyAServerThatSuitsARequestGetsIt() {
        var rig = Rig(servers: 4)
        let now = rig.now
        rig.offer(0) { $0.withdrawn = .tools }
        rig.offer(1) { $0.endsAt = now + 10 }
        rig.offer(2) { $0.isOpen = false }
        rig.offer(3) { $0.adapters = ["legal"] }
        let servers = [
            rig.serve("a") { $0.needs.adapter = "legal" },
            rig.serve("b") { ($0.needs.capabilities, $0.needs.seconds) = (.tools, 60) },
            rig.serve("c") { $0.needs.adapter = "medical" },
        ]
        #expect(servers == [3, 3, nil] && rig.sent.count == 3)
    }

    @Test func anEjectedServerIsUsedOnlyIfAllAre() {
        var rig = Rig(servers: 2)
        rig.offer(0) { $0.isEjected = true }
        #expect(rig.serve("a") == 1)
        #expect(rig.serve("b") { $0.needs.excluded = [1] } == nil)
        rig.offer(1) { $0.isEjected = true }
        #expect(rig.serve("c") == 0)
    }

    @Test func aRetryKeepsItsSlotAndGoesFirst() {
        var rig = Rig(servers: 2, slots: 2, slotsEach: 1)
        for name in ["fails", "runs", "waits"] { rig.ask(name) }
        rig.retry("fails", excluding: [0])
        #expect(rig.sent == ["fails", "runs"])
        rig.end("runs")
        #expect(rig.server(of: "fails") == 1 && rig.server(of: "waits") == 0)
    }

    @Test func theRequestsOfARemovedServerKeepTheirSlots() {
        var rig = Rig(servers: 2)
        rig.ask("running")
        rig.dispatcher.remove(server: 0)
        rig.offer(0) { _ in }
        #expect(rig.dispatcher.running == 1)
        rig.end("running")
        #expect(rig.dispatcher.running == 0 && rig.dispatcher.places.all.map(\.open) == [0, 0])
    }

    @Test func rowsThatWaitForTheirShareHoldUpNoGuestsChat() {
        var rig = Rig()
        rig.ask("chat")
        for name in ["row", "later row"] { rig.ask(name, .row, tokens: 3000) }
        rig.ask("guest", user: 2) { $0.isGuest = true }
        #expect(rig.sent == ["chat", "row", "guest"] && rig.cause == .batch)
    }

    @Test(arguments: [([], 9), ([1, 1, 50], 13), ([5, 5], 29), ([17, 17, 17], 77)] as [([Int], Int)])
    func aUserIsHeavyWithManyMoreRequestsThanTheOthers(others: [Int], firstHeavy: Int) {
        var users = HeavyUsers()
        for (user, count) in others.enumerated() {
            for _ in 0..<count { _ = users.begin(model: 1, user: UInt64(user), name: "other") }
        }
        for user in 0..<9 as Range<UInt64> {
            for _ in 0..<3 { _ = users.begin(model: 2, user: 90 + user, name: "elsewhere") }
        }
        let areHeavy = (1...firstHeavy).map { _ in users.begin(model: 1, user: 90, name: "agents") }
        #expect(areHeavy.firstIndex(of: true) == firstHeavy - 1)
        #expect(users.all.contains { $0.name == "agents" && $0.requests == firstHeavy })
        users.end(model: 1, user: 90, wasHeavy: true)
        #expect(!users.all.contains { $0.name == "agents" })
    }
}
