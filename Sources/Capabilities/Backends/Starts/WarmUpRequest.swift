import APITypes
import Base
import Gossip
import LocalModels
import Selection

/// The cheapest request that a model answers.
struct WarmUpRequest: Sendable {
    let path: StaticString
    let body: String

    /// A task without arguments, which its server rejects at once.
    init(model: String, endpoint: String) {
        path = InferenceRoute.tasks.path
        body = #"{"model":\#(jsonQuoted(model)),"endpoint":\#(jsonQuoted(endpoint))}"#
    }

    init(model: String, embedsOnly: Bool) {
        path = embedsOnly ? "/v1/embeddings" : "/v1/chat/completions"
        let input = embedsOnly ? #""input":".""# : #""max_tokens":1,"messages":[{"role":"user","content":"."}]"#
        body = #"{"model":"\#(jsonEscaped(model))",\#(input)}"#
    }
}

extension LocalModel {
    var warmUpRequest: WarmUpRequest {
        let variant = variant
        if variant.takesOnlyTasks, let endpoint = variant.endpoints?.names.first {
            return WarmUpRequest(model: upstreamModel, endpoint: endpoint)
        }
        let embedsOnly = variant.capabilities.value.map { $0.contains("embeddings") && !$0.contains("chat") } ?? false
        return WarmUpRequest(model: upstreamModel, embedsOnly: embedsOnly)
    }
}

extension TaskOrder {
    init(_ request: WarmUpRequest, requestID: String, deadlineSeconds: Double) {
        self.init(
            path: request.path, body: request.body, isStream: false, requestID: requestID, trace: nil,
            deadlineSeconds: deadlineSeconds)
    }
}
