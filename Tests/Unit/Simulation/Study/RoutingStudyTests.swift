import Testing

@testable import Simulation

@Suite struct RoutingStudyTests {
    /// A study with caching, site failures and job ends.
    private static let faultyStudy: RoutingStudy = {
        var study = RoutingStudy.small(.mooncake, load: 0.6)
        study.sites[0].cacheTokens = 200_000
        study.deaths = RoutingStudy.Deaths(share: 0.25, atSeconds: 200, withinSeconds: 60, noticedAfterSeconds: 2)
        study.walltimes = RoutingStudy.Walltimes(jobSeconds: 100...400, startSeconds: 20...60, drainSeconds: 20)
        return study
    }()

    @Test("results are determined by the seed", arguments: RoutingStudy.Placement.allCases)
    func determinism(placement: RoutingStudy.Placement) {
        let first = Self.faultyStudy.run(placement, seed: 3)
        #expect(first == Self.faultyStudy.run(placement, seed: 3))
        #expect(first != Self.faultyStudy.run(placement, seed: 4))
    }

    @Test("every request ends exactly once, despite faults", arguments: RoutingStudy.Placement.allCases, UInt64(1)...3)
    func conservation(placement: RoutingStudy.Placement, seed: UInt64) {
        let outcome = Self.faultyStudy.run(placement, seed: seed)
        #expect(outcome.requests == Self.faultyStudy.requests)
        #expect(outcome.waits.count == outcome.completions.count)
        #expect(outcome.waits.allSatisfy { $0 >= 0 })
        #expect(outcome.cachedTokens <= outcome.inputTokens)
    }

    @Test("best waits less for a slot than any other policy that a node could have", arguments: UInt64(1)...3)
    func slots(seed: UInt64) {
        let study = RoutingStudy.small()
        let best = study.run(.best, seed: seed)[.waitMean]
        for placement in RoutingStudy.Placement.allCases where ![.best, .oracle].contains(placement) {
            #expect(best < study.run(placement, seed: seed)[.waitMean], "\(placement)")
        }
    }

    @Test("stale views slow down least-loaded, but barely affect best, which learns from each response")
    func staleViews() {
        var study = RoutingStudy.small()
        study.requests = 6000
        let (old, new) = (study.run(.best, view: 30, seed: 1), study.run(.best, view: 1, seed: 1))
        #expect(old[.waitMean] < 2 * new[.waitMean])
        #expect(old[.refusals] > 0 && old[.failures] == 0)
        let oldLeastLoaded = study.run(.leastLoaded, view: 30, seed: 1)
        let newLeastLoaded = study.run(.leastLoaded, view: 1, seed: 1)
        #expect(oldLeastLoaded[.waitMean] > 4 * newLeastLoaded[.waitMean])
        #expect(oldLeastLoaded[.waitMean] > 20 * old[.waitMean])
    }

    @Test(
        "a site failure before the first byte is hidden from clients, and later ones are counted", arguments: UInt64(1)...4)
    func deaths(seed: UInt64) {
        var study = RoutingStudy.small(load: 0.5)
        study.requests = 4000
        study.deaths = RoutingStudy.Deaths(share: 0.34, atSeconds: 250, withinSeconds: 30)
        let inputs = StudyInputs(study, seed: seed)
        #expect(inputs.deaths.count { $0 != nil } == 3)
        // No request enters at a dead site.
        #expect(inputs.requests.allSatisfy { $0.arrivedAt < inputs.deaths[$0.entry] ?? .infinity })
        let best = study.run(.best, seed: seed)
        #expect(best.failures == 0)
        let random = study.run(.random, seed: seed)
        #expect(random.failures == 0 && random.interrupted > 0 && random.orphaned > 0)
        // A request served at its entry site is lost only if the entry node dies.
        let home = study.run(.home, seed: seed)
        #expect(home.failures == 0 && home.interrupted == 0)
    }

    @Test("a request that would outlast a job is sent elsewhere")
    func walltimes() {
        var study = RoutingStudy.small(load: 0.5)
        study.requests = 6000
        study.walltimes = RoutingStudy.Walltimes(jobSeconds: 120...300, startSeconds: 20...40, drainSeconds: 10)
        // One run has too few interruptions to compare.
        let best = (1...8).map { study.run(.best, seed: $0) }
        let interrupted = best.reduce(0) { $0 + $1.interrupted }
        let atRandom = (1...8).reduce(0) { $0 + study.run(.random, seed: $1).interrupted }
        #expect(atRandom > 240)
        #expect(interrupted * 5 < atRandom, "\(interrupted) of \(atRandom)")
        #expect(best.allSatisfy { $0.failures == 0 })
    }

    @Test("conversations stay at the site that cached their prompt, and wait no longer than with random placement")
    func prefixes() {
        var study = RoutingStudy.small(.mooncake, load: 0.7)
        study.sites[0].cacheTokens = 1_000_000
        let (best, random) = (study.run(.best), study.run(.random))
        #expect(best[.cacheHits] > 2 * random[.cacheHits])
        #expect(best[.waitP99] <= random[.waitP99])
        study.sites[0].cacheTokens = 0
        #expect(study.run(.best)[.cacheHits] == 0)
    }

    @Test("FIRST's policy overloads the first site, and the home policy never forwards")
    func rules() {
        let study = RoutingStudy.small()
        #expect(study.run(.home)[.away] == 0)
        #expect(study.run(.first)[.waitMean] > 100 * study.run(.random)[.waitMean])
    }
}

@Suite struct StudyTableTests {
    private static func table(_ waits: [RoutingStudy.Placement: [Double]], _ expectations: [StudyExpectation]) -> StudyTable
    {
        var study = RoutingStudy.small()
        study.placements = [.oracle, .best]
        study.views = [30, 1]
        study.expectations = expectations
        return StudyTable(
            study,
            study.runs.map { run in
                // Two seeds; the second view has twice the waits.
                [1.0, 3.0].map { seed in
                    var outcome = StudyOutcome()
                    outcome.waits = (waits[run.placement] ?? []).map { $0 * seed * (run.view == 1 ? 2 : 1) }
                    return outcome
                }
            })
    }

    @Test("values are means over the seeds, and rows that do not depend on views appear once")
    func rows() throws {
        let table = Self.table([.oracle: [1, 3], .best: [2, 4]], [])
        #expect(table.rows.map(\.placement) == [.oracle, .best, .best])
        #expect(table.rows.map(\.view) == [nil, 30, 1])
        #expect(table.rows.map { $0[.waitMean] } == [4, 6, 12])
        #expect(try #require(table.row(.init(.oracle, view: 1)))[.waitMean] == 4)
    }

    @Test("checks bounds on a measure, and on its ratio to another policy or view")
    func verdicts() {
        let best = StudyExpectation.Subject(.best, view: 30)
        let oracle = StudyExpectation.Subject(.oracle, view: 30)
        let newer = StudyExpectation.Subject(.best, view: 1)
        let table = Self.table(
            [.oracle: [1, 3], .best: [2, 4]],
            [
                StudyExpectation(.waitMean, of: best, .atMost(6)), StudyExpectation(.waitMean, of: best, .atMost(5.9)),
                StudyExpectation(.waitMean, of: best, against: oracle, .atMost(1.5)),
                StudyExpectation(.waitMean, of: best, against: oracle, .atLeast(1.6)),
                StudyExpectation(.waitMean, of: newer, against: best, .atLeast(2)),
                StudyExpectation(.failures, of: best, against: oracle, .atMost(1)),
                StudyExpectation(.waitMean, of: .init(.random, view: 30), .atMost(1)),
            ])
        #expect(table.verdicts.map(\.isHeld) == [true, false, true, false, true, true, false])
        #expect(table.verdicts.prefix(6).map(\.measured) == [6, 6, 1.5, 1.5, 2, 1])
    }
}
