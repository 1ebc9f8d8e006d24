import APITypes
import Testing

@testable import Routing

@Suite struct RecentRequestsTests {
    private let recent = RecentRequests()

    private func minute(_ number: UInt64) -> UInt64 { number * 60_000_000_000 + 5 }

    private func counts(at site: String?, _ number: UInt64) throws -> RequestCounts {
        try #require(recent.counts(now: minute(number)).first { $0.site == site })
    }

    @Test func countsExpireAfterFifteenMinutes() throws {
        recent.answered("m", at: "a", now: minute(100))
        recent.failed("m", at: nil, user: "ann", "it is full", now: minute(100))
        recent.answered("m", at: "a", now: minute(110))
        var sum = try counts(at: nil, 114)
        #expect(sum.answered == 2 && sum.failures == 1 && sum.reason == "it is full" && sum.since != nil)
        sum = try counts(at: nil, 115)
        #expect(sum.answered == 1 && sum.failures == 0 && sum.reason == nil && sum.since == nil)
        #expect(recent.counts(now: minute(125)).isEmpty)
    }

    @Test func aFailedAttemptCountsAgainstTheSiteOnly() throws {
        recent.attemptFailed("m", at: "a", "500", now: minute(1))
        recent.answered("m", at: "b", now: minute(1))
        #expect(try counts(at: "a", 1).failedAttempts == 1)
        #expect(try counts(at: nil, 1).failures == 0)
    }

    @Test func usersAndSeriesHaveLimits() throws {
        for number in 0..<2000 { recent.failed("m", at: "site\(number)", user: "user\(number / 2)", "500", now: minute(1)) }
        #expect(recent.counts(now: minute(1)).count == RecentRequests.seriesLimit)
        #expect(try counts(at: nil, 1).users == RecentRequests.usersPerMinute)
    }

    @Test func extremePeerCountsDoNotOverflow() {
        var (sum, lie) = (RequestCounts(model: "m"), RequestCounts(model: "m"))
        (lie.answered, lie.failures, lie.since, lie.reason) = (.max, .min, .max, String(repeating: "x", count: 9000))
        for _ in 0..<100 { sum.add(lie) }
        #expect(sum.answered > 0 && sum.failures == 0 && sum.since == nil && sum.reason?.count == 200)
    }
}
