import Testing

@testable import Gossip

/// One site cannot borrow so much that the others get nothing.
struct QuotaLendingTests {
    private static let day: UInt64 = 1440

    /// A node of site `home` that lends quota. All borrowers are in its member list.
    private struct Lender {
        var machine: QuotaMachine
        private var lastNumber: UInt64 = 0

        init(others: [NodeID] = [], settings: QuotaSettings = QuotaSettings()) {
            machine = QuotaMachine(
                me: NodeID(site: "home", node: "n"), isAlone: true, settings: settings, numbersFrom: 0,
                now: Instant(nanoseconds: 0), wall: 60_000)
            for node in [NodeID(site: "greedy", node: "n"), NodeID(site: "modest", node: "n")] + others {
                _ = machine.onQuery(loanRequest([]), from: node, wall: 60_000)
            }
        }

        private mutating func loanRequest(_ wants: [QuotaLoanRequest.Want]) -> QuotaLoanRequest {
            lastNumber += 1
            return QuotaLoanRequest(number: lastNumber, isNew: false, wants: wants)
        }

        /// - Parameter minute: the time on this node's clock. `ahead` is how many windows the requester's clock is ahead.
        mutating func lend(
            _ amount: Int, of quota: Quota, to site: String, node: String = "n", minute: UInt64, ahead: UInt64 = 0
        ) -> Int {
            // Two seconds before the next minute, a fast clock may already be in it.
            let wall = minute * 60_000 + (ahead == 0 ? 0 : 58_000)
            let window = wall / quota.key.window.milliseconds + ahead
            let want = QuotaLoanRequest.Want(key: quota.key, limit: quota.limit, window: window, amount: amount)
            let reply = machine.onQuery(loanRequest([want]), from: NodeID(site: site, node: node), wall: wall)
            return reply?.leases.first?.amount ?? -1
        }

        mutating func take(_ amount: Int, of quota: Quota, minute: UInt64) -> Bool {
            guard case .taken? = machine.take(amount, of: quota.key, limit: quota.limit, wall: minute * 60_000) else {
                return false
            }
            return true
        }
    }

    @Test(
        "The first borrower of a window leaves other sites their earlier demand, up to an equal part",
        arguments: ["all", "project:climate", "user:alice"], [(amount: 100, minimum: 100), (amount: 900, minimum: 145)])
    func needs(subject: String, wanted: (amount: Int, minimum: Int)) {
        // The lender's share is 300.
        let quota = QuotaTests.quota(900, .minute, subject)
        var lender = Lender()
        for minute in 10...13 as ClosedRange<UInt64> {
            let greedy = lender.lend(900, of: quota, to: "greedy", minute: minute)
            let modest = lender.lend(wanted.amount, of: quota, to: "modest", minute: minute)
            #expect(greedy + modest <= 300)
            // In the first minute the lender does not know the second site's demand yet.
            if minute > 10 { #expect(modest >= wanted.minimum, "minute \(minute)") }
        }
        // The demand is remembered across two idle minutes.
        _ = lender.lend(900, of: quota, to: "greedy", minute: 16)
        #expect(lender.lend(25, of: quota, to: "modest", minute: 16) == 25)
    }

    @Test("The next window cannot be leased out entirely before it begins")
    func ahead() {
        let quota = QuotaTests.quota(900, .minute, "all")
        var lender = Lender()
        _ = lender.lend(100, of: quota, to: "modest", minute: 10)
        _ = lender.lend(900, of: quota, to: "greedy", minute: 10, ahead: 1)
        #expect(lender.lend(100, of: quota, to: "modest", minute: 11) == 100)
    }

    @Test("For a locally active user, another site gets an equal part, and more only as the window passes")
    func users() {
        // The lender's share is 300: there are five nodes at three sites.
        let quota = QuotaTests.quota(1500)
        var lender = Lender(others: [NodeID(site: "greedy", node: "another"), NodeID(site: "home", node: "other")])
        let isTaken = lender.take(1, of: quota, minute: 10)
        #expect(isTaken)
        let later = 10 + Self.day / 2
        #expect(lender.lend(900, of: quota, to: "greedy", minute: later) == 100)
        #expect(lender.lend(900, of: quota, to: "greedy", node: "another", minute: later) == 0)
        let isLeft = lender.take(200, of: quota, minute: later)
        #expect(isLeft)
        #expect(lender.lend(900, of: quota, to: "greedy", minute: later, ahead: 1) == 100)
        // Nodes of the lender's own site see the same users.
        #expect(lender.lend(900, of: quota, to: "home", node: "other", minute: later + 5) > 150)
        // A user who has been inactive here for two days may have moved to another site.
        #expect(lender.lend(900, of: quota, to: "greedy", minute: later + 2 * Self.day) > 200)
    }

    @Test("Loans are remembered across a restart")
    func restart() {
        let greedy = QuotaAccount.Requester(site: "greedy", isOwnSite: false, sites: 3)
        let quota = QuotaTests.quota(900, .day)
        var account = QuotaAccount(quota, now: 0)
        account.setShare(300, membershipVersion: 1)
        let isTaken = account.take(1)
        #expect(isTaken)
        #expect(account.lend(900, to: greedy, of: 0, next: 300, now: 0) == 100)
        var restored = QuotaAccount(quota, now: 0)
        restored.restore(account.snapshot)
        restored.setShare(300, membershipVersion: 1)
        #expect(restored.lend(900, to: greedy, of: 0, next: 300, now: 0) == 0)
    }

    @Test("Keys that one site invents do not crowd out other sites' keys")
    func keys() {
        var settings = QuotaSettings()
        settings.maxKeys = 64
        var lender = Lender(settings: settings)
        for number in 0..<1000 {
            _ = lender.lend(1, of: QuotaTests.quota(900, .minute, "user:\(number)"), to: "greedy", minute: 10)
        }
        #expect(lender.lend(10, of: QuotaTests.quota(900), to: "modest", minute: 10) == 10)
        // Keys whose window has ended do not count.
        #expect(lender.lend(10, of: QuotaTests.quota(900, .minute, "user:new"), to: "greedy", minute: 12) == 10)
    }

    @Test("A node that takes all it can at the start of each minute does not starve another node's users", arguments: 1...2)
    func greedyNode(seed: Int) {
        let network = QuotaTests.network(seed: UInt64(seed))
        // Each of the eight nodes has a share of 100.
        let quota = QuotaTests.quota(800)
        network.run(56)
        for minute in 0..<4 {
            let before = network.grantedAt[0] ?? 0
            for _ in 0..<800 { network.request(of: quota, at: 7) }
            network.run(5)
            for _ in 0..<50 {
                for _ in 0..<6 { network.request(of: quota, at: 0) }
                network.run(1)
            }
            network.run(5)
            let granted = (network.grantedAt[0] ?? 0) - before
            if minute > 1 { #expect(granted >= 150, "seed \(seed), minute \(minute)") }
        }
        #expect(network.maxGranted(of: quota) <= 800)
    }
}
