import Gossip
import Testing

@testable import Selection

@Suite struct VariantKeyTests {
    private func candidate(
        _ name: String, _ revision: String?, node: String = "n", state: NodeState = .alive,
        capabilities: [String]? = ["embeddings"]
    ) -> Candidate {
        Candidate(
            node: NodeID(site: name, node: node), isLocal: false, nodeState: state, isDraining: false,
            variant: Variant(
                id: "m", state: .running, backend: "openai", revision: Fact(revision, .declared),
                capabilities: Fact(capabilities, .declared)),
            load: LiveLoad())
    }

    private func defaultRevision(_ candidates: [Candidate]) -> String? {
        VariantKey.ofEmbeddings(among: candidates).map { $0.revision ?? "unknown" }
    }

    @Test func theMostCommonVariantIsTheDefault() {
        #expect(defaultRevision([candidate("a", "r1"), candidate("b", "r1")]) == nil)
        #expect(defaultRevision([candidate("a", "r1"), candidate("b", "r2"), candidate("c", "r2")]) == "r2")
        #expect(defaultRevision([candidate("a", "r2"), candidate("b", "r1")]) == "r1")
        #expect(defaultRevision([candidate("a", nil), candidate("b", "r9")]) == "r9")
    }

    @Test func sitesAreCountedInsteadOfNodes() {
        let many = (0..<9).map { candidate("a", "r1", node: "n\($0)") }
        #expect(defaultRevision(many + [candidate("b", "r2"), candidate("c", "r2")]) == "r2")
    }

    /// Embeddings must stay comparable when other nodes are up.
    @Test func theDefaultIgnoresNodeState() {
        for state in [NodeState.dead, .unreachable, .left] {
            let away = [candidate("b", "r2", state: state), candidate("c", "r2", state: state)]
            #expect(defaultRevision([candidate("a", "r1")] + away) == "r2")
        }
        #expect(defaultRevision([candidate("a", "r1"), candidate("b", "r2", capabilities: ["chat"])]) == nil)
    }

    @Test func aPinnedVariantExcludesOthers() {
        let candidates = [candidate("a", "r1"), candidate("b", "r2"), candidate("c", "r2")]
        var needs = RequestNeeds(model: "m")
        needs.variant = VariantKey.ofEmbeddings(among: candidates)
        #expect(candidates.map { Choice().exclusion(of: $0, for: needs) == nil } == [false, true, true])
    }
}
