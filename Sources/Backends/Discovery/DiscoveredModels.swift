import Configuration
import Glibc
import ServerProfiles
import Trust

/// A node's model entries, with each `discover` entry followed by one entry for each model that it matches.
struct DiscoveredModels {
    private(set) var entries: [ModelConfiguration] = []
    /// The matching names that are not offered, by reason.
    private(set) var leftOut: [String: [String]] = [:]

    /// The names that an entry has, here or at its server.
    private var taken: Set<String>
    /// Those among them that the file spells out. Their adapters are left to those entries' rules.
    private let declared: Set<String>
    private var room: Int

    /// - Parameter lists: the models of each server, by its URL.
    init(_ configured: [ModelConfiguration], lists: [String: [ListedModel]]) {
        let plain = configured.filter { $0.discover == nil }
        declared = Set(plain.flatMap { [$0.id, $0.backend.upstreamModel ?? $0.id] + $0.aliases })
        taken = declared
        room = NodeConfiguration.maxModels - plain.count
        for entry in configured {
            entries.append(entry)
            for listed in entry.backend.urls.flatMap({ lists[$0] ?? [] }) where entry.discovers(listed.names) {
                add(listed, like: entry)
            }
        }
    }

    private mutating func add(_ listed: ListedModel, like entry: ModelConfiguration) {
        guard taken.isDisjoint(with: listed.names), listed.parent.map(declared.contains) != true else { return }
        taken.formUnion(listed.names)
        guard Self.isValid(listed.id) else {
            return leftOut["its name is not a valid model name", default: []].append(listed.id)
        }
        guard room > 0 else {
            let reason = "a node offers at most \(NodeConfiguration.maxModels) models: narrow the pattern in discover"
            return leftOut[reason, default: []].append(listed.id)
        }
        room -= 1
        var model = entry.entry(for: listed.id)
        model.aliases = Array(listed.aliases.filter(Self.isValid).prefix(ModelConfiguration.maxAliases))
        entries.append(model)
    }

    private static func isValid(_ name: String) -> Bool { Names.isModel(name) && (1...256).contains(name.utf8.count) }
}

extension ModelConfiguration {
    /// Whether this is a `discover` entry whose pattern matches one of a model's names.
    package func discovers(_ names: [String]) -> Bool {
        guard let discover else { return false }
        return names.contains { fnmatch(discover, $0, 0) == 0 }
    }

    /// The entry of a model that this one has discovered.
    package func entry(for id: String) -> ModelConfiguration {
        var model = self
        model.id = id
        model.discover = nil
        return model
    }
}

extension BackendConfiguration {
    /// The URLs of the servers whose lists a `discover` entry follows.
    package var urls: [String] { if case .openAI(let server) = self { server.urls } else { [] } }
}
