import Testing

@testable import Gossip

@Suite("Quotas under a wrong clock")
struct QuotaClockTests {
    private static let day: Int64 = 86_400_000
    /// 30 seconds after noon on 10 March 2026.
    private static let now = UInt64(20_522 * day + day / 2 + 30_000)
    private static let leaps: [Int64] = [60_000, 120_000, day, 2 * day, 25 * day, 40 * day, 4000 * day].flatMap {
        [$0, -$0]
    }

    private static func key(_ window: QuotaKey.Window) -> QuotaKey {
        QuotaKey(rule: "r", subject: "all", unit: .tokens, window: window)
    }

    @Test(arguments: QuotaKey.Window.allCases, leaps)
    func aCountOutlastsALeapAndARestartDuringIt(_ window: QuotaKey.Window, _ leap: Int64) {
        let wrong = UInt64(Int64(Self.now) + leap)
        var quota = LocalQuota(Self.key(window), wall: Self.now)
        _ = quota.take(70, limit: 100, wall: Self.now)
        let isNewWindow = window.number(at: wrong) > window.number(at: Self.now)
        #expect(quota.status(limit: 100, wall: wrong).remaining == (isNewWindow ? 100 : 30))

        var restarted = LocalQuota(Self.key(window), wall: 0)
        for count in quota.counts(since: min(Self.now, wrong), wall: wrong) { restarted.remember(count, wall: wrong) }
        #expect(quota.status(limit: 100, wall: Self.now).remaining == 30)
        #expect(restarted.status(limit: 100, wall: Self.now).remaining == 30)
    }

    @Test(arguments: leaps)
    func whatWasLentStaysLent(_ leap: Int64) {
        let key = Self.key(.day)
        var machine = QuotaMachine(
            me: NodeID(site: "a", node: "n"), isAlone: true, numbersFrom: 0, now: Instant(nanoseconds: 0), wall: Self.now)
        let want = QuotaLoanRequest.Want(key: key, limit: 1000, window: key.window.number(at: Self.now), amount: 100)
        let request = QuotaLoanRequest(number: 1, isNew: false, wants: [want])
        _ = machine.onQuery(request, from: NodeID(site: "b", node: "n"), wall: Self.now)
        _ = machine.status(of: key, limit: 1000, wall: UInt64(Int64(Self.now) + leap))
        #expect(machine.status(of: key, limit: 1000, wall: Self.now).remaining == 900)
    }

    @Test(arguments: leaps)
    func aSharedMonthKeepsAllTallies(_ leap: Int64) {
        let other = NodeID(site: "b", node: "n")
        var usage = MonthlyUsage(Self.key(.month), limit: 1000, wall: Self.now)
        let today = usage.day
        usage.add(300, takenAt: Self.now)
        usage.record(MonthlyUsage.Tally(day: today, today: 200), of: other, askedOn: today)
        usage.advance(wall: UInt64(Int64(Self.now) + leap))
        let answer = MonthlyUsage.Tally(day: today, today: 200).on(usage.day)
        usage.record(answer, of: other, askedOn: usage.day)
        #expect(usage.tally(on: today).total == 300)
        usage.advance(wall: Self.now)
        #expect(usage.day == today)
        #expect(usage.status(wall: Self.now).remaining == 500)
    }
}
