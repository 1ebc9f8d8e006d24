import Base
import CLinux
import Glibc
import Globus
import OperatingSystem
import Scaling
import Trust

/// What an endpoint's listing says of one recipe.
struct ListedRecipe {
    private static let maxFaultBytes = 600

    private let label: String
    private let listing: WireValue

    init(named name: String, in listing: WireValue) {
        label = EndpointTemplates.label(of: name)
        self.listing = listing
    }

    func fault(expecting expectation: RecipeExpectation, copies folder: String?) -> String? {
        let problem = mismatch(expectation) ?? folder.flatMap { lag(behind: "\($0)/\(label).json") }
        let text = listing["faults"]?[label]?.text ?? problem.map { "\(label).json in MESHNODE_JOBS \($0)" }
        return text.map { printable($0.utf8, limit: Self.maxFaultBytes) }
    }

    /// A recipe that was changed at the endpoint after `add` wrote the node's copy is its owner's choice.
    private func lag(behind path: String) -> String? {
        var status = stat()
        guard let file = listing["files"]?[label], let installedAt = file["modified"]?.number, stat(path, &status) == 0,
            installedAt < Double(status.st_mtim.tv_sec) + Double(status.st_mtim.tv_nsec) / 1e9,
            let copy = try? PublicFile.read(path), Digest.hex(Digest.sha256(copy)) != file["sha256"]?.text
        else { return nil }
        return "is older than the node's recipe \(path)"
    }

    private func mismatch(_ expectation: RecipeExpectation) -> String? {
        guard listing["recipes"]?[label]?.text != nil else { return "is missing" }
        let served = listing["served"]?[label]
        switch (expectation, listing["parts"]?[label]?["commands"]) {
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
