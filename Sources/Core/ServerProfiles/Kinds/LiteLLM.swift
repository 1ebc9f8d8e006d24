import Base
import Selection
import Transport

/// LiteLLM's proxy. Its `/health` generates at each deployment, its metrics do not show their queues, and it passes Messages and Responses on to
/// servers that may lack them. So a node uses none of these.
struct LiteLLM: ServerProfile {
    let name: String? = "LiteLLM"
    let loopbackSetting: String? = "--host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("1.103.0")]

    let errors = ErrorWords(
        promptTooLong: ["ContextWindowExceededError"],
        lacksModel: { $0.drop { $0 != " " }.hasPrefix(" Invalid model name passed in model=") })

    /// Its `owned_by` for every model, which other services have too.
    static let listedOwner = "openai"

    private static let modes: [String: Capabilities] = [
        "embedding": .embeddings, "completion": .completions, "rerank": .rerank, "audio_transcription": .transcription,
        "audio_speech": .speech, "image_generation": .imageGeneration,
    ]
    private static let flags: [String: Capabilities] = [
        "supports_function_calling": .tools, "supports_vision": .images, "supports_reasoning": .reasoning,
    ]

    func recognizes(_ server: any ServerClient) async throws(TransportError) -> Bool {
        try await server.json("/health/liveliness")?.text == "I'm alive!"
    }

    /// It says false for all that nobody has told it.
    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        var detected = Abilities()
        let groups = try await poll.jsonOnce("/model_group/info")?["data"]?.items ?? []
        guard let group = groups.first(where: { $0["model_group"]?.text == model }) else { return detected }
        detected.record(group["mode"]?.text.flatMap { Self.modes[$0] } ?? .chat, true)
        for (name, capability) in Self.flags where group[name]?.truth == true { detected.record(capability, true) }
        return detected
    }
}
