import APITypes
import Gossip
import Testing

@testable import LocalModels
@testable import Routing

struct RequestLabelsTests {
    private static let node = NodeID(site: "alpha", node: "a1")
    private static let other = NodeID(site: "beta", node: "b1")
    private static let run = RequestRun(
        variant: ServedVariant(Variant(id: "m", state: .running, backend: "openai")), finish: "stop")

    private func labels(user: String = "u") -> RequestLabels {
        RequestLabels(
            user: user, subject: "s", model: "m", route: .chat, entry: Self.node, server: Self.node, outcome: .answered,
            status: 200)
    }

    /// Otherwise a request would be charged to the wrong user, key or project.
    @Test func labelsThatDifferInAnyFieldAreNotShared() {
        let changes: [(inout RequestLabels) -> Void] = [
            { $0.user = "x" }, { $0.subject = "x" }, { $0.key = "x" }, { $0.project = "x" }, { $0.model = "x" },
            { $0.variant = "x" },
            { $0.entry = Self.other }, { $0.server = nil }, { $0.status = 201 }, { $0.earlierServers = [Self.other] },
            { $0.run = Self.run },
            { $0.failedSite = "x" }, { $0.route = .embeddings }, { $0.outcome = .failed }, { $0.wasContinued = true },
            { $0.isContinuation = true }, { $0.isDirect = true },
        ]
        #expect(changes.count == Mirror(reflecting: labels()).children.count, "each field has a change")
        for (index, change) in changes.enumerated() {
            let cache = LabelCache()
            var (same, changed) = (labels(), labels())
            change(&changed)
            let first = cache.shared(&same)
            #expect(cache.shared(&changed) !== first, "change \(index)")
            #expect(cache.shared(&same) === first, "change \(index)")
        }
    }

    @Test func moreUsersThanTheCacheHoldsKeepTheirOwnLabels() {
        let cache = LabelCache()
        for number in (0..<20_000).map({ $0 % 10_000 }) {
            var labels = labels(user: "u\(number)")
            #expect(cache.shared(&labels).values.user == "u\(number)")
        }
    }

    @Test func aMemoDerivesOncePerLabelSet() {
        let shared = ["a", "b", "c"].map { SharedLabels(labels(user: $0)) }
        var memo = LabelMemo<String>()
        var derived: [String] = []
        let values = [0, 0, 1, 0, 2, 2, 1, 0].map { index in
            memo.value(for: shared[index]) {
                derived.append($0.user)
                return $0.user
            }
        }
        #expect(values == ["a", "a", "b", "a", "c", "c", "b", "a"])
        #expect(derived == ["a", "b", "c"])
    }
}
