import Testing

@testable import Trust

@Suite struct RenewalScheduleTests {
    private let week = RenewalSchedule(issuedAt: 1_000_000, endsAt: 1_000_000 + 604_800)

    @Test(arguments: [
        (0.0, RenewalSchedule.Urgency.none), (0.499, .none), (0.5, .due), (0.79, .due), (0.8, .pressing), (0.999, .pressing),
        (1.0, .over), (7.0, .over),
    ])
    func urgencyGrowsWithAge(spent: Double, urgency: RenewalSchedule.Urgency) {
        let now = week.issuedAt + Int64((spent * 604_800).rounded())
        #expect(week.urgency(now: now) == urgency)
    }

    @Test func aCertificateIsRenewedLongBeforeItsEnd() {
        let month = RenewalSchedule(issuedAt: 0, endsAt: Int64(Issuer.validSeconds))
        #expect(Double(month.endsAt) - month.firstTry(spread: 1) >= 26 * 86_400)
        #expect(month.urgency(now: 3 * 86_400) == .none && month.urgency(now: 4 * 86_400) == .due)
        #expect(week.hasFormerLifetime && !month.hasFormerLifetime)
        // Another issuer's longer certificate is not traded for a shorter one.
        #expect(RenewalSchedule(issuedAt: 0, endsAt: 360 * 86_400).firstTry(spread: 0) == 180 * 86_400)
    }

    /// Nodes certified at the same time renew at different times, and never before half of the lifetime.
    @Test func theFirstTryIsSpread() {
        let tries = [-1, 0, 0.25, 0.5, 1, 2].map { week.firstTry(spread: $0) - Double(week.issuedAt) }
        #expect(tries == tries.sorted())
        #expect(tries.first == 302_400 && tries.last == 332_640)
        #expect(Set(tries).count == 4)
    }

    /// Enough attempts fit into the second half of the lifetime, and a long lifetime does not mean long delays.
    @Test(arguments: [60, 3600, 86_400, 604_800, 31_536_000] as [Int64])
    func triesAreManyAndBounded(life: Int64) {
        let schedule = RenewalSchedule(issuedAt: 0, endsAt: life)
        for spread in [0, 0.5, 1.0] {
            let pause = schedule.retry(spread: spread)
            #expect(pause >= 0.75 && pause <= 750)
            #expect(Double(life) * 0.45 / pause >= 8)
        }
    }

    /// A certificate is backdated by five minutes, which do not count unless its lifetime is no longer than that.
    @Test func backdatingDoesNotCountAsAge() throws {
        let pki = try TestPKI.shared.get()
        let defaultSchedule = RenewalSchedule(
            try pki.leaf {
                $0.notBefore = TestPKI.now - 300
                $0.notAfter = TestPKI.now + 20
            })
        #expect(defaultSchedule == RenewalSchedule(issuedAt: TestPKI.now, endsAt: TestPKI.now + 20))
        let short = RenewalSchedule(
            try pki.leaf {
                $0.notBefore = TestPKI.now
                $0.notAfter = TestPKI.now + 20
            })
        #expect(short.issuedAt == TestPKI.now)
    }

    @Test func zeroLifetimeIsExpired() {
        #expect(RenewalSchedule(issuedAt: 5, endsAt: 5).spent(now: 5) == 1)
        #expect(RenewalSchedule(issuedAt: 9, endsAt: 5).urgency(now: 5) == .over)
    }
}
