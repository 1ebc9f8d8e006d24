import Base
import Globus
import Scaling

/// What an endpoint's listing says of one recipe. The functions of earlier releases say less, and what they leave out is no fault.
struct ListedRecipe {
    private static let maxFaultBytes = 600

    private let label: String
    private let listing: WireValue

    init(named name: String, in listing: WireValue) {
        label = EndpointTemplates.label(of: name)
        self.listing = listing
    }

    func fault(expecting expectation: RecipeExpectation) -> String? {
        let text = listing["faults"]?[label]?.text ?? mismatch(expectation).map { "\(label).json in MESHNODE_JOBS \($0)" }
        return text.map { printable($0.utf8, limit: Self.maxFaultBytes) }
    }

    private func mismatch(_ expectation: RecipeExpectation) -> String? {
        guard listing["recipes"]?[label]?.text != nil else {
            return listing["faults"]?.pairs == nil ? "is missing, or the registered function rejects it" : "is missing"
        }
        guard let parts = listing["parts"] else { return nil }
        let served = listing["served"]?[label]
        switch (expectation, parts[label]?["commands"]) {
        case (.own, .some): return "has commands, but a model's own jobs need one command"
        case (.shared, .none): return "has one command, but a shared job needs commands"
        case (.own(let wanted), .none): return Self.wrongName(served, wanted: wanted)
        case (.shared(let models), .some(let commands)):
            let missing = models.keys.filter { commands[$0]?.text == nil }.sorted()
            var faults = missing.isEmpty ? [] : ["has no command for \(missing.joined(separator: ", "))"]
            faults += models.compactMap { Self.wrongName(served?[$0.key], wanted: $0.value) }.sorted()
            return faults.isEmpty ? nil : faults.joined(separator: ", and ")
        }
    }

    private static func wrongName(_ served: WireValue?, wanted: String) -> String? {
        let names = served?.items?.compactMap(\.text) ?? []
        guard let first = names.first, !names.contains(wanted) else { return nil }
        return "serves \(first) instead of \(wanted) (set --served-model-name there, or backend.upstreamModel)"
    }
}
