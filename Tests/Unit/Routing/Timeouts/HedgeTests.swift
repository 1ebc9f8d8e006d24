import Testing

@testable import Routing
@testable import Selection

@Suite struct HedgeBudgetTests {
    private func hedged(_ rule: HedgeRule, requests: Int, wanted: (Int) -> Bool = { _ in true }) -> Int {
        let hedges = HedgeBudget()
        var hedged = 0
        for request in 1...requests where wanted(request) {
            if hedges.take(rule, requests: request, now: UInt64(request) * 1_000_000_000) { hedged += 1 }
            // At no time more than the share of those so far.
            guard Double(hedged) <= HedgeRule.maxShare * Double(request) else { return -1 }
        }
        return hedged
    }

    @Test func atMostTwoPercentAreHedged() {
        #expect(hedged(HedgeRule(), requests: 10_000) == 200)
        #expect(hedged(HedgeRule(), requests: 49) == 0)
        #expect(hedged(HedgeRule(), requests: 50) == 1)
    }

    @Test func aLowerShareIsRespected() { #expect(hedged(HedgeRule(share: 0.005), requests: 10_000) == 50) }

    /// A rule that came from elsewhere than a checked configuration.
    @Test func theShareIsCapped() { #expect(hedged(HedgeRule(share: 1), requests: 10_000) == 200) }

    @Test func unusedBudgetAccumulatesUpToALimit() {
        #expect(hedged(HedgeRule(), requests: 1010, wanted: { $0 > 900 }) == 20)
        #expect(hedged(HedgeRule(), requests: 100_000, wanted: { $0 > 99_800 }) == 103)
    }

    @Test func timeAloneEarnsNoBudget() {
        let hedges = HedgeBudget()
        #expect(!hedges.take(HedgeRule(), requests: 1, now: .max / 2))
    }
}
