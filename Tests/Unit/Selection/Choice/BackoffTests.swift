import Gossip
import Testing

@testable import Selection

@Suite struct BackoffTests {
    private typealias Case = ChoiceCase
    private let choice = Choice()

    private func isInBackoff(_ site: Candidate, at seconds: Double) -> Bool {
        choice.isInBackoff(site.load.sample(), now: Case.at(seconds))
    }

    @Test func backoffDoublesUpToItsLimit() {
        let site = Case.site("a")
        var now = 1000.0
        for backoff in [2.0, 4, 8, 16, 32, 64, 64, 64] {
            site.load.failed(now: Case.at(now))
            #expect(isInBackoff(site, at: now) && isInBackoff(site, at: now + backoff - 0.001))
            #expect(!isInBackoff(site, at: now + backoff))
            now += backoff
        }
        site.load.succeeded(now: Case.at(now))
        #expect(!isInBackoff(site, at: now))
        site.load.failed(now: Case.at(now))
        #expect(!isInBackoff(site, at: now + 2), "a success makes it the first failure again")
    }

    /// Otherwise a busy site that restarts quickly would be in backoff for a minute.
    @Test func oneCrashCountsAsOneFailure() {
        let site = Case.site("a")
        for _ in 0..<20 { site.load.failed(now: Case.at(1000), startedAt: Case.at(990)) }
        // Its queued requests fail one after the other.
        for second in 0..<10 { site.load.failed(now: Case.at(1000.1 + Double(second)), startedAt: Case.at(999.9)) }
        #expect(isInBackoff(site, at: 1001.9) && !isInBackoff(site, at: 1002))
        site.load.failed(now: Case.at(1002.1), startedAt: Case.at(1002))
        #expect(
            isInBackoff(site, at: 1006) && !isInBackoff(site, at: 1006.1), "who asked since then has found something out")
    }

    @Test func oneRequestProbesAfterTheBackoff() {
        let site = Case.site("a")
        for second in [1000.0, 1002] { site.load.failed(now: Case.at(second)) }
        #expect(!isInBackoff(site, at: 1006))
        site.load.recordStart(now: Case.at(1006))
        #expect(isInBackoff(site, at: 1006.5), "another would fail as well")
        #expect(!isInBackoff(site, at: 1008), "but a lost one does not shut it out for ever")
        site.load.succeeded(now: Case.at(1006.7))
        #expect(!isInBackoff(site, at: 1006.8))
    }

    @Test func refusingWhileReportingFreeSlotsCausesBackoff() {
        let liar = Case.site("liar", roundTrip: 0.001)
        let honest = Case.site("honest", running: 5, roundTrip: 0.08)
        var attempts = 0
        for step in 0..<6000 {
            let now = 1000 + Double(step) * 0.1
            for site in [liar, honest] {
                site.load.update(slots: 10, running: site.node.site == "liar" ? 0 : 5, waiting: 0, now: Case.at(now))
            }
            let picked = Case.pick([liar, honest], RequestNeeds(model: "m"), at: now, seed: UInt64(step))
            guard picked?.index == 0 else { continue }
            attempts += 1
            liar.load.recordStart(now: Case.at(now))
            liar.load.update(slots: 10, running: 0, waiting: 0, now: Case.at(now))
            liar.load.refused(now: Case.at(now))
            liar.load.ended(reported: false)
        }
        #expect(attempts < 25, "of 6000 requests in ten minutes")
    }

    @Test func refusalsWhileFullAreNotFailures() {
        let site = Case.site("a")
        for second in 0..<100 {
            site.load.update(slots: 10, running: 10, waiting: 0, now: Case.at(1000 + Double(second)))
            site.load.refused(now: Case.at(1000 + Double(second)))
        }
        #expect(!isInBackoff(site, at: 1099))
        // A slot that came free between the refusal and its report, now and then.
        for second in 0..<20 {
            site.load.update(slots: 10, running: 9, waiting: 0, now: Case.at(1100 + Double(second)))
            site.load.refused(now: Case.at(1100 + Double(second)))
            site.load.update(slots: 10, running: 10, waiting: 0, now: Case.at(1100.5 + Double(second)))
            site.load.refused(now: Case.at(1100.5 + Double(second)))
        }
        #expect(!isInBackoff(site, at: 1120))
    }
}

private typealias Case = ChoiceCase

/// A site that reports free slots but responds late.
@Suite struct LateSiteTests {
    private func picks(_ candidates: [Candidate], at seconds: Double) -> [Int] {
        (1...50).compactMap { Case.pick(candidates, Case.needs { _ in }, at: seconds, seed: $0)?.index }
    }

    @Test func aSlowSiteIsAvoidedDespiteItsLoadReport() {
        let liar = Case.site("liar", roundTrip: 0.01)
        let honest = Case.site("honest", running: 5, roundTrip: 0.05)
        #expect(picks([liar, honest], at: 1001).allSatisfy { $0 == 0 })
        liar.load.firstByte.add(seconds: 9, promptTokens: 100, now: Case.at(1001))
        #expect(picks([liar, honest], at: 1001).allSatisfy { $0 == 1 })
    }

    @Test func thePenaltyDecaysSlowly() {
        let liar = Case.site("liar", roundTrip: 0.01)
        let honest = Case.site("honest", roundTrip: 0.25)
        liar.load.firstByte.add(seconds: 3, promptTokens: 100, now: Case.at(1001))
        for seconds in [1001, 1060] { #expect(picks([liar, honest], at: Double(seconds)).allSatisfy { $0 == 1 }) }
        #expect(picks([liar, honest], at: 1900).contains(0))
    }

    /// A long prompt takes long anywhere.
    @Test func promptProcessingTimeIsNotPenalized() {
        let far = Case.site("far", roundTrip: 0.2)
        let near = Case.site("near", roundTrip: 0.01)
        near.load.firstByte.add(seconds: 6, promptTokens: 30_000, now: Case.at(1001))
        #expect(picks([far, near], at: 1001).allSatisfy { $0 == 1 })
    }
}
