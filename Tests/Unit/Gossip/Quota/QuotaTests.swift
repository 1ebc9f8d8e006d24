import Testing

@testable import Gossip

/// Shared limits, with one fault at a time.
struct QuotaTests {
    static func quota(_ limit: Int, _ window: QuotaKey.Window = .minute, _ subject: String = "user:alice") -> Quota {
        Quota(
            key: QuotaKey(rule: "fair", subject: subject, unit: .requests, window: window), limit: limit, isShared: true)
    }

    /// A network whose nodes have discovered each other.
    static func network(_ settings: QuotaNetwork.Settings = .init(), seed: UInt64 = 1) -> QuotaNetwork {
        let network = QuotaNetwork(settings, seed: seed)
        network.run(5)
        return network
    }

    private func offer(_ count: Int, of quota: Quota, to nodes: Range<Int>, _ network: QuotaNetwork) {
        for index in 0..<count { network.request(of: quota, at: nodes.lowerBound + index % nodes.count) }
    }

    @Test(
        "8 nodes with a limit of 1000 a minute grant close to 1000 of 5000 simultaneous requests, and never more",
        arguments: UInt64(1)...20)
    func burst(seed: UInt64) {
        let network = Self.network(seed: seed)
        let quota = Self.quota(1000)
        offer(5000, of: quota, to: 0..<8, network)
        network.run(4)
        #expect(network.maxGranted(of: quota) <= 1000, "seed \(seed)")
        #expect(network.maxGranted(of: quota) >= 950, "seed \(seed)")
        #expect(network.refused + network.maxGranted(of: quota) == 5000, "seed \(seed)")
    }

    @Test("The limit holds during repeated partitions and after they heal", arguments: UInt64(1)...20)
    func burstUnderPartition(seed: UInt64) {
        let network = Self.network(seed: seed)
        let quota = Self.quota(1000)
        network.split([0, 0, 0, 1, 1, 1, 1, 1])
        for _ in 0..<2 {
            network.run(60)
            offer(5000, of: quota, to: 0..<8, network)
            network.run(4)
        }
        network.heal()
        offer(5000, of: quota, to: 0..<8, network)
        network.run(60)
        #expect(network.granted[quota.key]?.count == 2, "seed \(seed)")
        for granted in network.granted[quota.key, default: [:]].values {
            #expect((900...1000).contains(granted), "seed \(seed)")
        }
    }

    @Test("One node alone can use most of a budget when the others are idle", arguments: [1, 7, 40, 1000, 100_000])
    func oneNodeAlone(limit: Int) {
        var settings = QuotaNetwork.Settings()
        settings.nodes = 30
        let network = Self.network(settings)
        let quota = Self.quota(limit)
        for _ in 0..<200 {
            network.request(max(1, limit / 100), of: quota, at: 3)
            network.run(0.1)
        }
        #expect(network.maxGranted(of: quota) <= limit)
        #expect(network.maxGranted(of: quota) * 100 >= limit * 90, "\(network.maxGranted(of: quota))")
    }

    @Test("A site's own limit does not depend on other sites' nodes")
    func siteLimitIgnoresOtherSites() {
        let network = Self.network()
        var quota = Self.quota(90)
        quota.key.site = "s3"
        for index in [0, 1, 2, 4] { network.stop(index) }
        network.run(5)
        offer(200, of: quota, to: 3..<4, network)
        network.run(4)
        #expect(network.maxGranted(of: quota) == 90)
    }

    @Test("A site's own limit is never lent to another site")
    func siteLimitIsNotLentToOtherSites() {
        let wall: UInt64 = 2_000_000_000_000
        let key = QuotaKey(rule: "guests", subject: "peer:b", unit: .requests, window: .minute, site: "a")
        let want = QuotaLoanRequest.Want(key: key, limit: 100, window: wall / 60_000, amount: 10)
        func lent(to peer: NodeID) -> Int? {
            var machine = QuotaMachine(
                me: NodeID(site: "a", node: "1"), isAlone: true, settings: QuotaSettings(), memory: nil, numbersFrom: 1,
                now: Instant(nanoseconds: 1), wall: wall)
            let loanRequest = QuotaLoanRequest(number: 1, isNew: false, wants: [want])
            return machine.onQuery(loanRequest, from: peer, wall: wall)?.leases[0].amount
        }
        #expect(lent(to: NodeID(site: "a", node: "2")) == 10)
        #expect(lent(to: NodeID(site: "b", node: "1")) == 0)
    }

    @Test("A burst needs only a few loan requests")
    func loansAreBatched() {
        let network = Self.network()
        let before = network.loanRequests
        offer(5000, of: Self.quota(1000), to: 0..<8, network)
        network.run(4)
        #expect(network.loanRequests - before < 400)
    }

    @Test("A budget of 0 grants nothing and sends no loan request")
    func zeroLimit() {
        let network = Self.network()
        let before = network.loanRequests
        let quota = Self.quota(0)
        for amount in 0...2 { network.request(amount, of: quota, at: 0) }
        #expect(network.refused == 3)
        #expect(network.granted[quota.key] == nil)
        #expect(network.loanRequests == before)
    }

    @Test("A crashed node's loans are not granted again, and the next minute lacks only its share")
    func borrowerDies() {
        let network = Self.network()
        let quota = Self.quota(800)
        offer(500, of: quota, to: 0..<1, network)
        network.run(1)
        network.crash(0)
        offer(2000, of: quota, to: 1..<8, network)
        network.run(4)
        #expect((600...800).contains(network.maxGranted(of: quota)))
        network.run(55)
        offer(2000, of: quota, to: 1..<8, network)
        network.run(4)
        let later = network.granted[quota.key]?.max { $0.key < $1.key }?.value ?? 0
        #expect((600...700).contains(later))
    }

    @Test("An hour-long partition does not increase any share")
    func hourLongPartition() {
        var settings = QuotaNetwork.Settings()
        settings.nodes = 4
        let network = Self.network(settings)
        let quota = Self.quota(1000)
        network.split([0, 0, 1, 1])
        for _ in 0..<60 {
            network.run(56)
            offer(2000, of: quota, to: 0..<4, network)
            network.run(4)
        }
        #expect(network.maxGranted(of: quota) <= 1000)
        #expect((network.granted[quota.key]?.values.min() ?? 0) >= 900)
    }

    @Test("Once the other nodes have expired, each partition has the whole budget; after healing they share one again")
    func longPartition() {
        var settings = QuotaNetwork.Settings()
        settings.quota.memberSeconds = 600
        let network = Self.network(settings)
        let quota = Self.quota(1000)
        network.split([0, 0, 0, 0, 1, 1, 1, 1])
        network.run(600 + 120)
        offer(4000, of: quota, to: 0..<8, network)
        network.run(5)
        #expect((1800...2000).contains(network.maxGranted(of: quota)))
        network.heal()
        network.run(115)
        offer(4000, of: quota, to: 0..<8, network)
        network.run(5)
        let healed = network.granted[quota.key]?.max { $0.key < $1.key }?.value ?? 0
        #expect((900...1000).contains(healed))
    }

    @Test("Daily counts survive a restart of every node, graceful or not", arguments: [true, false])
    func restart(isGraceful: Bool) {
        let network = Self.network()
        let quota = Self.quota(1000, .day)
        offer(600, of: quota, to: 0..<8, network)
        network.run(5)
        for index in 0..<8 { if isGraceful { network.stop(index) } else { network.crash(index) } }
        network.run(5)
        for index in 0..<8 { network.restart(index) }
        network.run(30)
        offer(2000, of: quota, to: 0..<8, network)
        network.run(10)
        #expect((900...1000).contains(network.maxGranted(of: quota)))
    }

    @Test("A minute's budget stays usable during a rolling restart")
    func rollingRestart() {
        let network = Self.network()
        let quota = Self.quota(1000)
        offer(100, of: quota, to: 0..<8, network)
        for index in 0..<8 {
            network.stop(index)
            network.run(2)
            network.restart(index)
            network.run(2)
        }
        network.run(25)
        offer(4000, of: quota, to: 0..<8, network)
        network.run(5)
        #expect(network.granted[quota.key]?.count == 2)
        #expect(network.maxGranted(of: quota) <= 1000)
        #expect(network.maxGranted(of: quota) >= 900)
    }

    @Test("A new node has no share of a window that is already in use, and borrows")
    func newcomer() {
        let network = Self.network()
        network.crash(7)
        let quota = Self.quota(700, .day)
        offer(70, of: quota, to: 0..<7, network)
        network.run(1)
        network.loseState(7)
        network.restart(7)
        network.run(20)
        #expect(network.isSettled(7))
        offer(2000, of: quota, to: 0..<8, network)
        network.run(5)
        #expect((600...700).contains(network.maxGranted(of: quota)))
    }

    @Test("Shares never sum above the limit, even if nodes disagree about the members")
    func shares() {
        var random = SeededGenerator(seed: 7)
        for _ in 0..<300 {
            let all = (0..<40).map { NodeID(site: "s\($0)", node: "n") }
            let users = random.pick(Int.random(in: 1...40, using: &random), of: all)
            let limit = Int.random(in: 0...5000, using: &random)
            let key = Self.quota(limit, .minute, "user:\(random.next())").key
            var sum = 0
            for me in users {
                var members = QuotaMembers(me: me, isAlone: true, settings: QuotaSettings(), now: Instant(nanoseconds: 0))
                let others = Set(users).union(random.pick(Int.random(in: 0...10, using: &random), of: all)).subtracting([me])
                for other in others { members.addMember(other, used: QuotaWindows(), now: Instant(nanoseconds: 0)) }
                sum += members.share(key.stableHash, limit: limit, key, 5)
            }
            #expect(sum <= limit)
        }
    }

    @Test("A repeated loan request is not granted twice, and an invalid one is rejected")
    func repeatedAndInvalidRequests() {
        let (me, peer) = (NodeID(site: "a", node: "n"), NodeID(site: "b", node: "n"))
        var machine = QuotaMachine(me: me, isAlone: true, numbersFrom: 0, now: Instant(nanoseconds: 0), wall: 60_000)
        let quota = Self.quota(1000)
        let want = QuotaLoanRequest.Want(key: quota.key, limit: 1000, window: 1, amount: 100)
        let loanRequest = QuotaLoanRequest(number: 9, isNew: false, wants: [want])
        let first = machine.onQuery(loanRequest, from: peer, wall: 60_000)
        let again = machine.onQuery(loanRequest, from: peer, wall: 60_001)
        #expect(first?.leases.map(\.amount) == [100])
        #expect(again == first)
        let status = machine.status(of: quota.key, limit: 1000, wall: 60_001)
        #expect(status.remaining == 900)

        var long = want
        long.key.subject = String(repeating: "x", count: QuotaKey.maxTextBytes)
        for wants in [Array(repeating: want, count: QuotaLoanRequest.maxWants + 1), [long]] {
            let reply = machine.onQuery(QuotaLoanRequest(number: 10, isNew: false, wants: wants), from: peer, wall: 60_001)
            #expect(reply == nil)
        }
    }

    @Test("A borrower that claims a different limit cannot make our balance negative")
    func absurdLimit() {
        let (me, peer) = (NodeID(site: "a", node: "n"), NodeID(site: "b", node: "n"))
        var machine = QuotaMachine(me: me, isAlone: true, numbersFrom: 0, now: Instant(nanoseconds: 0), wall: 60_000)
        let quota = Self.quota(1000)
        for window in 1...2 as ClosedRange<UInt64> {
            let want = QuotaLoanRequest.Want(key: quota.key, limit: .max, window: window, amount: .max)
            _ = machine.onQuery(QuotaLoanRequest(number: window, isNew: false, wants: [want]), from: peer, wall: 60_000)
        }
        _ = machine.take(1, of: quota.key, limit: 1000, wall: 60_000)
        let later = machine.take(1, of: quota.key, limit: 1000, wall: 120_000)
        guard case .taken = later else { return #expect(Bool(false), "nothing is left in the next minute") }
    }
}
