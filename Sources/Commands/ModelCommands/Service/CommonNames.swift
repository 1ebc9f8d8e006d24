import BackendsSettings
import Base
import CommandLine
import Configuration
import OperatingSystem

/// Finds the models that several servers of a node seem to have, and proposes a group for each. Only a person can know that they are the same.
struct CommonNames {
    private static let maxProposals = 8
    /// Words that one service writes and another leaves out. Ollama's names imply that a model is tuned for chat.
    private static let optionalWords: Set<Substring> = [
        "latest", "instruct", "it", "meta", "gguf", "fp8", "fp16", "bf16", "awq",
    ]

    private let offered: [ModelConfiguration]
    private let groups: [String: [String]]

    init(_ offered: [ModelConfiguration], groups: [String: [String]]) {
        self.offered = offered
        self.groups = groups
    }

    /// - Parameter options: further words for each command.
    func proposals(for added: [ModelConfiguration], options: [String]) -> [String] {
        let alike = Dictionary(grouping: offered) { Self.key($0.nameAtServer) }
        let commands = added.map { Self.key($0.nameAtServer) }.uniqued.filter { !$0.isEmpty }.compactMap {
            arguments(for: alike[$0] ?? [])
        }
        guard !commands.isEmpty else { return [] }
        let lines = commands.prefix(Self.maxProposals).map {
            "\n  \(Invocation.program) add " + ($0 + options).map { shellWord($0) }.joined(separator: " ")
        }
        let rest = commands.count > lines.count ? "\n  and \(commands.count - lines.count) more" : ""
        return [
            "if these models are the same, give them one name, which falls back from the first to the next:\(lines.joined())\(rest)"
        ]
    }

    private func arguments(for models: [ModelConfiguration]) -> [String]? {
        var places: Set<[String]> = []
        // A server may have a base model beside the tuned one, whose name is longer.
        let chosen = Set(
            models.sorted { $0.nameAtServer.count > $1.nameAtServer.count }.filter {
                places.insert($0.backend.places).inserted
            }.map(\.id))
        let members = models.filter { chosen.contains($0.id) }
        guard members.count > 1 else { return nil }
        let group = groups.sorted { $0.key < $1.key }.first { _, names in
            names.count > 1 && names.allSatisfy { name in members.contains { $0.names.contains(name) } }
        }
        guard (group?.value.count ?? 0) < members.count, let name = group?.key ?? freeName(for: members) else { return nil }
        let names = members.prefix(ModelGroups.maxMembers).map(\.lastingName)
        // Such a name would be read as an option.
        guard !([name] + names).contains(where: { $0.hasPrefix("-") }) else { return nil }
        return [name] + names.flatMap { ["--member", $0] } + (group == nil ? [] : ["--replace"])
    }

    private func freeName(for members: [ModelConfiguration]) -> String? {
        let plain = Self.words(members[0].nameAtServer).filter { $0 != "latest" }.joined(separator: "-")
        let shared = Set(members.map(\.nameAtServer)).count == 1 ? [members[0].nameAtServer] : []
        return (shared + [plain, "\(plain)-any"]).first { name in
            Names.isModel(name) && groups[name] == nil && !offered.contains { $0.keeps(name) }
        }
    }

    /// Equal for `meta-llama/Meta-Llama-3.1-8B-Instruct` and `llama3.1:8b-instruct-q4_K_M`.
    private static func key(_ name: String) -> String {
        let beforeQuantization = words(name).prefix { !($0.count == 2 && $0.first == "q" && $0.last?.isNumber == true) }
        return beforeQuantization.filter { !optionalWords.contains($0) }.reduce(into: "") { key, word in
            // `3-1b` is not `31b`.
            if key.last?.isNumber == true, word.first?.isNumber == true { key += "-" }
            key += word
        }
    }

    private static func words(_ name: String) -> [Substring] {
        (name.lowercased().split(separator: "/").last ?? "").split { "-_:@ ".contains($0) }
    }
}

extension ModelConfiguration {
    /// The name that it has whatever other servers list.
    var lastingName: String {
        guard let prefix else { return id }
        return aliases.contains(prefix + id) ? prefix + id : id
    }

    /// Whether it has this name, and would not leave it to a group.
    fileprivate func keeps(_ name: String) -> Bool {
        names.contains(name) && !(prefix.map { aliases.contains($0 + name) } ?? false)
    }
}
