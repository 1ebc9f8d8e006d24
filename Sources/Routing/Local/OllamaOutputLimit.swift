import Base
import Dialects
import LocalModels
import Transport

/// Ollama ignores `max_completion_tokens`, and takes a limit of 0 for none.
extension InferenceRequest {
    /// Gives the request's output limit the form that Ollama obeys.
    ///
    /// - Throws: 400 for a limit of 0. A message with that limit has been translated to ask for one token.
    func adaptOutputLimitToOllama() async throws(RoutingFailure) {
        guard route.generatesText, let outputLimit else { return }
        if outputLimit == 0, route != .messages {
            throw RoutingFailure(
                .unsupported, status: 400, "this model's server cannot stop at 0 output tokens: ask for at least 1")
        }
        guard attempt.form.splices.isEmpty, bodyBytes.contains(text: "\"max_completion_tokens\"") else { return }
        try await rewriteBody { root in
            guard let limit = root["max_completion_tokens"], limit.integer ?? 0 > 0, limit != root["max_tokens"] else {
                return nil
            }
            return root.with("max_tokens", limit)
        }
    }
}
