import Configuration
import Glibc
import OperatingSystem
import ServerProfiles
import Trust

/// A node's model entries, with each `discover` entry followed by one entry for each model that it matches.
package struct DiscoveredModels {
    package private(set) var entries: [ModelConfiguration] = []
    /// The matching names that are not offered, by reason.
    package private(set) var leftOut: [String: [String]] = [:]

    /// The names that an entry has, here or at its server.
    private var taken: Set<String>
    /// Those among them that the file spells out. Their adapters are left to those entries' rules.
    private let declared: Set<String>
    /// All names that the servers list. A name that the node makes gives way to them.
    private let listedNames: Set<String>
    /// A model with a prefix leaves its own name to a group.
    private let groups: Set<String>
    /// For each server, its names of the models that have an entry. A prefix offers none of them again, under other rules.
    private var claimed: [String: Set<String>] = [:]
    /// See `NameHolders`.
    private let holders: [String: String]
    private var room: Int

    /// - Parameter lists: the models of each server, by its URL.
    package init(_ configuration: NodeConfiguration, lists: [String: [ListedModel]], holders: [String: String]) {
        let configured = configuration.models
        let unpaidNames = configured.filter { $0.paidPrefix == nil }.flatMap { $0.matches(in: lists).flatMap(\.names) }
        self.holders = holders.merging(unpaidNames.map { ($0, NameHolders.otherPlace) }) { $1 }
        let plain = configured.filter { $0.discover == nil }
        // A site's own server may have several addresses, so a model's name there counts at all servers.
        let upstreamNames = plain.filter { !$0.backend.isHosted }.compactMap(\.backend.upstreamModel)
        declared = Set(plain.flatMap { [$0.id] + $0.aliases } + upstreamNames)
        groups = Set(configuration.modelGroups.members.keys)
        taken = declared
        listedNames = Set(lists.values.joined().flatMap(\.names))
        room = NodeConfiguration.maxModels - plain.count
        for entry in plain { claim([entry.backend.upstreamModel ?? entry.id], at: entry.backend.places) }
        for entry in configured {
            entries.append(entry)
            guard entry.discover != nil else { continue }
            let places = entry.backend.places
            for listed in entry.matches(in: lists) {
                guard places.allSatisfy({ claimed[$0]?.isDisjoint(with: listed.names) ?? true }) else { continue }
                claim(listed.names, at: places)
                add(listed, like: entry)
            }
        }
    }

    private mutating func claim(_ names: [String], at places: [String]) {
        for place in places { claimed[place, default: []].formUnion(names) }
    }

    private mutating func add(_ listed: ListedModel, like entry: ModelConfiguration) {
        let isOfOthers =
            entry.paidPrefix.map { prefix in listed.names.contains { holders[$0] ?? prefix != prefix } } ?? false
        let isFree = taken.isDisjoint(with: listed.names) && !isOfOthers
        guard isFree || entry.prefix != nil, listed.parent.map(declared.contains) != true else { return }
        if isFree { taken.formUnion(listed.names) }
        guard let name = Self.isValid(listed.id) ? listed.id : makeName(for: listed.id) else {
            return leftOut["its name is not a valid model name", default: []].append(listed.id)
        }
        var names = [name] + listed.aliases.filter(Self.isValid)
        if let prefix = entry.prefix {
            let own = isFree ? names.filter { !groups.contains($0) } : []
            names = own + names.map { prefix + $0 }.filter { Self.isValid($0) && !taken.contains($0) }
        }
        guard let id = names.first else {
            return leftOut["its name is taken, also with its prefix: choose another prefix", default: []].append(listed.id)
        }
        guard room > 0 else {
            let reason = "a node offers at most \(NodeConfiguration.maxModels) models: narrow the pattern in discover"
            return leftOut[reason, default: []].append(listed.id)
        }
        room -= 1
        taken.formUnion(names)
        var model = entry.entry(for: id)
        if id != listed.id { model.backend.setUpstreamModel(listed.id) }
        model.aliases = Array(names.dropFirst().prefix(ModelConfiguration.maxAliases))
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

    fileprivate func matches(in lists: [String: [ListedModel]]) -> [ListedModel] {
        backend.listURLs.flatMap { lists[$0] ?? [] }.filter { discovers($0.names) }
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
    /// The URLs of its inference servers.
    package var urls: [String] { if case .openAI(let server) = self { server.urls } else { [] } }

    /// The URLs of the servers whose lists a `discover` entry follows. A gateway has a list for each cluster or deployment.
    package var listURLs: [String] {
        guard case .first(let gateway) = self else { return urls }
        return [FirstGateway(path: gateway.url.withoutTrailingSlashes, version: gateway.gatewayVersion).basePath]
    }

    /// `listURLs` in a form that is equal for the usual spellings of one address.
    package var places: [String] {
        listURLs.compactMap { WebAddress($0) }.map { address in
            "\(address.isLoopback ? "localhost" : address.host.lowercased()):\(address.port)\(address.path.withoutTrailingSlashes.withoutRoute)"
        }
    }

    fileprivate mutating func setUpstreamModel(_ name: String) {
        switch self {
        case .openAI(var server):
            server.upstreamModel = name
            self = .openAI(server)
        case .first(var gateway):
            gateway.upstreamModel = name
            self = .first(gateway)
        case .simulated, .globusCompute, .job: break
        }
    }
}
