import Gossip
import Testing

@testable import Selection

@Suite struct ProbeTests {
    private let reportedAt: UInt64 = 1_000_000_000
    private var stale: UInt64 { reportedAt + LiveLoad.freshNanoseconds + 1 }

    /// Sites with 64 slots each, the last one nearest.
    private func sites(_ count: Int, free: Int) -> [Candidate] {
        (0..<count).map { index in
            let load = LiveLoad()
            load.update(slots: 64, running: 64 - free, waiting: 0, now: reportedAt)
            load.setRoundTrip(seconds: 1 / Double(index + 1))
            return Candidate(
                node: NodeID(site: "s\(index)", node: "n1"), isLocal: false, nodeState: .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: load)
        }
    }

    /// The probes of a request that goes to the first site.
    private func probes(_ candidates: [Candidate], at now: UInt64, refused: Bool = false, allowed: [String]? = nil) -> UInt64
    {
        var attemptPlan = AttemptPlan()
        if refused { attemptPlan.refused(1) }
        let load = candidates[0].load.sample()
        let needs = RequestNeeds(model: "m", sites: allowed)
        return Choice().claimProbes(
            beside: AttemptPlan.Step(index: 0, reason: .spill, queues: load.free == 0), of: attemptPlan, candidates,
            for: needs, outlook: load.outlook(for: needs), now: now)
    }

    @Test func onlyARequestThatFindsItsSiteBusySendsProbes() {
        #expect(probes(sites(3, free: 62), at: stale) == 0)
        #expect(probes(sites(3, free: 30), at: stale) == 0b110)
        #expect(probes(sites(3, free: 62), at: stale, refused: true) == 0b110)
        #expect(probes(sites(3, free: 0), at: stale) == 0b110)
    }

    @Test func theNearestEightEligibleAreProbed() {
        #expect(probes(sites(12, free: 0), at: stale) == 0b1111_1111_0000)
        #expect(probes(sites(12, free: 0), at: stale, allowed: ["s0", "s2"]) == 0b100)
    }

    @Test func probesRepeatWhenStaleAndBackOffWhenUnanswered() {
        let sites = sites(3, free: 0)
        #expect(probes(sites, at: stale - 1) == 0)
        #expect(probes(sites, at: stale) == 0b110)
        sites[1].load.probeAnswered(slots: 64, running: 3, waiting: 0, now: stale)
        #expect(sites[1].load.sample().free == 61)
        #expect(probes(sites, at: stale + LiveLoad.freshNanoseconds) == 0)
        #expect(probes(sites, at: stale + LiveLoad.probeBackoffNanoseconds - 1) == 0b010)
        #expect(probes(sites, at: stale + LiveLoad.probeBackoffNanoseconds) == 0b100)
    }
}
