import Base
import Dialects
import Gossip
import Selection
import Transport

struct Ollama: ServerProfile {
    let name: String? = "Ollama"
    let loopbackSetting: String? = "OLLAMA_HOST=127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("0.24.0"), .read("0.33.0")]
    let requestRules = RequestRules(thoughtField: .reasoning)
    var requestGuard: (any RequestGuard)? { self }
    var loader: (any ModelLoading)? { self }

    let probing: ProbeRules? = ProbeRules(
        template: "TEMPLATE, SYSTEM and PARAMETER stop in the Modelfile", tools: "TEMPLATE and PARSER in the Modelfile",
        reasoning: "TEMPLATE and PARSER in the Modelfile", schema: "the version")

    let errors = ErrorWords(
        promptTooLong: ["exceeds the context length"], noThinking: ["does not support thinking"],
        lacksModel: { ($0.hasPrefix("model '") || $0.hasPrefix("model \"")) && $0.contains(" not found") })

    /// It lists a model with this tag, and accepts its name without.
    private static let defaultTag = ":latest"
    /// It runs one request of a model at a time unless it is set up for more, and does not say which. With few slots, requests wait at the node,
    /// where users take fair turns.
    private static let slots = 4

    func recognizes(_ server: any ServerClient) async throws(TransportError) -> Bool {
        try await server.json("/api/version")?["version"]?.text != nil
    }

    func interpret(_ card: inout ModelCard) {
        card.aliases = card.id.hasSuffix(Self.defaultTag) ? [String(card.id.dropLast(Self.defaultTag.count))] : []
        card.setEdition(by: [card.members["created"]])
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        let tags = Self.byName(try await poll.server.json("/api/tags")) ?? [:]
        let version = try await poll.server.json("/api/version")?["version"]?.text
        let loaded = Self.byName(try await poll.server.json("/api/ps"))
        for card in cards {
            let mayBeOffered = poll.discovered != nil || !poll.wanted.isDisjoint(with: card.names)
            let location = mayBeOffered ? try await location(of: card.id, tag: tags[card.id], at: poll.server) : .unknown
            let digest = tags[card.id]?["digest"]?.text
            let quantization = tags[card.id]?["details"]?["quantization_level"]?.text
            // A replaced model stays in memory until the next request.
            let running = loaded?[card.id].flatMap { digest == nil || $0["digest"]?.text ?? digest == digest ? $0 : nil }
            report.amend(card.names) {
                $0.engineVersion = version
                $0.location = location
                $0.edition? += digest ?? ""
                $0.evidence.digest = digest.map { "manifest:\($0)" }
                $0.dtype = quantization.flatMap { Observation.quantization(inName: $0[...]) }
                $0.isInMemory = running != nil
                // It chooses a model's context when it loads it, unless the model sets one.
                $0.contextTokens = running?["context_length"]?.positiveInteger
            }
        }
        guard let loaded else { return }
        let ownCards = cards.filter { report.models[$0.id]?.location != .remote }
        report.memory = ServerMemory(loaded: Set(loaded.keys), sharedSlots: Self.slots, names: poll.ownNames(in: ownCards))
    }

    private static func byName(_ list: WireValue?) -> [String: WireValue]? {
        guard let models = list?["models"]?.items else { return nil }
        let pairs = models.compactMap { model in model["name"]?.text.map { ($0, model) } }
        return Dictionary(pairs) { first, second in first["remote_host"]?.text?.isEmpty == false ? first : second }
    }

    private func location(of model: String, tag: WireValue?, at server: any ServerClient) async throws(TransportError)
        -> ModelLocation
    {
        if Self.hasCloudTag(model) { return .remote }
        guard let tag else { return try await location(of: model, at: server) }
        return Self.location(remoteHost: tag["remote_host"]?.text)
    }

    private static func location(remoteHost: String?) -> ModelLocation { remoteHost?.isEmpty == false ? .remote : .atServer }

    /// Whether a name makes it pass requests on to its makers' service, whatever model it has under that name.
    private static func hasCloudTag(_ model: String) -> Bool {
        guard let colon = model.lastIndex(of: ":") else { return false }
        let tag = model[colon...].lowercased()
        return tag == ":cloud" || tag.hasSuffix("-cloud") && !tag.contains("/")
    }

    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        guard let shown = try await poll.server.sendUnlessClosed(ServerRequest("/api/show", model: model))?.json else {
            return nil
        }
        poll.knowledge.amendFacts(of: model) {
            $0.contextTokens = $0.contextTokens ?? Self.ownContextTokens(shown)
            $0.digest = Self.digestOfFile(shown)
        }
        var detected = Abilities()
        guard let names = shown["capabilities"]?.items?.compactMap(\.text) else { return detected }
        detected.record([.chat, .completions], names.contains("completion"))
        if names.contains("completion") { detected.record([.structuredOutput, .logprobs], true) }
        detected.record(.embeddings, names.contains("embedding"))
        detected.record(.tools, names.contains("tools"))
        detected.record(.images, names.contains("vision"))
        detected.record(.reasoning, names.contains("thinking"))
        return detected
    }

    /// The digest of a model's only file of weights. That of its manifest also changes with a parameter such as the context.
    private static func digestOfFile(_ shown: WireValue) -> String? {
        let lines = (shown["modelfile"]?.text ?? "").split(separator: "\n")
        let files = lines.filter { $0.hasPrefix("FROM ") || $0.hasPrefix("ADAPTER ") }
        guard files.count == 1, case let parts = files[0].split(separator: "sha256-"), parts.count == 2 else { return nil }
        return "sha256:\(parts[1])"
    }

    /// The context that a model sets for itself, among the lines of its parameters.
    private static func ownContextTokens(_ shown: WireValue) -> Int? {
        let lines = (shown["parameters"]?.text ?? "").split(separator: "\n").map { $0.split(separator: " ") }
        return lines.first { $0.first == "num_ctx" }?.last.flatMap { Int($0) }.flatMap { $0 > 0 ? $0 : nil }
    }
}

extension Ollama {
    func answerToOwnClient(path: String, userAgent: String) -> (status: Int, json: String)? {
        // Its command line begins with `HEAD /`, and can show no reason if that fails.
        if path == "/", userAgent.hasPrefix("ollama/") { return (200, "{}") }
        let parts = path.split(separator: "/").drop { $0 == "v1" }
        guard parts.first == "api", let advice = parts.dropFirst().first.flatMap(Self.advice) else { return nil }
        // Its clients expect a text as `error`.
        let json = JSONWriter.object {
            $0.field("error", "this is a MeshNode, which does not have Ollama's own API: \(advice)")
            $0.field("code", "unknown_route")
        }
        return (404, json)
    }

    private static func advice(forRoute name: Substring) -> String? {
        let client = "with an OpenAI client and your API key"
        return switch name {
        case "chat", "generate": "use /v1/chat/completions \(client)"
        case "embed", "embeddings": "use /v1/embeddings \(client)"
        case "tags", "ps", "show", "version": "use /v1/models \(client)"
        case "pull", "push", "create", "copy", "delete", "blobs":
            "its operator manages the models; use /v1/models and /v1/chat/completions \(client)"
        default: nil
        }
    }
}

extension Ollama: ModelLoading {
    /// It loads a model for a request without input. One that only embeds refuses the first route.
    ///
    /// If its runner dies early in a load, it loads nothing else until this request is cancelled.
    func load(_ model: String, at server: any ServerClient, hungNanoseconds: UInt64) async throws(TransportError)
        -> LoadOutcome
    {
        var response = try await server.send(ServerRequest("/api/generate", model: model, timeout: hungNanoseconds))
        if response.status == 400 {
            response = try await server.send(ServerRequest("/api/embed", model: model, timeout: hungNanoseconds))
        }
        // A proxy before it may lack these routes. The first request then loads the model.
        return response.status < 500 ? .loaded(nil) : .refused(response)
    }

    func unloadRequest(for model: String) -> ServerRequest? { nil }
}

extension Ollama: RequestGuard {
    func location(of model: String, at server: any ServerClient) async throws(TransportError) -> ModelLocation {
        guard let shown = try await server.sendUnlessClosed(ServerRequest("/api/show", model: model)), shown.status == 200
        else { return .unknown }
        return await offLoop(.scanning(shown.body.count)) {
            shown.body.withUnsafeBytes { bytes in
                JSONMembers(bytes, ["remote_host"]).map { Self.location(remoteHost: $0.text("remote_host")) } ?? .unknown
            }
        }
    }

    /// It takes a limit of 0 for none.
    var minOutputTokens: Int { 1 }

    var editedFields: [StaticString] { ["\"max_completion_tokens\"", "effort\"", "\"chat_template_kwargs\""] }

    /// It ignores `max_completion_tokens` and a template's options, and refuses an effort for a model that cannot think.
    func edited(_ request: WireValue, abilities: Abilities) -> WireValue? {
        var edited: WireValue?
        if let limit = request["max_completion_tokens"], limit.positiveInteger != nil, limit != request["max_tokens"] {
            edited = request.with("max_tokens", limit)
        }
        let wish = ThinkingWish(request)
        if abilities.lacks.contains(.reasoning) {
            if wish.effort != nil { edited = (edited ?? request).without(ThinkingWish.effortFields) }
        } else if wish.isOn == false, wish.effort == nil {
            edited = (edited ?? request).with("reasoning_effort", .string("none"))
        }
        return edited
    }

    /// Its OpenAI routes shorten a prompt that is too long, but its own can be told to refuse instead. It keeps what it has read, so the real
    /// request does not read the prompt again.
    func lengthCheck(of request: WireValue, path: String, model: String) -> ServerRequest? {
        let common = WireValue.members([
            "model": .string(model), "truncate": .bool(false), "stream": .bool(false),
            "options": .members(["num_predict": .integer(1)]),
        ])
        switch path {
        case "/v1/chat/completions":
            let messages = WireValue.list((request["messages"]?.items ?? []).map(Self.message))
            return ServerRequest(
                "/api/chat", body: common.with("messages", messages).with("tools", request["tools"] ?? .null).json)
        case "/v1/completions":
            let body = common.with("prompt", request["prompt"] ?? .null).with("suffix", request["suffix"] ?? .null)
            return ServerRequest("/api/generate", body: body.json)
        case "/v1/embeddings": return ServerRequest("/api/embed", body: common.with("input", request["input"] ?? .null).json)
        default: return nil
        }
    }

    /// Since 0.30 it passes on the words of llama.cpp's server.
    func promptLength(by response: BufferedHTTPResponse) -> PromptLength {
        let message = ErrorBody(status: response.status, body: response.body).message
        let isOverflow = ContextOverflow.isReported(status: response.status, response.body)
        if isOverflow || response.status == 400 && message.satisfies({ $0.contains("context length") }) { return .tooLong }
        if response.status == 429 || response.status >= 500 { return .unanswered }
        // The request itself will be refused in the same words.
        let lacksCapability = message.satisfies({ $0.contains("does not support") })
        return response.status == 400 && !lacksCapability ? .unknown : .fits
    }

    private static func message(_ message: WireValue) -> WireValue {
        let parts = message["content"]?.items ?? []
        let images = parts.compactMap { part -> WireValue? in
            let url = part["image_url"]?["url"]?.text ?? part["image_url"]?.text
            return url?.split(separator: ";base64,", maxSplits: 1).dropFirst().first.map { .string(String($0)) }
        }
        let calls = (message["tool_calls"]?.items ?? []).map { call -> WireValue in
            let function = call["function"]
            return .members([
                "function": .members([
                    "name": function?["name"] ?? .null, "arguments": ToolArguments.object(function?["arguments"]),
                ])
            ])
        }
        return .members([
            "role": message["role"] ?? .null,
            "content": .string(message["content"]?.text ?? parts.compactMap { $0["text"]?.text }.joined(separator: "\n\n")),
            "thinking": message["reasoning"] ?? .null, "images": .list(images), "tool_calls": .list(calls),
        ])
    }
}
