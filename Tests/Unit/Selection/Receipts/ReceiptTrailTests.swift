import Base
import Foundation
import Gossip
import Testing

@testable import Selection

@Suite struct ReceiptTrailTests {
    private func candidates(_ count: Int, node: (Int) -> NodeState = { _ in .alive }) -> [Candidate] {
        (0..<count).map { index in
            let load = LiveLoad()
            load.update(slots: 4, running: index, waiting: 0, now: 1_000)
            return Candidate(
                node: NodeID(site: "s\(index)", node: "n1"), isLocal: false, nodeState: node(index), isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: load)
        }
    }

    private func startedTrail(_ candidates: [Candidate]) -> ReceiptTrail {
        var trail = ReceiptTrail()
        trail.begin(
            requestID: RequestID("req_1"), user: "alice", entry: NodeID(site: "here", node: "h1"),
            needs: RequestNeeds(model: "m"),
            candidates: candidates, at: 1_764_083_176_123_000_000, now: 2_000)
        return trail
    }

    private func step(_ trail: inout ReceiptTrail, _ attemptPlan: inout AttemptPlan, now: UInt64 = 2_000) -> AttemptPlan
        .Step?
    {
        var random = SplitMix64(seed: 1)
        return trail.next(&attemptPlan, Choice(), for: RequestNeeds(model: "m"), now: now, random: &random)
    }

    @Test func aFailoverIsFullyRecorded() throws {
        var trail = startedTrail(candidates(2))
        var attemptPlan = AttemptPlan()
        let first = try #require(step(&trail, &attemptPlan))
        trail.tries = 1
        trail.ended(.failed("it died"), now: 500_002_000)
        attemptPlan.failed(first.index)
        let second = try #require(step(&trail, &attemptPlan, now: 500_002_000))
        trail.tries = 2
        trail.site = "s\(second.index)"
        trail.reason = second.reason
        trail.outcome = .answered
        trail.ended(.answered, now: 1_500_002_000)
        let receipt = trail.receipt(Choice())
        #expect(receipt.at == 1_764_083_176_123 && receipt.entry == "here/h1" && receipt.reason == .failover)
        let steps = try #require(receipt.decision?.steps)
        #expect(steps.map(\.ended) == ["failed: it died", "answered"])
        #expect(steps.map(\.consequence) == [.failed, .none])
        #expect(steps.map(\.afterSeconds) == [0, 0.5] && steps.map(\.tookSeconds) == [0.5, 1])
        #expect(Set(trail.triedSites) == ["s0", "s1"])
        #expect(trail.isNoteworthy)
    }

    @Test func excludedCandidatesHaveAReason() throws {
        var trail = startedTrail(candidates(3) { $0 == 1 ? .dead : .alive })
        var attemptPlan = AttemptPlan()
        _ = step(&trail, &attemptPlan)
        let receipt = trail.receipt(Choice())
        #expect(receipt.candidates.map(\.excluded) == [nil, "the node is dead", nil])
        #expect(receipt.candidates.map(\.state) == [.running, .disconnected, .running])
        #expect(receipt.candidates[1].score == nil && receipt.candidates[0].score ?? 0 > 0.5)
        #expect(receipt.candidates.map(\.free) == [4, 3, 2])
        let decision = try #require(receipt.decision)
        #expect(decision.steps[0].loads.map { $0 == nil } == [false, true, false])
    }

    @Test func unknownValuesAreEncodedAsNull() throws {
        var trail = startedTrail(candidates(2) { _ in .dead })
        var attemptPlan = AttemptPlan()
        #expect(step(&trail, &attemptPlan) == nil)
        trail.outcome = .failed("no site is currently running m")
        let json = try #require(trail.receipt(Choice(), whole: false).json)
        let object = try #require(try JSONSerialization.jsonObject(with: Data(json.utf8)) as? [String: Any])
        #expect(
            Set(object.keys) == [
                "id", "requestId", "at", "model", "user", "entry", "site", "reason", "tries", "bounces", "candidates",
                "outcome",
            ])
        #expect(object["site"] is NSNull && object["reason"] is NSNull)
        #expect(object["at"] as? String == "2025-11-25T15:06:16.123Z")
        let candidate = try #require((object["candidates"] as? [[String: Any]])?.first)
        #expect(candidate["score"] is NSNull && candidate["excluded"] as? String == "the node is dead")
    }

    @Test func onlyTroubledRequestsAreNoteworthy() {
        func trail(_ edit: (inout ReceiptTrail) -> Void) -> ReceiptTrail {
            var trail = ReceiptTrail()
            trail.outcome = .answered
            edit(&trail)
            return trail
        }
        #expect(!trail { _ in }.isNoteworthy)
        #expect(!trail { $0.bounces = 1 }.isNoteworthy)
        #expect(!trail { $0.outcome = .clientGone(taskKeepsRunning: false) }.isNoteworthy)
        #expect(trail { $0.bounces = 2 }.isNoteworthy)
        #expect(trail { $0.reason = .continued }.isNoteworthy)
        #expect(trail { $0.outcome = .failed("why") }.isNoteworthy)
        #expect(trail { $0.outcome = .interrupted("why") }.isNoteworthy)
    }

    @Test func marksAreCappedAndTheDecisionStaysValid() {
        var trail = startedTrail(candidates(3))
        for _ in 0..<(ReceiptTrail.maxMarks + 20) {
            var attemptPlan = AttemptPlan()
            #expect(step(&trail, &attemptPlan) != nil)
            trail.ended(.refused, now: 3_000)
        }
        #expect(trail.marks.count == ReceiptTrail.maxMarks)
        #expect(trail.receipt(Choice()).decision?.isInRange == true)
    }

    /// As after a cold start or a broken stream.
    @Test func aTrailContinuesWithOtherCandidates() throws {
        var trail = startedTrail(candidates(5))
        var attemptPlan = AttemptPlan()
        let first = try #require(step(&trail, &attemptPlan))
        trail.ended(.interrupted("it died"), now: 3_000)
        let others = Array(candidates(3).reversed())
        trail.begin(
            requestID: RequestID("req_1"), user: "alice", entry: NodeID(site: "here", node: "h1"),
            needs: RequestNeeds(model: "m"),
            candidates: others, at: 9, now: 9)
        var second = AttemptPlan()
        let next = try #require(step(&trail, &second, now: 4_000))
        trail.ended(.answered, now: 5_000)
        let receipt = trail.receipt(Choice())
        let decision = try #require(receipt.decision)
        #expect(receipt.at == 1_764_083_176_123 && receipt.candidates.count == 5)
        #expect(decision.places.count == 5 && decision.steps[0].places == nil && decision.steps[1].places?.count == 3)
        #expect(decision.steps.map(\.loads.count) == [5, 3] && decision.replaysTheSame)
        #expect(
            trail.triedSites
                == ["s\(first.index)", others[next.index].node.site].reduce(into: []) { all, site in
                    if !all.contains(site) { all.append(site) }
                })
        #expect(try Receipt(json: Array(try #require(receipt.json).utf8)) == receipt)
    }

    @Test func clearingKeepsTheStorageAndNothingElse() {
        var trail = startedTrail(candidates(40))
        var attemptPlan = AttemptPlan()
        _ = step(&trail, &attemptPlan)
        let (samples, marks) = (trail.samples.capacity, trail.marks.capacity)
        trail.clear()
        #expect(trail.samples.isEmpty && trail.marks.isEmpty && trail.candidates.isEmpty && trail.requestID.isEmpty)
        #expect(trail.samples.capacity == samples && trail.marks.capacity == marks && samples >= 40)
    }
}
