import Testing

@testable import Routing

@Suite struct EnrolmentLimiterTests {
    private static let second: UInt64 = 1_000_000_000

    private func limiter(_ change: (inout EnrolmentLimiter.Settings) -> Void = { _ in }) -> EnrolmentLimiter {
        var settings = EnrolmentLimiter.Settings()
        settings.perSecond = 1
        change(&settings)
        return EnrolmentLimiter(settings)
    }

    @Test func anAddressIsLimitedAndRecovers() {
        let limiter = limiter { $0.burst = 3 }
        for _ in 0..<3 { #expect(limiter.retryDelay("a", now: 0) == nil) }
        #expect(limiter.retryDelay("a", now: 0) == 1)
        #expect(limiter.retryDelay("b", now: 0) == nil)
        #expect(limiter.retryDelay("a", now: Self.second) == nil)
        #expect(limiter.retryDelay("a", now: Self.second) == 1)
    }

    /// Each event loop caches its own time.
    @Test func clockSkewBetweenLoopsGivesNoExtraTokens() {
        let limiter = limiter { $0.burst = 3 }
        for _ in 0..<3 { #expect(limiter.retryDelay("a", now: Self.second) == nil) }
        #expect(limiter.retryDelay("a", now: Self.second - 1) == 1)
        #expect(limiter.retryDelay("a", now: Self.second + 1) == 1)
    }

    @Test func allAddressesShareALimit() {
        let limiter = limiter { $0.totalBurst = 10 }
        let refused = (0..<20).filter { limiter.retryDelay("a\($0)", now: 0) != nil }
        #expect(refused.count == 10)
        #expect(limiter.retryDelay("z", now: Self.second) == nil)
    }

    /// An address over its own limit does not use the shared bucket.
    @Test func oneDoesNotStarveTheOthers() {
        let limiter = limiter {
            $0.burst = 2
            $0.totalBurst = 5
        }
        for _ in 0..<100 { _ = limiter.retryDelay("greedy", now: 0) }
        for index in 0..<3 { #expect(limiter.retryDelay("a\(index)", now: 0) == nil) }
    }

    @Test func memoryIsBounded() {
        let limiter = limiter { $0.addresses = 8 }
        for index in 0..<1000 { _ = limiter.retryDelay("a\(index)", now: UInt64(index) * Self.second) }
        #expect(limiter.addressCount <= 8)
    }
}
