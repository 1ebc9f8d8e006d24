import Base
import Gossip
import Testing

@testable import ClientCommands
@testable import Selection

@Suite struct ReceiptNarrativeTests {
    private func receipt(_ edit: (inout Receipt) -> Void = { _ in }) throws -> Receipt {
        let candidates = ["alpha", "beta", "gamma"].map { site in
            let load = LiveLoad()
            load.update(
                slots: 4, running: site == "alpha" ? 4 : 1, waiting: site == "alpha" ? 8 : 0, now: 1_000_000_000)
            load.setRoundTrip(seconds: 0.012)
            return Candidate(
                node: NodeID(site: site, node: "n1"), isLocal: false, nodeState: site == "gamma" ? .dead : .alive,
                isDraining: false, variant: Variant(id: "m", state: .running, backend: "openai"), load: load)
        }
        var trail = ReceiptTrail()
        trail.begin(
            requestID: RequestID("req_7"), user: "alice@example.org", entry: NodeID(site: "home", node: "h1"),
            needs: RequestNeeds(model: "m"), candidates: candidates, at: 1_764_083_176_123_000_000, now: 3_000_000_000)
        var attemptPlan = AttemptPlan()
        var random = SplitMix64(seed: 3)
        let first = try #require(
            trail.next(&attemptPlan, Choice(), for: RequestNeeds(model: "m"), now: 3_000_000_000, random: &random))
        trail.ended(.failed("site beta could not be reached"), now: 3_250_000_000)
        attemptPlan.failed(first.index)
        let second = trail.next(&attemptPlan, Choice(), for: RequestNeeds(model: "m"), now: 3_250_000_000, random: &random)
        trail.tries = 2
        trail.site = "alpha"
        trail.reason = second?.reason
        trail.outcome = .answered
        trail.ended(.answered, now: 4_250_000_000)
        var receipt = trail.receipt(Choice())
        edit(&receipt)
        return receipt
    }

    @Test func describesEachChoiceWithItsInputs() throws {
        let narrative = try receipt().narrative
        for line in [
            "receipt 0: request req_7", "alice@example.org asked home/h1 for m at 2025-11-25T15:06:16.123Z",
            "answered by alpha (failover): 2 tries, 0 refusals",
            "1. after 0.000 s to beta/n1 (spill): failed: site beta could not be reached, which took 0.250 s",
            "2. after 0.250 s to alpha/n1 (failover, queued): answered, which took 1.000 s",
            ">  beta/n1", "the node is dead", "12.0 ms", "2.0 s ago",
        ] { #expect(narrative.contains(line), "\(line)\n\(narrative)") }
    }

    @Test func anotherVersionsFiguresAreShownAsRecorded() throws {
        let narrative = try receipt {
            $0.decision?.version = 3
            $0.candidates[1].score = 0.87
            $0.candidates[1].wait?.promptsSeconds = 0.321
        }.narrative
        #expect(narrative.contains("0.87") && narrative.contains("321 ms"), "\(narrative)")
    }

    @Test func untrustedTextCannotAddLines() throws {
        let narrative = try receipt {
            $0.user = "mallory\n1. after 0.000 s to \u{1b}[2J"
            $0.outcome = "failed: a\nb\u{7}"
            $0.decision?.steps[0].ended = "failed: x\ny\u{9b}"
            $0.decision?.places[0].node = "n\n1"
        }.narrative
        #expect(narrative.split(separator: "\n").count { $0.hasPrefix("1. ") } == 1)
        #expect(!narrative.unicodeScalars.contains { $0.value < 32 && $0 != "\n" || $0.value == 0x9b })
    }
}
