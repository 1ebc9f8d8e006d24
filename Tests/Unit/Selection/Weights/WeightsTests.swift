import FoundationEssentials
import Gossip
import Testing

@testable import Selection

/// A vector of length 1, or one at about this distance from it.
private func vector(_ seed: UInt64, movedBy distance: Double = 0, towards other: UInt64 = 1000) -> VectorSketch? {
    func direction(_ seed: UInt64) -> [Double] {
        let values = (0..<384).map { Double(Int64(bitPattern: AffinityKey.mix(seed << 16 | $0))) }
        let length = values.reduce(0) { $0 + $1 * $1 }.squareRoot()
        return values.map { $0 / length }
    }
    return VectorSketch(of: zip(direction(seed), direction(seed + other)).map { $0 + distance * $1 })
}

private func weights(
    at site: String = "b", revision: String? = nil, dtype: String? = nil, digest: String? = nil, shape: String? = nil,
    vector: VectorSketch? = nil
) -> Weights {
    var evidence = WeightsEvidence()
    evidence.digest = digest
    evidence.shape = shape
    evidence.vector = vector
    var weights = Weights(evidence, revision: revision, dtype: dtype)
    weights.site = site
    weights.model = "m"
    return weights
}

private let comparisons: [(Weights, Weights, Weights.Likeness)] = [
    (weights(at: "a"), weights(), .unknown),
    (weights(), weights(), .same),
    (weights(vector: vector(1)), weights(), .same),
    (weights(vector: vector(1)), weights(vector: vector(2)), .different),
    (weights(at: "a", revision: "r1", vector: vector(1)), weights(revision: "r1", vector: vector(2)), .different),
    (weights(at: "a", dtype: "f32", vector: vector(1)), weights(dtype: "f16", vector: vector(1)), .same),
    (weights(vector: VectorSketch(of: [1, 2])), weights(vector: VectorSketch(of: [2, 4])), .different),
    (weights(vector: VectorSketch(of: [1, 2])), weights(vector: VectorSketch(of: [1, 2, 0])), .different),
    (weights(at: "a", revision: "r1"), weights(revision: "r1"), .same),
    (weights(revision: "r1"), weights(revision: "r10"), .different),
    (weights(at: "a", revision: "main"), weights(revision: "main"), .unknown),
    (weights(at: "a", revision: "c9745ed"), weights(revision: "c9745ed1d9f207416be6d2e6f8de32d1f16199bf"), .same),
    (weights(at: "a", revision: "r1", dtype: "F16"), weights(revision: "r1", dtype: "float16"), .same),
    (weights(at: "a", dtype: "Q8_0"), weights(dtype: "Q8_0"), .unknown),
    (weights(at: "a", dtype: "Q8_0"), weights(dtype: "Q4_0"), .different),
    (weights(at: "a", shape: "1"), weights(shape: "1"), .unknown),
    (weights(revision: "r1", shape: "1"), weights(revision: "r1", shape: "2"), .different),
    (weights(at: "a", revision: "r1", digest: "sha256:1"), weights(revision: "r2", digest: "sha256:1"), .same),
    (weights(revision: "r1", digest: "sha256:1"), weights(revision: "r1", digest: "sha256:2"), .different),
    (weights(at: "a", digest: "sha256:1"), weights(digest: "manifest:2"), .unknown),
    (weights(dtype: "fp8", digest: "commit:1"), weights(dtype: "bf16", digest: "commit:1"), .different),
]

@Suite struct WeightsTests {
    @Test(arguments: comparisons) func theStrongestEvidenceDecides(one: Weights, other: Weights, expected: Weights.Likeness)
    {
        #expect(one.compared(to: other) == expected && other.compared(to: one) == expected)
        #expect(VariantBinding(one, .same).admits(other) == (expected == .same))
        #expect(VariantBinding(one, .notDifferent).admits(other) == (expected != .different))
        if expected != .same { #expect(one.id != other.id) }
    }

    /// With llama.cpp, MiniLM in Q8_0 is 0.017 from its original, and in Q4_0 0.27.
    @Test func roundingIsToleratedAndOtherWeightsAreNot() {
        for seed: UInt64 in 1...20 {
            let original = weights(at: "a", vector: vector(seed))
            let rounded = weights(vector: vector(seed, movedBy: 0.02))
            #expect(original.compared(to: rounded) == .same && rounded.isNamed(original.id))
            #expect(original.compared(to: weights(vector: vector(seed, movedBy: 0.1))) == .different)
            #expect(!weights(vector: vector(seed, movedBy: 0.7)).isNamed(original.id))
        }
    }

    @Test func anIDOutlastsTheRoundingOfALength() {
        let shorter = weights(vector: VectorSketch(of: [0, 2.82]))
        let longer = weights(vector: VectorSketch(of: [0, 2.84]))
        #expect(shorter.id != longer.id)
        #expect(shorter.isNamed(longer.id) && longer.isNamed(shorter.id))
        #expect(!weights(vector: VectorSketch(of: [0, 12])).isNamed(longer.id))
    }

    /// Users keep IDs in their programs, and nodes of different releases compare sketches.
    @Test func idsNeverChange() {
        #expect(weights(vector: VectorSketch(of: [0.6, 0.8])).id == "fa3989344358")
        #expect(weights(revision: "r1", dtype: "float16").id == "b7c2a7ce5665")
    }

    @Test func onlyTheSameWeightsCompleteEachOther() {
        let measured = weights(vector: vector(1))
        #expect(weights().completed(by: measured) == measured && measured.isNamed(weights().id))
        #expect(weights(at: "a").completed(by: measured) == weights(at: "a"))
    }

    @Test func weightsSurviveStorageAndTheWayToAnotherNode() throws {
        let sent = weights(revision: "a b=%", dtype: "Q4_0", digest: "sha256:1", shape: "1-2", vector: vector(1))
        #expect(try JSONDecoder().decode(Weights.self, from: JSONEncoder().encode(sent)) == sent)
        #expect(VariantBinding(text: VariantBinding(sent, .same).text + " later=1")?.weights == sent)
    }

    @Test(arguments: ["", "2:1.0:00", "0:1.0:", "2:nan:", "2:-1:", "70000:1.0:"])
    func anInvalidSketchIsRefused(start: String) {
        #expect(VectorSketch(start + String(repeating: "0", count: 2 * VectorSketch.projectionCount)) == nil)
    }
}
