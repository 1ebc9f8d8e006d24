import Base
import Dialects
import Selection
import Transport

struct SGLang: ServerProfile {
    let name: String? = "SGLang"
    let loopbackSetting: String? = "--host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("1.0.1")]
    let owners = ["sglang"]
    /// Its `/health` generates a token.
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/ready")
    let trustedRoutes = TranslatableRequest.allCases

    /// It reports a total beside a breakdown by priority, and the same requests at each rank of a pipeline. It counts a request's tokens only at
    /// its end.
    let gauges = LoadGauges(
        path: "/metrics", running: ["sglang:num_running_reqs"], waiting: ["sglang:num_queue_reqs"],
        memory: ["sglang:token_usage"], countedLabels: ["priority": "", "pp_rank": "0"],
        repeatingRanks: RepeatingRanks(rank: "tp_rank", group: "dp_rank"))

    let requestRules = RequestRules(
        prefixStyle: .fields, thoughtField: .reasoningContent, takesSalt: true, countsInEveryChunk: true)

    let probing: ProbeRules? = ProbeRules(
        template: "--chat-template", tools: "--tool-call-parser", reasoning: "--reasoning-parser",
        schema: "--grammar-backend", needsToolParser: true)

    let errors = ErrorWords(promptTooLong: [
        "model's context length", "the maximum allowed length", "embedding input budget", "the KV memory budget",
    ])

    /// Name fragments of the architectures that it supports for transcription.
    private static let transcribing = ["Whisper", "ASR", "Asr", "GraniteSpeech"]

    /// It lists an adapter by its bare name, but takes that for the base model.
    func interpret(_ card: inout ModelCard) {
        guard let parent = card.parent else { return }
        let fullName = "\(parent):\(card.id)"
        card.requestName = fullName
        card.aliases.append(fullName)
    }

    /// Its routes exist for every model, except `/tokenize`.
    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        var response = try await poll.server.get("/model_info")
        // The route's name in older versions.
        if response.status == 404 { response = try await poll.server.get("/get_model_info") }
        guard let info = response.json, info.isObject else { return nil }
        var detected = Self.abilities(in: info)
        detected.record(.tokenization, try await poll.server.supports(ServerRequest("/tokenize", model: model)))
        return detected
    }

    private static func abilities(in info: WireValue) -> Abilities {
        var detected = Abilities()
        detected.record(.images, info["has_image_understanding"]?.truth)
        detected.record(.audio, info["has_audio_understanding"]?.truth)
        // Without a parser it sends no error, and calls come as text. Older versions lack the member.
        detected.record(.tools, info["tool_call_parser"]?.isText)
        guard let generates = info["is_generation"]?.truth else { return detected }
        let architectures = info["architectures"]?.items?.compactMap(\.text)
        let ranks = architectures?.contains { $0.hasSuffix("ForSequenceClassification") } == true
        detected.record([.chat, .completions], generates)
        if generates { detected.record([.structuredOutput, .logprobs], true) }
        detected.record(.embeddings, !generates && !ranks)
        // Qwen3-Reranker is a generating model.
        let isNamedReranker = info["model_path"]?.text?.lowercased().contains("rerank") == true
        detected.record(.rerank, generates ? isNamedReranker : ranks)
        detected.record(.score, generates || ranks)
        detected.record(.transcription, architectures?.contains { name in transcribing.contains { name.contains($0) } })
        return detected
    }
}
