import Testing

@testable import LocalModels

@Suite struct ServiceRateTests {
    private static let second: UInt64 = 1_000_000_000

    @Test func noEstimateBeforeTheFirstRelease() {
        var rate = ServiceRate()
        #expect(rate.seconds(for: 1, slots: 2, now: 0) == nil)
        rate.capacityChanged(isFull: true, now: Self.second)
        #expect(rate.seconds(for: 1, slots: 2, now: 9 * Self.second) == nil)
    }

    @Test func queueTimeFollowsTheReleaseRate() throws {
        var rate = ServiceRate()
        rate.capacityChanged(isFull: true, now: Self.second)
        for step in 1...20 as ClosedRange<UInt64> {
            rate.slotReleased(slots: 4, isFull: true, now: Self.second * (1 + 2 * step))
        }
        let now = 41 * Self.second
        #expect(try #require(rate.seconds(for: 3, slots: 4, now: now)) == 6)
        // Twice the slots, half the wait.
        #expect(try #require(rate.seconds(for: 3, slots: 8, now: now)) == 3)
        // A long silence raises the estimate.
        #expect(abs(try #require(rate.seconds(for: 1, slots: 4, now: now + 30 * Self.second)) - 7.5) < 1e-6)
    }

    /// After a failover, all slots are taken at once and released at once.
    @Test func burstsOfReleasesAreAveraged() throws {
        var rate = ServiceRate()
        var now = Self.second
        rate.capacityChanged(isFull: true, now: now)
        for round in 1...6 {
            now += 15 * Self.second
            for leaving in 1...8 {
                rate.slotReleased(slots: 8, isFull: true, now: now)
                let known = rate.seconds(for: 8, slots: 8, now: now)
                if round == 1, leaving < 8 {
                    #expect(known == nil)
                } else {
                    #expect((14...27).contains(try #require(known)))
                }
            }
            #expect((14...27).contains(try #require(rate.seconds(for: 8, slots: 8, now: now + 14 * Self.second))))
        }
    }

    @Test func idleTimeIsIgnored() throws {
        var rate = ServiceRate()
        rate.capacityChanged(isFull: true, now: Self.second)
        rate.slotReleased(slots: 1, isFull: false, now: 2 * Self.second)
        // An hour with nothing to do.
        #expect(try #require(rate.seconds(for: 1, slots: 1, now: 3600 * Self.second)) == 1)
        rate.capacityChanged(isFull: true, now: 3600 * Self.second)
        rate.slotReleased(slots: 1, isFull: true, now: 3601 * Self.second)
        #expect(try #require(rate.seconds(for: 1, slots: 1, now: 3601 * Self.second)) == 1)
    }

    @Test func noEstimateIfNoTimeHasPassed() {
        var rate = ServiceRate()
        rate.capacityChanged(isFull: true, now: 5)
        rate.slotReleased(slots: 1, isFull: true, now: 5)
        #expect(rate.seconds(for: 1, slots: 1, now: 5) == nil)
    }

    @Test func speedIgnoresShortResponses() throws {
        let speed = GenerationSpeed()
        speed.add(tokens: GenerationSpeed.minTokens - 1, seconds: 0.001)
        speed.add(tokens: 100, seconds: 0)
        #expect(speed.tokensPerSecond == nil)
        speed.add(tokens: 100, seconds: 4)
        #expect(speed.tokensPerSecond == 25)
        for _ in 0..<100 { speed.add(tokens: 100, seconds: 2) }
        #expect(abs(try #require(speed.tokensPerSecond) - 50) < 1)
    }
}
