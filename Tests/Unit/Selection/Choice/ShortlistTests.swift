import Gossip
import Testing

@testable import Selection

@Suite struct ShortlistTests {
    @Test func theFastPathAgreesWithTheRules() {
        var admitted = 0
        var refused = 0
        for seed in 1...2000 as ClosedRange<UInt64> {
            let situation = Situation(seed: seed)
            let choice = situation.choice
            let all = situation.candidates.loads.withUnsafeBufferPointer {
                Shortlist(situation.candidates, $0, for: situation.needs, tried: 0, choice, now: situation.now)?.all
            }
            for (index, candidate) in situation.candidates.enumerated() {
                let rule = choice.exclusion(of: candidate, for: situation.needs)
                let isExcluded = choice.exclusion(of: candidate, for: situation.needs, now: situation.now) != nil
                let isIn = (all ?? 0) & (1 << UInt64(index)) != 0
                #expect(!isIn || rule == nil, "seed \(seed): \(candidate.node) is let through")
                #expect(isIn || isExcluded, "seed \(seed): \(candidate.node) is kept out")
                if isIn { admitted += 1 } else { refused += 1 }
            }
        }
        #expect(admitted > 1000 && refused > 1000)
    }

    /// The cached result for one site must not apply to the next.
    @Test func vouchingIsCheckedPerSite() {
        let vouchings: [Vouching?] = [
            nil, Vouching(site: "s", admitted: ["lab.example"]), Vouching(site: "s", admitted: ["other.example"]),
            Vouching(site: "s", admitted: ["lab.example"]), Vouching(site: "s", admitted: ["lab.example"], narrowed: []),
            Vouching(site: "s", admitted: nil), Vouching(site: "s", admitted: ["*"]),
        ]
        let candidates = vouchings.enumerated().map { index, vouching in
            Candidate(
                node: NodeID(site: "s\(index)", node: "n"), isLocal: false, nodeState: .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: LiveLoad(), vouching: vouching)
        }
        var needs = RequestNeeds(model: "m")
        needs.user = RequestUser(UserIdentity(subject: "1", username: "alice@lab.example", domain: "lab.example"))
        let all = candidates.loads.withUnsafeBufferPointer {
            Shortlist(candidates, $0, for: needs, tried: 0, Choice(), now: 1)?.all
        }
        #expect(all == 0b100_1011)
    }
}
