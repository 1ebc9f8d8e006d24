import Base
import Dialects
import Selection
import Transport

/// Hugging Face's server for one embedding model. Its reranking has an API of its own, which a node does not offer.
struct TextEmbeddingsInference: ServerProfile {
    let name: String? = "Text Embeddings Inference"
    let checkedVersions: [CheckedVersion] = [.read("1.9.3")]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health", failure: "its server says that it is unhealthy")
    let gauges = LoadGauges(path: "/metrics", waiting: ["te_queue_size"])
    var requestGuard: (any RequestGuard)? { self }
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

extension TextEmbeddingsInference: RequestGuard {
    /// The most text whose tokens it is asked to list. The list has about 70 bytes for each token.
    private static let maxTokenizedBytes = 128 << 10
    private static let tooLong = "`inputs` must have less than"

    func location(of model: String, at server: any ServerClient) -> ModelLocation { .atServer }
    var minOutputTokens: Int { 0 }
    var editedFields: [StaticString] { [] }
    func edited(_ request: WireValue, abilities: Abilities) -> WireValue? { nil }

    /// Its OpenAI route cuts long texts unless the server has `--auto-truncate false`. Listing the tokens costs no GPU time, but takes only
    /// text. Its own route for vectors takes any input, and can be told to refuse.
    func lengthCheck(of request: WireValue, path: String, model: String) -> ServerRequest? {
        guard path == "/v1/embeddings", let input = request["input"] else { return nil }
        let items = input.items ?? [input]
        let texts = items.compactMap(\.text)
        let bytes = texts.reduce(0) { $0 + $1.utf8.count }
        if texts.count == items.count, bytes <= Self.maxTokenizedBytes {
            return ServerRequest("/tokenize", body: WireValue.members(["inputs": input]).json)
        }
        return ServerRequest("/embed", body: WireValue.members(["inputs": input, "truncate": .bool(false)]).json)
    }

    var requiresLengthCheck: Bool { true }

    func promptLength(by response: BufferedHTTPResponse) -> PromptLength {
        switch response.status {
        case 200: return Self.mostTokens(in: response.body).map { .tokens($0) } ?? .unanswered
        case 400, 413, 422: return response.body.firstRange(of: Self.tooLong.utf8) == nil ? .unknown : .tooLong
        default: return .unanswered
        }
    }

    /// The length of the longest list of tokens, which is 0 among vectors. Nil unless the body is a list of lists.
    private static func mostTokens(in body: [UInt8]) -> Int? {
        var longest = 0
        let scanned: Void? = body.withUnsafeBytes { bytes in
            try? JSONScanner.array(bytes, in: 0..<bytes.count) { (list, _) throws(JSONSyntaxError) in
                var tokens = 0
                try JSONScanner.array(bytes, in: list) { (_, kind) throws(JSONSyntaxError) in
                    if kind == .object { tokens += 1 }
                }
                longest = max(longest, tokens)
            }
        }
        return scanned == nil ? nil : longest
    }
}
