import Base
import Selection
import Transport

/// LM Studio, which loads a model on its first request, and answers 200 on routes that it lacks.
struct LMStudio: ServerProfile {
    let name: String? = "LM Studio"
    let checkedVersions: [CheckedVersion] = [.read("0.4")]
    let owners = ["organization_owner"]

    let errors = ErrorWords(
        promptTooLong: [
            "tokens to keep", "is loaded with context length of only", "Trying to keep the first",
            "Cannot truncate prompt with n_keep",
        ],
        lacksModel: { $0.hasPrefix("Invalid model identifier \"") || $0.hasPrefix("No models loaded.") })

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        for model in try await poll.server.json("/api/v0/models")?["data"]?.items ?? [] {
            guard let id = model["id"]?.text else { continue }
            report.amend([id]) { observation in
                // The context is chosen at each load.
                observation.contextTokens =
                    model["loaded_context_length"]?.positiveInteger ?? model["max_context_length"]?.positiveInteger
                switch model["type"]?.text {
                case "llm": observation.abilities.record([.chat, .completions], true)
                case "vlm": observation.abilities.record([.chat, .completions, .images], true)
                case "embeddings": observation.abilities.record(.embeddings, true)
                default: break
                }
                // For other models it has a generic format.
                if model["capabilities"]?.items?.contains(.string("tool_use")) == true {
                    observation.abilities.record(.tools, true)
                }
            }
        }
    }
}
