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
    /// All names that the servers list. A name that the node makes gives way to them.
    private let listedNames: Set<String>
    private var room: Int

    /// - Parameter lists: the models of each server, by its URL.
    init(_ configured: [ModelConfiguration], lists: [String: [ListedModel]]) {
        let plain = configured.filter { $0.discover == nil }
        declared = Set(plain.flatMap { [$0.id, $0.backend.upstreamModel ?? $0.id] + $0.aliases })
        taken = declared
        listedNames = Set(lists.values.joined().flatMap(\.names))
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
        guard let id = Self.isValid(listed.id) ? listed.id : makeName(for: listed.id) else {
            return leftOut["its name is not a valid model name", default: []].append(listed.id)
        }
        guard room > 0 else {
            let reason = "a node offers at most \(NodeConfiguration.maxModels) models: narrow the pattern in discover"
            return leftOut[reason, default: []].append(listed.id)
        }
        room -= 1
        taken.insert(id)
        var model = entry.entry(for: id)
        if id != listed.id, case .openAI(var server) = model.backend {
            server.upstreamModel = listed.id
            model.backend = .openAI(server)
        }
        model.aliases = Array(listed.aliases.filter(Self.isValid).prefix(ModelConfiguration.maxAliases))
        entries.append(model)
    }

    /// A valid name for a model: `small@q8_0` becomes `small:q8_0`, and `My Model` becomes `My-Model`. If that is taken, or letters are lost,
    /// a digest follows. Nil for a name that is too long, or would need escapes in a request.
    private func makeName(for listed: String) -> String? {
        guard !listed.utf8.contains(where: { $0 < 0x20 || "\"\\".utf8.contains($0) }) else { return nil }
        var name = listed.replacing("@", with: ":").map { Names.isModel(String($0)) ? String($0) : "-" }.joined()
        if taken.contains(name) || listedNames.contains(name) || !listed.allSatisfy(\.isASCII) {
            name += "-" + Digest.hex(Digest.sha256(Array(listed.utf8))).prefix(Self.digestDigits)
        }
        return !listed.isEmpty && Self.isValid(name) && !taken.contains(name) ? name : nil
    }

    private static let digestDigits = 6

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
