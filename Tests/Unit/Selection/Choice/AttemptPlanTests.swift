import Gossip
import Testing

@testable import Selection

@Suite struct AttemptPlanTests {
    private let needs = RequestNeeds(model: "m")

    /// Sites of four slots each, of which so many are taken.
    private func candidates(_ running: [Int], local: Int? = nil) -> [Candidate] {
        running.enumerated().map { index, running in
            let load = LiveLoad()
            if index == local {
                load.set(slots: 4, running: running, waiting: 0)
            } else {
                load.update(slots: 4, running: running, waiting: 0, now: 1_000)
            }
            return Candidate(
                node: NodeID(site: "s\(index)", node: "n1"), isLocal: index == local, nodeState: .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: load)
        }
    }

    private func next(_ attemptPlan: inout AttemptPlan, _ candidates: [Candidate]) -> AttemptPlan.Step? {
        var random = SplitMix64(seed: 3)
        let loads = candidates.loads
        return attemptPlan.next(Choice(), candidates, loads.span, for: needs, now: 2_000, random: &random)
    }

    @Test func queuesAfterTheRefusalLimit() throws {
        let candidates = candidates(Array(repeating: 0, count: 8))
        var attemptPlan = AttemptPlan()
        var seen: Set<Int> = []
        for refusal in 0..<attemptPlan.limits.refusals {
            let step = try #require(next(&attemptPlan, candidates))
            #expect(!step.queues && seen.insert(step.index).inserted)
            #expect(step.reason == (refusal == 0 ? .spill : .bounce))
            candidates[step.index].load.update(slots: 4, running: 4, waiting: refusal, now: 1_500)
            attemptPlan.refused(step.index)
        }
        let last = try #require(next(&attemptPlan, candidates))
        #expect(last.queues)
        #expect(attemptPlan.tries == attemptPlan.limits.refusals + 1)
        #expect(attemptPlan.refusals == attemptPlan.limits.refusals)
    }

    @Test func queuesAtTheShortestQueueIfAllRefuse() throws {
        let candidates = candidates([0, 0, 0])
        var attemptPlan = AttemptPlan()
        for waiting in [7, 1, 4] {
            let step = try #require(next(&attemptPlan, candidates))
            #expect(!step.queues)
            candidates[step.index].load.update(slots: 4, running: 4, waiting: waiting, now: 1_500)
            attemptPlan.refused(step.index)
        }
        let step = try #require(next(&attemptPlan, candidates))
        #expect(step.queues)
        #expect(candidates[step.index].load.sample().waiting == 1)
    }

    @Test func failsOverThreeTimes() throws {
        let candidates = candidates(Array(repeating: 0, count: 8), local: 0)
        var attemptPlan = AttemptPlan()
        var seen: Set<Int> = []
        for failure in 0..<4 {
            let step = try #require(next(&attemptPlan, candidates))
            #expect(step.reason == (failure == 0 ? .home : .failover))
            #expect(seen.insert(step.index).inserted)
            attemptPlan.failed(step.index)
        }
        #expect(next(&attemptPlan, candidates) == nil)
    }

    @Test func unreachableCandidatesHaveASeparateLimit() {
        let candidates = candidates(Array(repeating: 0, count: 20))
        var attemptPlan = AttemptPlan()
        while let step = next(&attemptPlan, candidates) { attemptPlan.failed(step.index, isUnreached: true) }
        #expect(attemptPlan.tries == AttemptPlan.maxUnreached + attemptPlan.limits.failovers + 1)
    }

    @Test(arguments: 0..<2) func theFasterOfEqualQueuesWins(fast: Int) {
        let candidates = candidates([6, 6])
        candidates[fast].load.learn(walltimeEnds: nil, tokensPerSecond: 80)
        candidates[1 - fast].load.learn(walltimeEnds: nil, tokensPerSecond: 20)
        var attemptPlan = AttemptPlan()
        #expect(next(&attemptPlan, candidates)?.index == fast)
    }

    @Test func queuesAtOnceIfAllAreFull() throws {
        let candidates = candidates([4, 4, 4])
        var attemptPlan = AttemptPlan()
        let step = try #require(next(&attemptPlan, candidates))
        #expect(step.queues && attemptPlan.refusals == 0)
    }
}
