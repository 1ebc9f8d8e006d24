import Base
import FoundationEssentials
import LocalModels
import Routing
import Selection
import Transport

/// A request that shows whether a server supports a route for its model. It costs nothing, because it is rejected as incomplete before anything
/// runs.
struct AbilityProbe: Sendable {
    let capability: Capabilities
    let path: String
    let contentType: String
    let body: String

    /// A model name that no server has.
    private static let noModel = "meshnode-probe"

    /// The probes for a model on this engine.
    static func all(_ engine: ServerEngine, model: String) -> [AbilityProbe] {
        switch engine {
        case .vLLM:
            // Versions up to 0.11 have every route, and check the fields first, then the model's capability, then its name.
            let form =
                "--x\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n\(noModel)\r\n"
                + "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.wav\"\r\n\r\n\r\n--x--\r\n"
            return [
                json(.chat, .chat, #""messages":[],"max_tokens":1"#, model: noModel),
                json(.completions, .completions, #""prompt":[],"max_tokens":1"#, model: noModel),
                json(.embeddings, .embeddings, #""input":[]"#, model: noModel),
                json(.pooling, .pooling, #""input":[]"#, model: noModel),
                json(.rerank, .rerank, #""query":"","documents":[]"#, model: noModel),
                json(.score, .score, #""text_1":"","text_2":[]"#, model: noModel),
                AbilityProbe(
                    capability: .transcription, path: InferenceRoute.transcriptions.path.description,
                    contentType: "multipart/form-data; boundary=x", body: form),
            ]
        case .llamaCpp:
            // It checks its startup options before the fields. A router must not load the model for a probe.
            return [(.embeddings, .embeddings), (.rerank, .rerank), (.transcription, .transcriptions)].map {
                json($0, $1, nil, model: model, query: "?autoload=false")
            }
        // Its other routes exist for every model; `/model_info` reports those capabilities.
        case .sglang: return [json(.tokenization, .tokenize, nil, model: model)]
        case .ollama, .liteLLM, .simulated: return []
        }
    }

    private static func json(
        _ capability: Capabilities, _ route: InferenceRoute, _ members: String?, model: String, query: String = ""
    ) -> AbilityProbe {
        AbilityProbe(
            capability: capability, path: route.path.description + query, contentType: "application/json",
            body: #"{"model":"\#(jsonEscaped(model))"\#(members.map { ",\($0)" } ?? "")}"#)
    }

    /// Whether a probe's response shows the capability; nil if it is inconclusive.
    static func showsCapability(status: Int, body: [UInt8]) -> Bool? {
        let text = String(decoding: body.prefix(2000), as: UTF8.self)
        switch status {
        // A 404 about the model means that the route exists.
        case 404: return text.contains("does not exist")
        case 405, 501: return false
        case 400, 422: return !text.contains("does not support")
        default: return nil
        }
    }
}

/// SGLang's response at `/model_info`.
struct SGLangModel: Decodable, Equatable {
    var generates: Bool?
    var acceptsImages: Bool?
    var acceptsAudio: Bool?
    var architectures: [String]?
    var toolParser: String?

    enum CodingKeys: String, CodingKey {
        case architectures
        case toolParser = "tool_call_parser"
        case generates = "is_generation"
        case acceptsImages = "has_image_understanding"
        case acceptsAudio = "has_audio_understanding"
    }

    /// Name fragments of the architectures that SGLang supports for transcription.
    private static let transcribing = ["Whisper", "ASR", "Asr", "GraniteSpeech"]

    var abilities: Abilities {
        var detected = Abilities()
        detected.record(.images, acceptsImages)
        detected.record(.audio, acceptsAudio)
        if toolParser != nil { detected.record(.tools, true) }
        guard let generates else { return detected }
        let ranks = architectures?.contains { $0.hasSuffix("ForSequenceClassification") } == true
        detected.record(.chat, generates)
        detected.record(.completions, generates)
        detected.record(.embeddings, !generates && !ranks)
        detected.record(.rerank, !generates && ranks)
        detected.record(.score, generates || ranks)
        detected.record(.transcription, architectures?.contains { name in Self.transcribing.contains { name.contains($0) } })
        return detected
    }
}

extension Abilities {
    /// - Parameter shown: Ollama's response at `/api/show`.
    init(ollama shown: WireValue) {
        self.init()
        guard let names = shown["capabilities"]?.items?.compactMap(\.text) else { return }
        record([.chat, .completions], names.contains("completion"))
        record(.embeddings, names.contains("embedding"))
        record(.tools, names.contains("tools"))
        record(.images, names.contains("vision"))
        if names.contains("thinking") { record(.reasoning, true) }
    }

    /// The context that a model sets for itself, among the lines of its parameters.
    static func ollamaContextTokens(_ shown: WireValue) -> Int? {
        let lines = (shown["parameters"]?.text ?? "").split(separator: "\n").map { $0.split(separator: " ") }
        return lines.first { $0.first == "num_ctx" }?.last.flatMap { Int($0) }.flatMap { $0 > 0 ? $0 : nil }
    }

    /// - Parameter group: an entry of LiteLLM's `/model_group/info`. It says false for all that nobody has told it.
    init(liteLLM group: WireValue) {
        self.init()
        let modes: [String: Capabilities] = [
            "embedding": .embeddings, "completion": .completions, "rerank": .rerank, "audio_transcription": .transcription,
            "audio_speech": .speech, "image_generation": .imageGeneration,
        ]
        record(group["mode"]?.text.flatMap { modes[$0] } ?? .chat, true)
        let flags: [String: Capabilities] = [
            "supports_function_calling": .tools, "supports_vision": .images, "supports_reasoning": .reasoning,
        ]
        for (name, capability) in flags where group[name]?.truth == true { record(capability, true) }
    }
}

extension ServerPoll {
    /// Detects a model's capabilities beyond what the server lists, once per server lifetime.
    ///
    /// - Parameter base: the base model of a LoRA adapter, whose capabilities it has.
    func detectAbilities(of model: String, _ engine: ServerEngine, base: String? = nil) async throws(TransportError)
        -> Abilities
    {
        if let known = server.abilities(of: model) { return known }
        var detected: Abilities
        if let base {
            detected = try await detectAbilities(of: base, engine)
        } else {
            guard let described = try await describedAbilities(of: model, engine) else { return Abilities() }
            detected = described
            for probe in AbilityProbe.all(engine, model: model) {
                guard let response = try await post(probe.path, contentType: probe.contentType, body: probe.body) else {
                    continue
                }
                detected.record(probe.capability, AbilityProbe.showsCapability(status: response.status, body: response.body))
            }
            try await addUsualAbilities(of: model, engine, to: &detected)
        }
        server.learn(detected, of: model)
        return detected
    }

    /// What a server says about a model; nil if it should have and did not.
    private func describedAbilities(of model: String, _ engine: ServerEngine) async throws(TransportError) -> Abilities? {
        switch engine {
        case .sglang:
            var response = try await get("/model_info")
            // The route's name in older versions.
            if response.status == 404 { response = try await get("/get_model_info") }
            guard response.status == 200 else { return nil }
            return (try? JSONDecoder().decode(SGLangModel.self, from: Data(response.body)))?.abilities
        case .ollama:
            let body = #"{"model":"\#(jsonEscaped(model))"}"#
            guard let response = try await post("/api/show", contentType: "application/json", body: body),
                response.status == 200, let shown = try? WireJSON.parse(response.body)
            else { return nil }
            profile.contextTokens[model] = profile.contextTokens[model] ?? Abilities.ollamaContextTokens(shown)
            return Abilities(ollama: shown)
        case .liteLLM:
            let groups = try await json("/model_group/info")?["data"]?.items ?? []
            return groups.first { $0["model_group"]?.text == model }.map(Abilities.init(liteLLM:)) ?? Abilities()
        case .vLLM, .llamaCpp, .simulated: return Abilities()
        }
    }

    /// Adds what an engine can do with every model that generates text.
    private func addUsualAbilities(of model: String, _ engine: ServerEngine, to detected: inout Abilities)
        async throws(TransportError)
    {
        if engine == .vLLM { detected.record(.tokenization, true) }
        let generates =
            engine == .llamaCpp ? detected.has.isDisjoint(with: [.embeddings, .rerank]) : detected.has.contains(.chat)
        guard generates, engine != .liteLLM else { return }
        detected.record([.structuredOutput, .logprobs], true)
        if engine == .llamaCpp { detected.record([.chat, .completions], true) }
        if engine == .vLLM { detected.record(.tools, profile.load.hasToolParser ? true : try await countsTools(of: model)) }
    }

    /// Whether vLLM takes a request with tools; nil if that is not known. It checks for its parser also when it only counts tokens.
    private func countsTools(of model: String) async throws(TransportError) -> Bool? {
        let body =
            #"{"model":"\#(jsonEscaped(model))","messages":[{"role":"user","content":"x"}],"#
            + #""tools":[{"name":"f","input_schema":{"type":"object"}}]}"#
        guard server.nativeRoutes.contains(.countTokens),
            let response = try await post(
                InferenceRoute.countTokens.path.description, contentType: "application/json", body: body)
        else { return nil }
        if ServerError(status: response.status, body: response.body).cause == .lacksTools { return false }
        return response.status == 200 && (try? WireJSON.parse(response.body))?["input_tokens"] != nil ? true : nil
    }

    /// Sends a probe; nil if the server closed the connection.
    func post(_ path: String, contentType: String, body: String) async throws(TransportError)
        -> BufferedHTTPResponse?
    {
        do throws(TransportError) {
            return try await pool.request(
                server.upstream, method: "POST", target: server.basePath + path,
                fields: server.authorizedFields("Content-Type", contentType),
                body: Array(body.utf8), limit: 1 << 20, deadline: deadline)
        } catch {
            guard error.code == .endOfStream || error.code == .connectionLost else { throw error }
            return nil
        }
    }

    /// Detects a server's routes, once per server lifetime: an empty request gets a validation error if the route exists, and 404 if not.
    func detectRoutes() async throws(TransportError) {
        guard !server.nativeRoutes.areKnown else { return }
        // Ollama's prompts are checked as chat completions. LiteLLM passes other routes on to servers that may lack them.
        guard profile.engine != .ollama, profile.engine != .liteLLM else { return server.nativeRoutes.learn([]) }
        var detected: [InferenceRoute] = []
        for route in InferenceRoute.allCases where route.isTranslated {
            // llama.cpp's response events lack the indices that clients need to assemble a response, and its final events lack a reason.
            if route == .responses, profile.engine == .llamaCpp { continue }
            // The server has just answered other requests, so a closed connection means that it lacks the route.
            guard let response = try await post(route.path.description, contentType: "application/json", body: "{}") else {
                continue
            }
            // Some servers respond with 200 to unknown routes.
            if ![200, 401, 403, 404, 405, 501].contains(response.status) { detected.append(route) }
        }
        server.nativeRoutes.learn(detected)
    }
}
