import Base
import Dialects
import Selection
import Transport

struct VLLM: ServerProfile {
    let name: String? = "vLLM"
    let loopbackSetting: String? = "--host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("0.32.0"), .read("0.36.0")]
    let owners = ["vllm", "vllm-frontend-rs"]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health", failure: "the engine of its server has died")
    let trustedRoutes = TranslatableRequest.allCases

    let gauges = LoadGauges(
        path: "/metrics", running: ["vllm:num_requests_running"], waiting: ["vllm:num_requests_waiting"],
        memory: ["vllm:kv_cache_usage_perc", "vllm:gpu_cache_usage_perc"], memorySize: "vllm:cache_config_info",
        tokens: ["vllm:generation_tokens_total"], awake: ["vllm:engine_sleep_state"],
        toolParser: ["vllm:tool_call_parser_invocations_total"], countedLabels: ["sleep_state": "awake"],
        seriesAreRanks: true)

    let requestRules = RequestRules(
        prefixStyle: .fields, thoughtField: .reasoning, takesSalt: true, saltSince: [0, 9], saltInMessagesSince: [0, 32],
        countsInEveryChunk: true,
        movesFingerprint: true)

    let probing: ProbeRules? = ProbeRules(
        template: "--chat-template and --default-chat-template-kwargs",
        tools: "--enable-auto-tool-choice and --tool-call-parser",
        reasoning: "--reasoning-parser", schema: "--structured-outputs-config", needsToolParser: true)

    let errors = ErrorWords(
        promptTooLong: ["maximum model length", "the max_model_len", "than max_model_len"],
        noImages: ["not a multimodal model", "at most 0 image"],
        lacksToolParser: {
            $0.hasPrefix("\"auto\" tool choice requires --enable-auto-tool-choice")
                || $0.hasPrefix("tool_choice=") && $0.hasSuffix("requires --tool-call-parser to be set")
        })

    func interpret(_ card: inout ModelCard) {
        if let root = card.root, root != card.id, Self.isRepository(root) { card.observation.repository = root }
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        let version = try await poll.server.json("/version")?["version"]?.text
        report.amend { $0.engineVersion = version }
        try await poll.readLoad(gauges, into: &report)
    }

    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        var detected = Abilities()
        for (capability, request) in Self.incompleteRequests {
            detected.record(capability, try await poll.server.supports(request))
        }
        detected.record(.tokenization, true)
        guard detected.has.contains(.chat) else { return detected }
        detected.record([.structuredOutput, .logprobs], true)
        detected.record(.tools, poll.history.load.hasToolParser ? true : try await countsTools(of: model, poll))
        return detected
    }

    /// Versions up to 0.11 have every route, and check the fields first, then the model's capability, then its name.
    private static var incompleteRequests: [(Capabilities, ServerRequest)] {
        let noModel = "meshnode-probe"
        func json(_ path: String, _ members: String) -> ServerRequest {
            ServerRequest(path, body: Array(#"{"model":"\#(noModel)",\#(members)}"#.utf8))
        }
        let form =
            "--x\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n\(noModel)\r\n"
            + "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.wav\"\r\n\r\n\r\n--x--\r\n"
        var transcription = ServerRequest("/v1/audio/transcriptions", body: Array(form.utf8))
        transcription.contentType = "multipart/form-data; boundary=x"
        return [
            (.chat, json("/v1/chat/completions", #""messages":[],"max_tokens":1"#)),
            (.completions, json("/v1/completions", #""prompt":[],"max_tokens":1"#)),
            (.embeddings, json("/v1/embeddings", #""input":[]"#)),
            (.pooling, json("/pooling", #""input":[]"#)),
            (.rerank, json("/v1/rerank", #""query":"","documents":[]"#)),
            (.score, json("/v1/score", #""text_1":"","text_2":[]"#)),
            (.transcription, transcription),
        ]
    }

    /// Whether it takes a request with tools; nil if that is not known. It checks for its parser also when it only counts tokens.
    private func countsTools(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Bool? {
        let body =
            #"{"model":\#(jsonQuoted(model)),"messages":[{"role":"user","content":"x"}],"#
            + #""tools":[{"name":"f","input_schema":{"type":"object"}}]}"#
        let request = ServerRequest(TranslatableRequest.tokenCount.path, body: Array(body.utf8))
        guard poll.knowledge.hasRoute(for: .tokenCount), let response = try await poll.server.sendUnlessClosed(request)
        else { return nil }
        if errors.lacksToolParser(ErrorBody.messageForOwnRequest(status: response.status, body: response.body)) {
            return false
        }
        return response.json?["input_tokens"] != nil ? true : nil
    }

    /// Whether `root` is a Hugging Face Hub repository, rather than a local path that means nothing to others.
    private static func isRepository(_ root: String) -> Bool {
        let parts = root.split(separator: "/", omittingEmptySubsequences: false)
        return parts.count == 2
            && parts.allSatisfy { part in
                part.first.map { $0 != "." && $0 != "~" && $0 != "-" } == true
                    && part.utf8.allSatisfy { byte in
                        switch byte {
                        case 48...57, 65...90, 97...122, 45, 46, 95: true
                        default: false
                        }
                    }
            }
    }
}
