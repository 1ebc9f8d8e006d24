import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Selection
import ServerProfiles
import Transport
import Trust

/// `meshnode add URL`: writes the entries for a service.
struct ServiceAddition {
    private static let keyDigestDigits = 8

    private let address: ServiceAddress
    private let access: ServiceAccess
    private let audience: Audience
    /// The one model to offer. If it is nil, the entry follows the service's list by `pattern`.
    private let model: String?
    private let pattern: String
    /// The words that make another command change the same file.
    private let configOption: [String]
    private var result = AddCommand.Addition()

    static func add(_ source: String, to change: inout NodeFileChange) throws(CommandFailure) -> AddCommand.Addition {
        var addition = try Self(source, change)
        if addition.address.query?.mayHoldKey == true { try change.hideFromOthers() }
        let proxy = try addition.chooseProxy(&change)
        let services = try addition.find(by: ServiceClient(addition.access, proxy: proxy))
        var lists = change.knownLists()
        for service in services { lists[service.listURL] = service.models }
        let before = change.configuration.offeredModels(by: lists)
        for service in services { try addition.write(service, beside: before, to: &change) }
        let node = try change.result()
        var result = addition.result
        // A running node learns at the reload which names other sites have.
        result.complete = { [addition, lists] in addition.describe(services, in: node, lists: lists, before: before) }
        return result
    }

    private init(_ source: String, _ change: NodeFileChange) throws(CommandFailure) {
        let invocation = change.invocation
        address = try ServiceAddress.read(source, hasKey: invocation.has(ServiceOptions.keyFile))
        try invocation.refuse(JobOptions.all, "is for a model that runs as jobs, and \(address.url) is a service")
        if address.parts.scheme == "http" { try invocation.refuse([ServiceOptions.roots], "needs an https:// address") }
        let own = change.configuration
        if address.parts.origin == WebAddress(own.apiURL)?.origin
            || address.parts.isLoopback && address.parts.port == own.listen.api.port
        {
            throw CommandFailure(exitCode: 2, message: "add: \(address.url) is this node itself: give the service's address")
        }
        configOption = invocation.has(AddOptions.config) ? [AddOptions.config.name, change.path] : []
        access = try ServiceAccess(invocation, query: address.query)
        audience = try Audience(change, default: access.hasSecret ? .me : .federation)
        pattern = invocation.text(ServiceOptions.model) ?? address.deployment ?? "*"
        model = pattern.contains("*") ? nil : pattern
        if access.hasSecret, isRemote, address.parts.scheme == "http" {
            Output.note(
                "warning: the key and all prompts go to \(address.parts.host) unencrypted: use https:// if it has that")
        }
    }

    private var isRemote: Bool { !address.parts.isLoopback }

    // MARK: Finding

    /// A node has one proxy for all connections. So it gets that of the environment only if it has no others that would change.
    private func chooseProxy(_ change: inout NodeFileChange) throws(CommandFailure) -> HTTPProxy? {
        let node = change.configuration
        if let proxy = node.proxy { return try proxy.httpProxy() }
        guard address.parts.scheme == "https", node.seeds.isEmpty, node.listen.mesh.isLoopback,
            let settings = ProxyConfiguration.fromEnvironment()
        else { return nil }
        let proxy = try settings.httpProxy()
        let hosts = node.models.flatMap(\.backend.listURLs).compactMap { WebAddress($0)?.host }
        guard proxy.covers(address.parts.host), !hosts.contains(where: proxy.covers) else { return nil }
        try change.set("url", of: "proxy", to: .text(settings.url))
        if let exempt = settings.noProxy { try change.set("noProxy", of: "proxy", to: .texts(exempt)) }
        return proxy
    }

    private mutating func find(by client: ServiceClient) throws(CommandFailure) -> [FoundService] {
        var search = ServiceSearch(address, client)
        let found = try search.run()
        let trial = ServiceTrial(client: client)
        guard let first = found.first else {
            guard let model else { throw search.failure }
            return [FoundService(url: try ask(model, atAnyOf: address.baseURLs, trial), kind: .server(nil), models: [])]
        }
        if case .server(let survey) = first.kind {
            let isKeyConfirmed = try trial.confirmsKey(at: first.url)
            if let model, survey?.isEngine == false, !isKeyConfirmed || !first.lists(model) {
                _ = try ask(model, atAnyOf: [first.url], trial)
                return found
            }
            if !isKeyConfirmed {
                result.notes.append(
                    "it answered alike without the key, so only a first request shows whether the key is right")
            }
        }
        let matching = found.filter { service in
            model.map(service.lists)
                ?? (pattern == "*" || service.models.flatMap(\.names).contains { fnmatch(pattern, $0, 0) == 0 })
        }
        guard matching.isEmpty else { return model == nil ? matching : [matching[0]] }
        throw CommandFailure(
            exitCode: 1,
            message:
                "\(first.url) lists no \(Quoting.excerpt(pattern)), but \(Self.summary(found.flatMap(\.models).map(\.id))): check --model"
        )
    }

    private mutating func ask(_ model: String, atAnyOf urls: [String], _ trial: ServiceTrial) throws(CommandFailure)
        -> String
    {
        let answer = try trial.ask(model, atAnyOf: urls)
        result.capability = answer.capability
        result.notes.append("\(Quoting.cut(model)) has answered a short test request")
        return answer.url
    }

    // MARK: Writing

    private func write(_ service: FoundService, beside offered: [ModelConfiguration], to change: inout NodeFileChange)
        throws(CommandFailure)
    {
        let name = change.invocation.text(AddOptions.name)
        var entry = ModelEntry(
            name: .discover(pattern), backend: backend(of: service, keyFile: stageKey(of: service, in: &change)))
        if let model {
            let id = name ?? model
            guard Names.isModel(id) else {
                throw CommandFailure(
                    exitCode: 2,
                    message: "add: \(Quoting.excerpt(id)) cannot be a model's name here: choose another with --name")
            }
            // A model with a prefix keeps its second name, but the requests for this one would go elsewhere.
            if !change.configuration.models.contains(where: { $0.id == id }),
                offered.contains(where: { $0.names.contains(id) && !$0.backend.listURLs.contains(service.listURL) })
            {
                throw CommandFailure(
                    exitCode: 1,
                    message: "the name \(Quoting.excerpt(id)) is taken by another server's model: choose another with --name"
                )
            }
            entry.name = .id(id)
            if id != model { entry.backend.append(Setting("upstreamModel", .text(model))) }
        } else {
            entry.more = [Setting("prefix", .text(prefix(of: service, named: name, among: try change.result().models)))]
        }
        entry.more += audience.settings
        try change.add(entry)
    }

    private func backend(of service: FoundService, keyFile: String?) -> [Setting] {
        var settings = [Setting("kind", "first"), Setting("url", .text(service.url))]
        var keySetting = "tokenFile"
        switch service.kind {
        case .server(let survey):
            settings = ModelEntry(.discover(pattern), url: service.url, query: address.query).backend
            keySetting = "keyFile"
            let isHosted = isHosted(service, survey)
            if isHosted { settings.append(Setting("hosted", .boolean(true))) }
            if isHosted || isRemote { settings.append(Setting("path", "peer")) }
        case .gateway(.one(let cluster)):
            settings += [Setting("cluster", .text(cluster.name)), Setting("framework", .text(cluster.framework))]
        case .gateway(.two(let deployment)):
            settings.append(Setting("version", .integer(2)))
            if let deployment { settings.append(Setting("deployment", .text(deployment))) }
        }
        if let keyFile { settings.append(Setting(keySetting, .text(keyFile))) }
        return settings + access.settings
    }

    private func isHosted(_ service: FoundService, _ survey: ServerSurvey?) -> Bool {
        guard let survey, model.map(service.lists) ?? true else { return true }
        guard survey.isEngine else { return isRemote || access.hasSecret }
        // A service may pass on the list of the engine behind it, but none of its other routes.
        return isRemote && access.hasSecret && !survey.reportsLoad
    }

    /// Each entry has a file of its own, so that a new key changes no other entry.
    ///
    /// - Returns: its path from the node's folder.
    private func stageKey(of service: FoundService, in change: inout NodeFileChange) -> String? {
        guard let key = access.key else { return nil }
        let name = model.map { change.invocation.text(AddOptions.name) ?? $0 } ?? pattern
        let digest = Digest.hex(Digest.sha256(Array("\(service.listURL) \(name)".utf8))).prefix(Self.keyDigestDigits)
        let path = "\(NodeFileChange.keysFolder)/\(address.label ?? "service")-\(digest).key"
        change.stage(Array("\(key)\n".utf8), at: "\(change.folder.path)/\(path)", isSecret: true)
        return path
    }

    /// A prefix that no other service has. A service keeps the one that it has, unless it is given a name.
    private func prefix(of service: FoundService, named name: String?, among entries: [ModelConfiguration]) -> String {
        let own = entries.filter { $0.backend.listURLs.contains(service.listURL) }.compactMap(\.prefix)
        if name == nil, let known = own.first { return known }
        let label: String =
            switch service.kind {
            case .gateway(.one(let cluster)): cluster.name
            case .gateway(.two): address.label ?? "first"
            case .server(let survey): address.label ?? survey?.kind?.lowercased().replacing(" ", with: "-") ?? "service"
            }
        let stem = name?.withoutTrailingSlashes ?? label
        let taken = Set(entries.compactMap(\.prefix)).subtracting(own)
        return (1...).lazy.map { $0 == 1 ? "\(stem)/" : "\(stem)-\($0)/" }.first { !taken.contains($0) } ?? stem
    }

    // MARK: Reporting

    private func describe(
        _ services: [FoundService], in node: NodeConfiguration, lists: [String: [ListedModel]], before: [ModelConfiguration]
    ) -> AddCommand.Addition {
        var result = result
        let offered = node.offeredModels(by: lists)
        var added: [ModelConfiguration] = []
        for service in services {
            let own = offered.filter {
                $0.backend.listURLs.contains(service.listURL) && (model == nil || $0.nameAtServer == model)
            }
            result.notes.append(
                "\(Quoting.cut(service.listURL, scalars: WebAddress.maxBytes)) is \(service.title); the node offers \(Self.summary(own.map(\.id)))"
            )
            added += own
            result.notes += precedence(at: service, among: node.models)
        }
        if offered.count >= NodeConfiguration.maxModels {
            result.notes.append(
                "a node offers at most \(NodeConfiguration.maxModels) models: choose among them with --model 'PATTERN*'")
        }
        let names = Set(offered.flatMap(\.names))
        let lost = before.map(\.id).filter { !names.contains($0) }
        if !lost.isEmpty { result.notes.append("the node no longer offers \(lost.listed)") }
        result.notes += namesLeftAlone(by: added)
        result.notes.append(audience.summary)
        result.notes += linksThatSpend(on: added, node.links)
        result.notes += sharedCaches(at: services)
        if case .gateway? = services.first?.kind {
            result.notes.append(
                "when the token expires, run this again with a new one, or set tokenCommand (see \(ManualPage.models))")
        }
        result.notes += CommonNames(offered, groups: node.modelGroups.members).proposals(for: added, options: configOption)
        // Lists seldom say what a model is for.
        let chatModel = added.first { !$0.id.lowercased().contains("embed") }
        result.model = (chatModel ?? added.first)?.id
        if chatModel == nil { result.capability = "embeddings" }
        return result
    }

    private func namesLeftAlone(by added: [ModelConfiguration]) -> [String] {
        let prefixed = added.filter { $0.prefix != nil && $0.id == ($0.prefix ?? "") + $0.nameAtServer }
        guard let example = prefixed.first else { return [] }
        let names = Self.summary(prefixed.map(\.nameAtServer))
        return [
            "these names stay with the models or model groups that have them: \(names). For this service, ask for a name such as \(Quoting.cut(example.id))"
        ]
    }

    private func linksThatSpend(on added: [ModelConfiguration], _ links: [LinkConfiguration]) -> [String] {
        guard access.hasSecret, !links.isEmpty else { return [] }
        let offered = Set(added.map(\.id) + [LinkedFederation.any])
        let spenders = links.map(\.link).filter { !offered.isDisjoint(with: $0.offers) }.map(\.federation)
        guard audience.scope == .federation, !spenders.isEmpty else { return ["no linked federation can spend the key"] }
        return [
            "users of the linked federation \(spenders.listed) can spend the key too: to prevent that, narrow offers in links"
        ]
    }

    private func sharedCaches(at services: [FoundService]) -> [String] {
        if case .server(let survey?)? = services.first?.kind, survey.keepsCachesPrivate { return [] }
        guard audience.hasSeveralUsers else { return [] }
        return [
            "its users share its prompt cache, so its speed can tell them what others have asked (see \(ManualPage.security))"
        ]
    }

    /// A note for each earlier entry that follows the same list.
    private func precedence(at service: FoundService, among entries: [ModelConfiguration]) -> [String] {
        guard
            let index = entries.firstIndex(where: { $0.discover == pattern && $0.backend.listURLs.contains(service.listURL) }
            )
        else { return [] }
        return entries[..<index].filter { $0.discover != nil && $0.backend.places == entries[index].backend.places }.map {
            "the entry for \($0.id) comes first: the models that it matches keep its key and its users"
        }
    }

    private static func summary(_ names: [String]) -> String {
        names.isEmpty ? "no model yet" : names.map { Quoting.cut($0) }.listed
    }
}
