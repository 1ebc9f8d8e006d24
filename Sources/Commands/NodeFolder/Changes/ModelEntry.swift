import BackendsSettings
import Base
import CommandLine
import Configuration
import OperatingSystem

/// An entry of `models`, as commands write it. It has only the settings that differ from their defaults.
package struct ModelEntry {
    package enum Name {
        case id(String)
        /// A pattern for the models that its server lists.
        case discover(String)
    }

    package var name: Name
    package var backend: [Setting]
    /// Its other settings.
    package var more: [Setting] = []
    var comment: String?

    package init(name: Name, backend: [Setting], more: [Setting] = [], comment: String? = nil) {
        self.name = name
        self.backend = backend
        self.more = more
        self.comment = comment
    }

    package var settings: [Setting] {
        let first =
            switch name {
            case .id(let id): Setting("id", .text(id))
            case .discover(let pattern): Setting("discover", .text(pattern))
            }
        return [first, Setting("backend", .object(backend))] + more
    }

    package var json5: String { SettingValue.object(settings).json5(comment: comment) }
}

extension ModelEntry {
    /// An entry for a server that needs nothing but the URL that precedes `/models`.
    package init(_ name: Name, url: String, query: SecretQuery? = nil) {
        let written = query?.appended(to: url) ?? url
        self.init(name: name, backend: [Setting("kind", "openai"), Setting("url", .text(written))])
        if !url.hasSuffix("/v1") { backend.append(Setting("exactURL", .boolean(true))) }
    }
}

extension NodeFileChange {
    /// Adds an entry, unless the file has an equal one.
    ///
    /// - Throws: if another entry has its name, or follows the same list, unless `--replace` is given.
    package mutating func add(_ entry: ModelEntry, nameOption: OptionSpecification = AddOptions.name) throws(CommandFailure)
    {
        let index = index(ofEntryLike: entry)
        if let index, !has(entry.settings, at: index, inList: "models"), !invocation.flag(AddOptions.replace) {
            let problem =
                switch entry.name {
                case .id(let id):
                    "the name \(Quoting.excerpt(id)) is taken in \(path): choose another with \(nameOption.name), or"
                case .discover: "\(path) follows this service already, with other settings:"
                }
            throw CommandFailure(exitCode: 1, message: "\(problem) give --replace to overwrite that entry")
        }
        try put(entry.settings, at: index, inList: "models", comment: entry.comment)
    }

    /// Fails if a new entry of this name would take the place of a model on a server's list, unless `--replace` is given.
    package func refuseHiding(_ id: String) throws(CommandFailure) {
        func hasName(_ model: ModelConfiguration) -> Bool { model.id == id || model.aliases.contains(id) }
        guard !invocation.flag(AddOptions.replace), !configuration.models.contains(where: hasName),
            configuration.lastOfferedModels.contains(where: hasName)
        else { return }
        throw CommandFailure(
            exitCode: 1,
            message: "the name \(Quoting.excerpt(id)) is taken by a model on a server's list: choose another with --name, "
                + "or give --replace to hide that one")
    }

    private func index(ofEntryLike entry: ModelEntry) -> Int? {
        self["models"]?.children.firstIndex { written in
            switch entry.name {
            case .id(let id): return written["id"]?.text == id
            case .discover(let pattern):
                let place = entry.backend.filter { ["url", "cluster", "framework", "deployment"].contains($0.key) }
                return written["discover"]?.text == pattern
                    && place.allSatisfy { written["backend"]?[$0.key]?.json.withoutQuery == $0.value.inline.withoutQuery }
            }
        }
    }
}

extension String {
    /// A quoted URL up to its query or its closing quote.
    fileprivate var withoutQuery: Substring { dropLast().prefix { $0 != "?" } }
}
