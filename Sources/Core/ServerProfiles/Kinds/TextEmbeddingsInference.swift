import Base
import Selection
import Transport

/// Hugging Face's server for one embedding model. Its reranking has an API of its own, which a node does not offer.
struct TextEmbeddingsInference: ServerProfile {
    let name: String? = "Text Embeddings Inference"
    let checkedVersions: [CheckedVersion] = [.read("1.9.3")]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health", failure: "its server says that it is unhealthy")
    let gauges = LoadGauges(path: "/metrics", waiting: ["te_queue_size"])
    let errors = ErrorWords(promptTooLong: ["`inputs` must have less than"], failureStatuses: [424])

    /// It takes any name for its model, and answers under its own.
    func unlistedModels(_ poll: ServerPoll) async throws(TransportError) -> [ModelCard]? {
        guard let info = try await poll.server.json("/info"), let id = info["model_id"]?.text,
            let contextTokens = info["max_input_length"]?.positiveInteger
        else { return nil }
        var card = ModelCard(id: info["served_model_name"]?.text ?? id)
        card.aliases = poll.configuredModels
        card.requestName = card.id
        card.setEdition(by: [info["model_id"], info["model_sha"]])
        card.observation.record(commit: info["model_sha"]?.text)
        card.observation.dtype = info["model_dtype"]?.text
        card.observation.contextTokens = contextTokens
        card.observation.engineVersion = info["version"]?.text
        card.observation.abilities.record([.chat, .completions], false)
        card.observation.abilities.record(.embeddings, info["model_type"].map { $0["embedding"] != nil } ?? true)
        return [card]
    }
}
