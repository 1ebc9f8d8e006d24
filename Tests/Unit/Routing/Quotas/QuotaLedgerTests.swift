import CLinux
import Gossip
import Testing

@testable import Routing

/// Ledgers that call each other's mesh routes directly.
struct QuotaLedgerTests {
    private static func key(_ subject: String = "user:alice", _ window: QuotaKey.Window = .day) -> QuotaKey {
        QuotaKey(rule: "fair", subject: subject, unit: .requests, window: window)
    }

    private func federation(_ count: Int) -> [QuotaLedger] {
        let names = (0..<count).map { NodeID(site: "s\($0)", node: "n") }
        let ledgers = names.map { QuotaLedger(me: $0, isAlone: false) }
        for (me, ledger) in zip(names, ledgers) {
            ledger.connect { node, body in
                guard let index = names.firstIndex(of: node) else { return nil }
                let answer = await ledgers[index].route.handler(MeshCall(peer: me, certificate: [], body: body))
                return (answer.status, answer.body)
            }
        }
        for ledger in ledgers { ledger.onTick(names.map { ($0, .alive) }) }
        return ledgers
    }

    private func take(_ count: Int, of counter: QuotaCounter) async -> Int {
        var taken = 0
        for _ in 0..<count {
            let deadline = mesh_monotonic_ns() + 20_000_000_000
            let answer = await counter.take(1, nowMilliseconds: QuotaLedger.wall, deadline: deadline)
            if case .taken = answer { taken += 1 }
        }
        return taken
    }

    @Test func oneNodeBorrowsWhatOthersDoNotUse() async {
        let ledgers = federation(3)
        let counters = ledgers.map { $0.counter(of: Self.key(), limit: 300, isShared: true) }
        let first = await take(350, of: counters[0])
        #expect((280...300).contains(first))
        let second = await take(350, of: counters[1])
        let third = await take(350, of: counters[2])
        #expect(first + second + third <= 300)
        let reports = ledgers.flatMap { $0.reports(atMost: 10) }
        let (taken, borrowed, lent) = reports.reduce(into: (0, 0, 0)) { sums, report in
            sums.0 += report.count.taken
            sums.1 += report.count.borrowed
            sums.2 += report.count.lent
        }
        #expect(taken == first + second + third)
        #expect(borrowed == lent)
    }

    @Test func waitingForASilentNodeEndsAtTheDeadline() async {
        let (me, other) = (NodeID(site: "a", node: "n"), NodeID(site: "b", node: "n"))
        let ledger = QuotaLedger(me: me, isAlone: true)
        ledger.connect { _, _ in
            await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
            return nil
        }
        ledger.onTick([(me, .alive), (other, .alive)])
        let counter = ledger.counter(of: Self.key(), limit: 10, isShared: true)
        async let answer = counter.take(10, nowMilliseconds: QuotaLedger.wall, deadline: mesh_monotonic_ns())
        while ledger.statistics.waited == 0 { await Task.yield() }
        ledger.onDeadlines()
        guard case .refused(let status) = await answer else { return #expect(Bool(false), "more was had than there is") }
        #expect(status.limit == 10)
    }

    @Test func invalidLoanRequestsAreRejected() async {
        let ledger = QuotaLedger()
        for text in ["", "{}", #"{"number":-1,"isNew":true,"wants":[]}"#] {
            let peer = NodeID(site: "b", node: "n")
            let answer = await ledger.route.handler(MeshCall(peer: peer, certificate: [], body: Array(text.utf8)))
            #expect(answer.status == 400)
        }
    }

    @Test("A key has one count, whatever its limit")
    func oneCount() {
        let ledger = QuotaLedger()
        let wall = QuotaLedger.wall
        for isShared in [true, false] {
            let key = Self.key("user:\(isShared)")
            let counter = ledger.counter(of: key, limit: 10, isShared: isShared)
            #expect(counter === ledger.counter(of: key, limit: 10, isShared: isShared))
            _ = counter.tryTake(7, nowMilliseconds: wall)
            let other = ledger.counter(of: key, limit: 20, isShared: isShared)
            #expect(other.status(nowMilliseconds: wall).remaining == 13)
            other.settle(-5, nowMilliseconds: wall)
            #expect(counter.status(nowMilliseconds: wall).remaining == 8)
        }
    }

    @Test("A limit of 0 rejects everything, shared or not", arguments: [true, false])
    func nothing(isShared: Bool) {
        let counter = QuotaLedger().counter(of: Self.key(), limit: 0, isShared: isShared)
        for amount in 0...1 {
            guard case .refused? = counter.tryTake(amount, nowMilliseconds: QuotaLedger.wall) else {
                #expect(Bool(false), "\(amount) passed")
                continue
            }
        }
    }

    @Test("Daily counts survive any restart, and per-minute counts a clean one", arguments: [true, false])
    func restart(isComplete: Bool) {
        let ledger = QuotaLedger()
        let minute = QuotaWindows(at: QuotaLedger.wall).minute
        for isShared in [true, false] {
            for window in QuotaKey.Window.withShares {
                let counter = ledger.counter(of: Self.key("\(isShared)", window), limit: 100, isShared: isShared)
                _ = counter.tryTake(40, nowMilliseconds: QuotaLedger.wall)
            }
        }
        let memory = ledger.memory(isComplete: isComplete)
        // Unless the minute has just ended.
        #expect(memory.counts.count == (isComplete ? 4 : 2) || QuotaWindows(at: memory.at).minute > minute)
        let later = QuotaLedger(memory: memory)
        for isShared in [true, false] {
            let counter = later.counter(of: Self.key("\(isShared)"), limit: 100, isShared: isShared)
            #expect(counter.status(nowMilliseconds: QuotaLedger.wall).remaining == 60)
        }
    }

    @Test("Referenced counters and the fullest ones are not evicted")
    func manyKeys() {
        var settings = QuotaSettings()
        settings.maxKeys = 64
        let ledger = QuotaLedger(settings: settings)
        let wall = QuotaLedger.wall
        let held = ledger.counter(of: Self.key("held"), limit: 100, isShared: false)
        _ = ledger.counter(of: Self.key("full"), limit: 100, isShared: false).tryTake(99, nowMilliseconds: wall)
        for number in 0..<1000 {
            _ = ledger.counter(of: Self.key("\(number)"), limit: 100, isShared: false).tryTake(1, nowMilliseconds: wall)
        }
        #expect(held === ledger.counter(of: Self.key("held"), limit: 100, isShared: false))
        #expect(
            ledger.counter(of: Self.key("full"), limit: 100, isShared: false).status(nowMilliseconds: wall).remaining == 1)
        #expect(ledger.reports(atMost: 1000).count <= 64)
        #expect(ledger.reports(atMost: 1).map(\.count.taken) == [99])
    }
}
