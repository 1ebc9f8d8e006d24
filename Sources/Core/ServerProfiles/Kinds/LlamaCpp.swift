import Base
import Dialects
import Gossip
import Selection
import Transport

/// llama.cpp's server, for one model or as a router, which runs a server for each.
struct LlamaCpp: ServerProfile {
    let name: String? = "llama.cpp"
    let loopbackSetting: String? = "--host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("b9222")]
    let owners = ["llamacpp"]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health")
    /// The events of its responses lack the indices that clients need, and the last one lacks a reason.
    let trustedRoutes: [TranslatableRequest] = [.message, .tokenCount]
    let requestRules = RequestRules(prefixStyle: .lastMessage, thoughtField: .reasoningContent, hasCacheSwitch: true)
    var loader: (any ModelLoading)? { self }

    let gauges = LoadGauges(
        path: "/metrics", running: ["llamacpp:requests_processing"], waiting: ["llamacpp:requests_deferred"],
        tokens: ["llamacpp:n_decode_total"])

    let probing: ProbeRules? = ProbeRules(
        template: "--jinja, --chat-template and --chat-template-file", tools: "--jinja and --skip-chat-parsing",
        reasoning: "--reasoning-format", schema: "--skip-chat-parsing", needsToolParser: true,
        queryAgainstLoading: "?autoload=false")

    let errors = ErrorWords(
        // The batch of a server of embeddings has to hold a whole text.
        promptTooLong: [
            "exceed_context_size", "available context size", "Context size has been exceeded", "too large to process",
        ],
        badRequest: ["input is not supported", "Failed to parse "], noImages: ["image input is not supported"],
        lacksModel: { $0.hasPrefix("model '") && $0.contains(" not found") },
        lacksToolParser: { $0.hasPrefix("tools param requires --jinja") })

    func interpret(_ card: inout ModelCard) {
        card.observation.record(meta: card.members["meta"])
        guard let status = card.members["status"], let value = status["value"]?.text else {
            return card.setEdition(by: [card.members["meta"]])
        }
        // A router's other members change with each load.
        card.setEdition(by: [card.members["path"]])
        switch value {
        case "loaded", "sleeping": break
        case "loading", "downloading": card.observation.state = .starting
        default:
            card.observation.state = .stopped
            guard status["failed"]?.truth == true else { return }
            let exit = status["exit_code"]?.integer.map { " (exit code \($0))" } ?? ""
            card.observation.reason = "its server could not load it\(exit)"
        }
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        try await describe(cards, poll, gauges, in: &report)
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, _ gauges: LoadGauges, in report: inout ServerReading)
        async throws(TransportError)
    {
        if let properties = try await poll.server.json("/props") {
            if properties["role"]?.text == "router" { return try await describeRouter(properties, cards, poll, in: &report) }
            report.amend { Self.add(properties, to: &$0) }
            guard Self.mayReadMetrics(properties, poll) else { return }
        }
        try await poll.readLoad(gauges, into: &report)
    }

    /// Asks the servers behind a router for what it does not report, without loading any model.
    private func describeRouter(
        _ router: WireValue, _ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading
    ) async throws(TransportError) {
        let loadsOnRequest = router["models_autoload"]?.truth ?? true
        let loaded = Set(cards.filter { $0.observation.state == .running }.map(\.id))
        let names = poll.ownNames(in: cards)
        for (name, id) in names {
            report.models[name]?.loadsOnRequest = loadsOnRequest
            let query = "?model=\(percentEncoded(id))&autoload=false"
            guard loaded.contains(id), let properties = try await poll.server.json("/props" + query) else { continue }
            report.amend([name]) { Self.add(properties, to: &$0) }
            guard Self.mayReadMetrics(properties, poll),
                let metrics = try await poll.server.getUnlessTimedOut("/metrics" + query), metrics.status == 200
            else { continue }
            report.loads[name] = ServerLoad(metrics.body, gauges)
        }
        guard loadsOnRequest, let limit = router["max_instances"]?.integer else { return }
        report.memory = ServerMemory(loaded: loaded, capacity: limit > 0 ? limit : .max, names: names)
    }

    /// Reading them would wake a server that sleeps when idle, or keep it awake.
    private static func mayReadMetrics(_ properties: WireValue, _ poll: ServerPoll) -> Bool {
        !poll.knowledge.sleepsWhenIdle(isSleeping: properties["is_sleeping"]?.truth == true)
    }

    private static func add(_ properties: WireValue, to observation: inout Observation) {
        loadedModel(properties).add(to: &observation)
        observation.weights = properties["model_path"]?.text ?? observation.weights
        observation.isInMemory = properties["is_sleeping"]?.truth != true
    }

    private static func loadedModel(_ properties: WireValue) -> LoadedModel {
        var model = LoadedModel(
            slots: properties["total_slots"]?.positiveInteger,
            contextTokens: properties["default_generation_settings"]?["n_ctx"]?.positiveInteger)
        model.abilities.record(.images, properties["modalities"]?["vision"]?.truth)
        model.abilities.record(.audio, properties["modalities"]?["audio"]?.truth)
        // With another template, the server may fall back on a generic format.
        if properties["chat_template_caps"]?["supports_tool_calls"]?.truth == true { model.abilities.record(.tools, true) }
        return model
    }

    /// It checks its startup options before the fields of a request. A router must not load the model for that.
    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        let routes: KeyValuePairs<Capabilities, String> = [
            .embeddings: "/v1/embeddings", .rerank: "/v1/rerank", .transcription: "/v1/audio/transcriptions",
        ]
        var detected = Abilities()
        for (capability, path) in routes {
            detected.record(
                capability, try await poll.server.supports(ServerRequest(path + "?autoload=false", model: model)))
        }
        if detected.has.isDisjoint(with: [.embeddings, .rerank]) {
            detected.record([.chat, .completions, .structuredOutput, .logprobs], true)
        }
        return detected
    }
}

extension LlamaCpp: ModelLoading {
    /// The router gives a model's properties once it runs.
    func load(_ model: String, at server: any ServerClient, hungNanoseconds: UInt64) async throws(TransportError)
        -> LoadOutcome
    {
        let response = try await server.get("/props?model=\(percentEncoded(model))")
        return response.json.map { .loaded(Self.loadedModel($0)) } ?? .refused(response)
    }

    /// The router would itself choose the model whose last request began longest ago, which may still be answering.
    func unloadRequest(for model: String) -> ServerRequest? { ServerRequest("/models/unload", model: model) }
}
