import Base
import Gossip
import Selection
import Testing

@testable import ServerProfiles

private let commit = "c9745ed1d9f207416be6d2e6f8de32d1f16199bf"

@Suite struct WeightsEvidenceTests {
    @Test(arguments: [
        ("/m/SmolLM2-135M-Instruct.Q4_1.gguf", "Q4_1"), ("Qwen3-8B-UD-Q4_K_XL-00001-of-00002.gguf", "Q4_K_XL"),
        ("model_iq4_xs.gguf", "IQ4_XS"), ("all-MiniLM.f16.gguf", "F16"), ("/Q8_0/qwen3.gguf", ""), ("/models/q8_0", ""),
    ])
    func aFilesNameShowsItsQuantization(path: String, expected: String) {
        var observation = Observation(state: .running)
        observation.weights = path
        observation.readPathOfWeights()
        #expect(observation.dtype ?? "" == expected)
    }

    @Test(arguments: [("/hub/models--a--b/snapshots/\(commit)/", true), ("/snapshots/main", false), ("/\(commit)", false)])
    func aSnapshotShowsItsCommit(path: String, isSnapshot: Bool) {
        var observation = Observation(state: .running)
        observation.weights = path
        observation.readPathOfWeights()
        #expect(observation.revision == (isSnapshot ? commit : nil))
    }

    @Test func aServerThatGivesNoVectorHoldsRequestsBackOnlyForAWhile() {
        var check = VectorCheck()
        for _ in 0..<VectorCheck.maxFailures {
            #expect(check.isPending)
            check.end(.unanswered, isExpected: false, weights: nil, requests: 0, now: 0)
        }
        #expect(!check.isPending)
    }

    @Test func theVectorIsAskedForAgainAfterUseOrAChange() {
        var check = VectorCheck()
        check.end(.refused, isExpected: false, weights: "a", requests: 0, now: 0)
        #expect(!check.isDue(weights: "a", requests: 0, now: 1e6) && !check.isDue(weights: "a", requests: 1, now: 1))
        #expect(check.isDue(weights: "a", requests: 1, now: VectorCheck.repeatSeconds))
        #expect(check.isDue(weights: "b", requests: 0, now: 1))
    }
}
