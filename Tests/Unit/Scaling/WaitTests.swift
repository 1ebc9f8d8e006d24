import Testing

@testable import Scaling

struct EstimateWatchTests {
    /// What users are told every ten seconds.
    @Test(
        arguments: [
            ([35, 25, 15, 5, 0], [35, 25, 15, 5, 0]),
            ([14, 14, 14, 14], [14, 14, 0, 0]),
            ([14, 14, 14, 7200, 7190], [14, 14, 0, 7200, 7190]),
            ([7200, 14, 14, 14], [7200, 14, 14, 0]),
            ([25, 35, 45, 55, 65], [25, 35, 45, 0, 0]),
            ([25, 15, 25, 15, 25], [25, 15, 25, 0, 0]),
            ([nil, nil, 14], [nil, nil, 14]),
        ] as [([Double?], [Double?])])
    func anEstimateThatHasPassedIsNotGivenAgain(estimates: [Double?], told: [Double?]) {
        var watch = EstimateWatch()
        let checked = estimates.enumerated().map { watch.check($1, isLoading: false, now: 10 * Double($0)) }
        #expect(checked == told)
    }

    @Test func aLoadHasAnEstimateOfItsOwn() {
        var watch = EstimateWatch()
        _ = watch.check(20, isLoading: false, now: 0)
        #expect(watch.check(20, isLoading: true, now: 500) == 20)
    }
}

struct UserWaitTests {
    private func overdueAfter(_ estimate: (Double) -> Double?) -> Double? {
        var wait = UserWait(since: 0)
        return stride(from: 0.0, to: 20_000, by: 1).first {
            wait.note(estimate: estimate($0), now: $0)
            return wait.isOverdue
        }
    }

    @Test func aRepeatedEstimateGainsNoTime() { #expect(overdueAfter { _ in 14 } == 75) }
    @Test func norDoesOneThatGrowsForLong() { #expect(overdueAfter { 14 + $0 } ?? .infinity < 120) }
    @Test func aLongQueueThatSaysSoHasHalfAsLongAgain() {
        #expect(overdueAfter { $0 < 30 ? 20 : max(7200 - $0, 0) } == 10_801)
    }
    @Test func withoutAnEstimateItIsAQuarterOfAnHour() { #expect(overdueAfter { $0 < 800 ? nil : 100 } == 901) }
}
