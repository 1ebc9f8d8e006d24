import APITypes
import Base
import Configuration
import Gossip
import OperatingSystem
import Scaling
import Selection

/// A model that a site offers: its declared properties and its backend.
package struct ModelConfiguration: Equatable, Sendable {
    package static let maxAliases = 32

    /// For a `discover` entry, its pattern and its server, by which messages name it.
    package var id: String
    /// A shell pattern. If it is set, the entry is no model itself: it stands for those of its server's models that match.
    package var discover: String?
    /// Gives each discovered model a second name, which no other server's model can take from it.
    package var prefix: String?
    package var aliases: [String] = []
    package var backend: BackendConfiguration
    package var description = ModelDescription()
    package var policy = Policy.federation
    /// Who may use it, in addition to the site-wide rules.
    package var access: AccessRule?
    /// Its concurrency and queueing limits.
    package var admission = AdmissionConfiguration()
    /// Which data it accepts, and from whom.
    package var data = ModelDataConfiguration()
    /// How and for whom it is started on demand.
    package var start: StartSettings?
    /// How many jobs it has.
    package var servers = ServerCount()
    package var retirement: Retirement?
    /// A shell pattern for the LoRA adapters of its server that are offered with it.
    package var adapters: String?
    package var promptCache = PromptCacheScope.user
    /// Whether the entry spells out the default of `promptCache`.
    var namesDefaultCache = false
    package var demandsPrivateCache: Bool { promptCache == .user ? namesDefaultCache : promptCache != .all }
    /// Whether a server that shortens long prompts may do so for this site's own users.
    var shortensPrompts = false
    /// Whether its server may fetch the URLs in requests from other sites.
    var fetchesForGuests = false

    /// The data path to its backend.
    package var path: DataPath? { data.path ?? (backend.isHosted ? .peer : DataPath(backend: backend.kind.rawValue)) }

    /// Whether other sites may submit to its endpoint while this site's nodes are offline.
    package var isOffered: Bool { if case .globusCompute(let globus) = backend { globus.direct != nil } else { false } }
    var isBehindGlobus: Bool { if case .globusCompute = backend { true } else { false } }

    package var job: JobBackend? { if case .job(let job) = backend { job } else { nil } }

    /// The commands that the node runs for it, by setting.
    package var commands: [(setting: String, arguments: [String])] {
        let token: TokenCommandConfiguration? =
            switch backend {
            case .openAI(let server): server.tokenCommand
            case .first(let gateway): gateway.tokenCommand
            case .simulated, .globusCompute, .job: nil
            }
        return [
            ("start.command", start?.command), ("start.stop", start?.stop), ("backend.tokenCommand", token?.arguments),
            ("backend.prefix", job?.prefix),
        ]
        .compactMap { setting, arguments in arguments.map { (setting, $0) } }
    }

    /// Who may use the model.
    package enum Policy: String, CaseIterable, Sendable {
        /// Users of every site of the federation.
        case federation
        /// Only requests that entered at this site's own nodes.
        case local
    }

    /// A model with the default of every other setting.
    package static func model(_ id: String, on backend: BackendConfiguration) -> Self { Self(id: id, backend: backend) }

    /// - Parameter policy: for the models that have none of their own.
    package static func visit(_ models: inout [ModelConfiguration], _ table: SettingsTable, policy: Policy) {
        let names = UniqueNames()
        let initial = Self(id: "", backend: .simulated(url: ""), policy: policy)
        table.comment("What this node offers.").written(if: true)
            .objects("models", &models, initial: initial, atMost: NodeConfiguration.maxModels) { $0.visit($1, names) }
    }

    /// - Parameter names: IDs and aliases share one namespace, because a request may use either.
    private mutating func visit(_ table: SettingsTable, _ names: UniqueNames) {
        table.order(first: ["id", "discover", "prefix", "aliases", "retires", "successor"])
        backend.visit(table, path: data.path)
        visitName(table, names)
        table.list("aliases", &aliases, atMost: Self.maxAliases) { $0.modelName(among: names) }
        table.text("adapters", &adapters) { $0.adapterPattern() }
        if adapters != nil, backend.kind != .openai, backend.kind != .job {
            table.reading?["adapters"].fail(
                "is set, but only the backends openai and job list adapters; allowed: an entry for each")
        }
        description.visit(table)
        if description.endpoints != nil, !backend.takesTasks {
            table.reading?["endpoints"].fail(
                "is set, but this backend cannot pass tasks on; allowed: with a server, a job, or FIRST 2")
        }
        table.choice("policy", &policy)
        table.written(if: promptCache != .user || namesDefaultCache).choice("promptCache", &promptCache)
        if let fields = table.reading { namesDefaultCache = promptCache == .user && fields.holds("promptCache") }
        table.flag("shortenPrompts", &shortensPrompts)
        table.flag("fetchForGuests", &fetchesForGuests)
        table.section("access", &access)
        table.section("admission", &admission)
        data.visit(table)
        let backend = backend
        table.section("start", &start) { StartSettings.check($0, for: backend.kind) }
        table.section("servers", &servers)
        if let fields = table.reading { ServerCount.check(fields, for: backend.kind) }
        Retirement.visit(&retirement, table)
    }

    /// Declares `id`, or else `discover`.
    private mutating func visitName(_ table: SettingsTable, _ names: UniqueNames) {
        var name = discover == nil ? id : nil
        table.text("id", &name) { $0.modelName(among: names) }
        table.text("discover", &discover) {
            $0.string(
                length: 1...256, allowed: "in place of id, a pattern for the server's models, such as \"*\" or \"llama*\"",
                where: Names.isModel)
        }
        table.text("prefix", &prefix) {
            $0.string(
                length: 1...64, allowed: "with discover, the start of a second name for each model, such as \"lab/\"",
                where: Names.isModel)
        }
        guard let fields = table.reading else { return }
        guard let discover else {
            if fields.holds("prefix") { fields["prefix"].fail("is set without discover; allowed: aliases instead") }
            id = name ?? fields["id"].modelName()
            return
        }
        id = "\(discover) at \(backend.listURLs.first ?? "")"
        guard fields.holds("discover") else { return }
        for key in ["id", "aliases", "adapters", "start", "retires", "successor", "endpoints"] where fields.holds(key) {
            fields[key].fail("is set with discover, which stands for many models; allowed: in an entry of that one model")
        }
        if backend.listURLs.isEmpty || backend.upstreamModel != nil {
            fields["discover"].fail(
                "needs a server's list of models; allowed: with the backend openai or first, without upstreamModel")
        }
    }
}

/// A model's declared properties. Omitted ones are queried from its server, if it reports them.
package struct ModelDescription: Equatable, Sendable {
    /// What the model is good for, in a sentence or two for users.
    package var summary: String?
    /// Where the weights come from, such as `meta-llama/Llama-3.1-8B-Instruct`.
    var repository: String?
    var revision: String?
    /// Data type or quantization, such as `bf16` or `Q4_K_M`.
    var dtype: String?
    /// The serving engine, such as `vLLM`. It determines how an interrupted response is resumed.
    var engine: String?
    package var contextTokens: Int?
    package var capabilities: [ModelCapability]?
    package var endpoints: TaskEndpoints?
    var reasoning: ReasoningLevels?

    /// The capabilities for the catalog. A model with endpoints has no others than those that are declared.
    var capabilityNames: [String]? {
        let names = capabilities?.map(\.rawValue)
        return endpoints == nil ? names : (names ?? []) + Capabilities.tasks.names
    }
}

/// Reads the fields next to `id` in the model's object.
extension ModelDescription: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.text("description", &summary) {
            $0.string(length: 1...Variant.maxSummaryBytes, allowed: "a sentence or two for users")
        }
        table.text("repository", &repository, Self.text)
        table.text("revision", &revision, Self.text)
        table.text("dtype", &dtype, Self.text)
        table.text("engine", &engine, Self.text)
        table.integer("contextTokens", &contextTokens, in: NodeConfiguration.contextTokensRange)
        let names = UniqueNames()
        table.list("capabilities", &capabilities, atMost: ModelCapability.allCases.count) { item in
            let capability = item.enumeration(ModelCapability.self)
            names.claim(capability?.rawValue ?? "", by: item)
            return capability ?? .chat
        }
        visitEndpoints(table)
        visitReasoning(table)
    }

    private mutating func visitReasoning(_ table: SettingsTable) {
        var levels = reasoning?.levels ?? []
        var defaultLevel = reasoning?.defaultLevel
        table.list("reasoningLevels", &levels, atMost: ReasoningLevel.allCases.count, unique: true) {
            $0.enumeration(ReasoningLevel.self) ?? .medium
        }
        table.text("defaultReasoningLevel", &defaultLevel) { $0.enumeration(ReasoningLevel.self) ?? .medium }
        if let defaultLevel, !levels.contains(defaultLevel) {
            table.reading?["defaultReasoningLevel"].fail("found \(defaultLevel.rawValue); allowed: one of reasoningLevels")
        }
        reasoning = levels.isEmpty ? nil : ReasoningLevels(levels: levels, defaultLevel: defaultLevel)
    }

    private mutating func visitEndpoints(_ table: SettingsTable) {
        var names = endpoints?.names
        var isTiedToSite = endpoints?.isTiedToSite ?? false
        let unique = UniqueNames()
        table.list("endpoints", &names, atLeast: 1, atMost: TaskEndpoints.maxCount) { item in
            let name = item.string(
                length: 1...TaskEndpoints.maxNameBytes, allowed: TaskEndpoints.allowedNames, where: TaskEndpoints.isValid)
            unique.claim(name, by: item)
            if InferenceRoute.allCases.contains(where: { $0.path.description == "/v1/\(name)" && $0 != .tasks }) {
                item.fail("found \(name), whose tokens a task would not count; allowed: its capability in capabilities")
            }
            return name
        }
        table.flag("tiedToSite", &isTiedToSite)
        if isTiedToSite, names == nil { table.reading?["tiedToSite"].fail("is set without endpoints; allowed: with them") }
        endpoints = names.map { TaskEndpoints(names: $0, isTiedToSite: isTiedToSite) }
    }

    /// These values go into response headers, so they must be visible ASCII.
    private static func text(_ cursor: ConfigurationCursor) -> String {
        cursor.string(length: 1...256, allowed: "a text in visible ASCII", where: Names.isVisible)
    }
}

extension ReasoningLevel: SettingText {}

/// A model capability, as named in the catalog.
package enum ModelCapability: String, CaseIterable, Sendable, SettingText {
    case chat, completions, embeddings, tools, images, audio, structuredOutput, reasoning, logprobs
    case rerank, score, tokenization, transcription, speech, imageGeneration, pooling
}

/// Which data a model accepts, over which path, and whether it trusts other sites' identity assertions.
package struct ModelDataConfiguration: ConfigurationSection, Sendable {
    /// Whether the model rejects other sites' assertions of a user's identity.
    package var highAssurance = false
    /// The data classes that it accepts, each defined in the site's `data.classes`.
    package var dataClasses: [String] = []
    /// The data path to its backend; nil for the default of the backend's kind.
    package var path: DataPath?

    package static var initial: Self { Self() }

    /// Reads the fields from the model's object, and `path` from its backend's.
    package mutating func visit(_ table: SettingsTable) {
        table.flag("highAssurance", &highAssurance)
        table.list("dataClasses", &dataClasses, atMost: DataClass.allowed, unique: true) { $0.label() }
        if let fields = table.reading { path = fields["backend"].declaredPath }
    }

    /// Reports settings that conflict with the site's data policy.
    package func check(_ policy: DataPolicy, model: String, path: DataPath?, by cursor: ConfigurationCursor) {
        for name in dataClasses {
            guard let known = policy[name] else {
                cursor.fail(
                    "the model \(Quoting.excerpt(model)) accepts the data class \(Quoting.excerpt(name)), which data.classes "
                        + "does not define; allowed: \(Quoting.list(policy.classes.map(\.name)))")
                continue
            }
            guard let path, !known.paths.contains(path) else { continue }
            cursor.fail(
                "the model \(Quoting.excerpt(model)) accepts the data class \(Quoting.excerpt(name)), whose paths do not include "
                    + "its own, \(path.rawValue): no such data could ever go to it")
        }
    }
}

extension ConfigurationCursor {
    package func adapterPattern() -> String {
        string(length: 1...256, allowed: "a pattern for the names of adapters, such as \"llama-8b-*\"", where: Names.isModel)
    }

    /// The `path` of the backend at this cursor, already validated for its kind.
    var declaredPath: DataPath? {
        guard case .object(let members) = value?.content,
            case .string(let text) = members.first(where: { $0.key == "path" })?.value.content
        else { return nil }
        return DataPath(rawValue: text)
    }
}

extension ModelConfiguration {
    /// The model's catalog entry before its server has been probed.
    package func variant(of configuration: NodeConfiguration) -> Variant {
        var variant = Variant(
            id: id, aliases: aliases, state: .unknown, backend: backend.kind.rawValue,
            repository: Fact(description.repository, .declared), revision: Fact(description.revision, .declared),
            dtype: Fact(description.dtype, .declared), contextTokens: Fact(description.contextTokens, .declared),
            capabilities: Fact(description.capabilityNames, .declared),
            engine: Fact(description.engine, .declared), policy: policy.rawValue, access: configuration.rules(of: self),
            highAssurance: data.highAssurance, dataClasses: data.dataClasses,
            path: path, retirement: retirement)
        variant.promptCache = promptCache
        variant.shortensPrompts = shortensPrompts
        variant.fetchesForGuests = fetchesForGuests
        variant.summary = description.summary
        variant.endpoints = description.endpoints
        variant.reasoning = description.reasoning
        return variant
    }
}

extension Retirement {
    /// `retires` and `successor` are fields of the model's object, next to `id`.
    package static func visit(_ retirement: inout Retirement?, _ table: SettingsTable) {
        var day = retirement.map { String(Timestamp.text(seconds: $0.at).prefix(10)) }
        var successor = retirement?.successor
        table.text("retires", &day) {
            $0.string(length: 10...10, allowed: "a day such as \"2027-03-01\"") { seconds(ofDay: $0) != nil }
        }
        table.text("successor", &successor) { $0.modelName() }
        guard let fields = table.reading else { return }
        if let successor, fields["id"].holds(successor) {
            fields["successor"].fail("found the model's own id; allowed: another model")
        }
        if successor != nil, day == nil {
            fields["retires"].fail("is required with successor; allowed: a day such as \"2027-03-01\"")
        }
        retirement = day.flatMap(seconds).map { Retirement(at: $0, successor: successor) }
    }

    private static func seconds(ofDay day: String) -> UInt64? {
        guard let milliseconds = Timestamp.milliseconds(day + "T00:00:00Z") else { return nil }
        return Timestamp.text(seconds: milliseconds / 1000).hasPrefix(day) ? milliseconds / 1000 : nil
    }
}

/// A model's concurrency and queueing limits, and its priorities.
package struct AdmissionConfiguration: Equatable, Sendable {
    /// Maximum queue length and queue time; nil for the values in `limits`.
    package var queueRequests: Int?
    package var queueSeconds: Double?
    /// The share of all tokens that batch requests get while interactive ones are queued.
    package var batchShare: Double?
    /// The share of the slots that other sites' users never hold.
    package var reserve: Double?
    package var weights = QueueWeights()
    /// Whether concurrency adapts to the time to first token. If nil, it adapts only when the slot count is unknown.
    package var feedback: Bool?
    /// Upper bound on adaptive concurrency when neither `slots` nor the server gives a slot count.
    package var mostSlots: Int?
}

extension AdmissionConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.integer("queueRequests", &queueRequests, in: LimitConfiguration.queueRequestsRange)
        table.seconds("queueSeconds", &queueSeconds, in: LimitConfiguration.queueSecondsRange)
        table.number("batchShare", &batchShare, in: 0...0.9)
        table.number("reserve", &reserve, in: 0...0.9)
        table.written(if: weights != QueueWeights()).object("weights") { table in
            Self.visit(&weights.sites, "sites", table) {
                $0.split(separator: ":", maxSplits: 1).last.map { Names.isLabel(String($0)) } ?? false
            }
            Self.visit(&weights.projects, "projects", table, isName: Project.isName)
        }
        table.boolean("feedback", &feedback)
        table.integer("mostSlots", &mostSlots, in: 1...100_000)
    }

    private static func visit(
        _ weights: inout [String: Double], _ key: String, _ table: SettingsTable, isName: (String) -> Bool
    ) {
        table.written(if: !weights.isEmpty).object(key) { table in
            let names = table.keys(weights.keys.sorted(), atMost: 1024, key) {
                isName($0) ? nil : "has the invalid name \(Quoting.excerpt($0)); allowed: the names of \(key)"
            }
            for name in names { table.written(if: true).number(name, &weights[name, default: 1], in: 0.01...1000) }
        }
    }
}

/// A model's `start` section: how and for whom it is started on demand.
extension StartSettings: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.order(first: ["command", "commandEnvironment"])
        table.list("command", &command, atLeast: 1, atMost: 64, Self.argument)
        table.written(if: true).list("sites", &sites, atMost: StartOffer.maxSites, unique: true) { $0.sitePattern() }
        table.list("groups", &groups, atMost: 64) { $0.group() }
        table.number("nodeHoursPerDay", &nodeHoursPerDay, in: 0...1_000_000)
        table.number("gpuHoursPerDay", &gpuHoursPerDay, in: 0...10_000_000)
        table.written(if: nodeHours != Self().nodeHours).number("nodeHours", &nodeHours, in: 0...1_000_000)
        table.seconds("expectedSeconds", &expectedSeconds, in: 1...604_800)
        table.seconds("walltimeSeconds", &walltimeSeconds, in: FirstBackend.walltimeSecondsRange)
        table.flag("keep", &isKept)
        table.list("stop", &stop, atLeast: 1, atMost: 64, Self.argument)
        table.seconds("idleSeconds", &idleSeconds, in: 1...2_592_000)
        table.list("commandEnvironment", &commandEnvironment, atMost: 64) { $0.environmentVariable() }
    }

    /// Checks the settings against the way in which a kind of backend starts.
    package static func check(_ fields: ConfigurationFields, for kind: BackendKind) {
        func has(_ key: String) -> Bool { fields[key].isPresent }
        guard kind != .job else {
            for key in ["command", "stop", "nodeHours", "walltimeSeconds"] where has(key) {
                fields[key].fail("is set, but the node submits and follows this model's jobs itself; allowed: without it")
            }
            return
        }
        if has("gpuHoursPerDay") {
            fields["gpuHoursPerDay"].fail("is set, but only the GPUs of jobs are known; allowed: nodeHoursPerDay")
        }
        if has("idleSeconds"), !has("stop") { fields["idleSeconds"].fail("is set without stop; allowed: together with it") }
        if has("stop"), !has("idleSeconds"), !has("command") {
            fields["stop"].fail("is set without idleSeconds and command; allowed: together with one of them")
        }
        if has("commandEnvironment"), !has("command"), !has("stop") {
            fields["commandEnvironment"].fail("is set without command and stop; allowed: together with one of them")
        }
        for key in ["keep", "stop"] where has(key) && !has("command") && !kind.startsOnDemand {
            fields[key].fail("is set without command, and nothing else starts this model; allowed: together with a command")
        }
    }

    private static func argument(_ cursor: ConfigurationCursor) -> String {
        cursor.string(length: 1...4096, allowed: "a program or one of its arguments")
    }
}

extension BackendKind {
    /// Whether a first request to the backend makes a scheduler start it.
    package var startsOnDemand: Bool { self == .globusCompute || self == .first }
}

extension ServerCount {
    /// - Parameter fields: those of the model.
    package static func check(_ fields: ConfigurationFields, for kind: BackendKind) {
        guard kind != .job, fields.holds("servers") else { return }
        fields["servers"].fail(
            "is set, but only jobs (kind or style \"job\") have a changing number of servers; for fixed ones, write backend.urls"
        )
    }
}

extension NodeConfiguration {
    package func startsByCommand(_ model: String) -> Bool { models.contains { $0.id == model && $0.start?.command != nil } }
}
