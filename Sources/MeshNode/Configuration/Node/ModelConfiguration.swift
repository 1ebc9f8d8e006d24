import Gossip
import Routing

/// A model that a site offers: what is declared of it, and the server that runs it.
struct ModelConfiguration: Equatable, Sendable {
    static let aliasesAllowed = 32

    var id: String
    var aliases: [String] = []
    var backend: BackendConfiguration
    var description = ModelDescription()
    var policy = Policy.federation
    /// Who may use it, beside what holds for the whole site.
    var access: AccessRule?
    /// Who waits for it, and how long.
    var admission = AdmissionConfiguration()
    /// What data it takes, and from whom.
    var data = ModelDataConfiguration()
    /// How it is started where it does not run, and for whom.
    var start: Starter.Settings?
    var retirement: Retirement?

    /// The way that data takes to it.
    var path: DataPath? { data.path ?? DataPath(backend: backend.kind.rawValue) }

    /// Whether other sites may submit to its endpoint while this site's nodes are away.
    var isOffered: Bool { if case .globusCompute(let globus) = backend { globus.direct != nil } else { false } }
    var isBehindGlobus: Bool { if case .globusCompute = backend { true } else { false } }

    /// Who may use the model.
    enum Policy: String, CaseIterable, Sendable {
        /// Users of every site of the federation.
        case federation
        /// Requests that came to this site's own nodes.
        case local
    }
}

extension ModelConfiguration {
    static func visit(_ models: inout [ModelConfiguration], _ table: SettingsTable) {
        let names = UniqueNames()
        let initial = Self(id: "", backend: .simulated(url: ""))
        table.comment("What this node offers.").written(if: true)
            .objects("models", &models, initial: initial, atMost: NodeConfiguration.modelsAllowed) { $0.visit($1, names) }
    }

    /// - Parameter names: ids and aliases share one space of names, because a request gives either.
    private mutating func visit(_ table: SettingsTable, _ names: UniqueNames) {
        table.order(first: ["id", "aliases", "retires", "successor"])
        backend.visit(table, path: data.path)
        table.text("id", &id) { $0.modelName(among: names) }
        table.list("aliases", &aliases, atMost: Self.aliasesAllowed) { $0.modelName(among: names) }
        description.visit(table)
        table.choice("policy", &policy)
        table.section("access", &access)
        table.section("admission", &admission)
        data.visit(table)
        let isByCommand = !backend.startsByRequest
        table.section("start", &start) { if isByCommand { Starter.Settings.checkCommand($0) } }
        Retirement.visit(&retirement, table)
    }
}

/// What is declared of a model. What is left out is asked of its server, where that tells.
struct ModelDescription: Equatable, Sendable {
    /// Where the weights come from, such as `meta-llama/Llama-3.1-8B-Instruct`.
    var repository: String?
    var revision: String?
    /// Data type or quantization, such as `bf16` or `Q4_K_M`.
    var dtype: String?
    /// What serves it, such as `vLLM`: by it is known how an answer that broke is gone on with.
    var engine: String?
    var contextTokens: Int?
    var capabilities: [ModelCapability]?
}

/// The fields stand beside `id`, in the model's own object.
extension ModelDescription: ConfigurationSection {
    static let contextTokensAllowed = 1...100_000_000
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.text("repository", &repository, Self.text)
        table.text("revision", &revision, Self.text)
        table.text("dtype", &dtype, Self.text)
        table.text("engine", &engine, Self.text)
        table.integer("contextTokens", &contextTokens, in: Self.contextTokensAllowed)
        let names = UniqueNames()
        table.list("capabilities", &capabilities, atMost: ModelCapability.allCases.count) { item in
            let capability = item.enumeration(ModelCapability.self)
            names.claim(capability?.rawValue ?? "", by: item)
            return capability ?? .chat
        }
    }

    /// These go into response fields, so they are visible ASCII.
    private static func text(_ cursor: ConfigurationCursor) -> String {
        cursor.string(length: 1...256, allowed: "a text in visible ASCII", where: Names.isVisible)
    }
}

/// What a model can do, in the words of the catalog.
enum ModelCapability: String, CaseIterable, Sendable, SettingText {
    case chat, completions, embeddings, tools, images, audio, structuredOutput, reasoning, logprobs
    case rerank, score, tokenization, transcription, speech, imageGeneration, pooling

    var settingText: String { rawValue }
}
