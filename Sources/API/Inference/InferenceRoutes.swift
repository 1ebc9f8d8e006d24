import APITypes
import Base
import LocalModels
import Routing
import Transport

/// The routes of the OpenAI and Anthropic APIs that every node has: inference, models and stored responses.
extension NodeAPI {

    package func register(in registry: inout Registry) {
        for (route, path) in InferenceRoute.paths {
            if path.contains("{") {
                registry.inference(route, path, handler: runDeployment)
            } else {
                registry.inference(route, path)
            }
        }
        registry.route(
            "models", .get, "/v1/models", role: .user, handler: listModels,
            .init(
                .models, "List the models you may use",
                query: [
                    .init(name: "all", text: "include models whose sites are all offline", schema: .boolean),
                    .init(name: "limit", text: "maximum number of models; default all", schema: .count(ModelPage.limits)),
                    .init(name: "after_id", text: "start after this id"),
                    .init(name: "before_id", text: "end before this id"),
                ],
                response: [
                    "object": .text, "data": [.named("Model")], "has_more": .boolean, "first_id": .maybe(.text),
                    "last_id": .maybe(.text),
                ]))
        registry.route(
            "model", .get, "/v1/models/{id}", role: .user, handler: showModel,
            .init(
                .models, "Get a model", text: "`{id}` is the model's id or an alias, optionally followed by `@SITE`.",
                query: [
                    .init(
                        name: "continues",
                        text: "a site; `continuation` then says how each site can resume that site's responses")
                ],
                response: .named("Model")))
        registry.route(
            "codexModels", .get, CodexCatalog.path, role: .user, handler: listCodexModels,
            .init(
                .models, "List your models as Codex's catalog",
                text: "Use this URL as `model_catalog_url` of Codex's provider.",
                response: ["models": [["slug": .text, "context_window": .maybe(.integer), "base_instructions": .text]]]))
        registry.route(
            "inputTokens", .post, "/v1/responses/input_tokens", role: .user, handler: runTokenCount,
            .init(
                .inference, "Count the input tokens of a Responses API request (OpenAI)",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                response: ["object": .text, "input_tokens": .integer]))
        registry.route(
            "compact", .post, "/v1/responses/compact", role: .user, handler: runCompaction,
            .init(
                .inference, "Compact a conversation (OpenAI)",
                text:
                    "The model summarizes it. Use the `output` (the user's messages and the summary) as the next request's input.",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                response: ["id": .text, "object": .text, "created_at": .integer, "output": [.anything], "usage": .anything]))
        registerStoredResponses(in: &registry)
        registry.peerRoutes.append(storedObjectRoute)
        if let idempotency {
            registry.personalData.append(idempotency)
            register(idempotency, in: &registry.replicas)
        }
    }

    private func runDeployment(_ call: HTTPCall) async throws(APIError) {
        guard let route = call.kind.inference, let model = call.route?.argument(in: call.path) else { return }
        try await handle(
            call, InferenceWork(route: route) { (call) throws(APIError) in try await self.infer(call, route, by: model) })
    }

    private func runTokenCount(_ call: HTTPCall) async throws(APIError) {
        call.canonicalRoute = .countTokens
        try await handle(call, InferenceWork(route: .countTokens, run: countInputTokens))
    }

    private func runCompaction(_ call: HTTPCall) async throws(APIError) {
        call.canonicalRoute = .responses
        try await handle(call, InferenceWork(route: .responses, run: compact))
    }
}

extension InferenceRoute {
    /// Other paths under which servers offer the same routes.
    private static let aliases: [(InferenceRoute, String)] = [
        (.rerank, "/rerank"), (.rerank, "/v2/rerank"), (.score, "/score"), (.tokenize, "/v1/tokenize"),
        (.detokenize, "/v1/detokenize"),
    ]

    /// Routes that Azure OpenAI offers below a deployment, whose name is the model.
    private static let azureRoutes: [InferenceRoute] = [
        .chat, .completions, .embeddings, .transcriptions, .translations, .speech, .images, .imageEdits,
    ]

    fileprivate static let paths =
        allCases.map { ($0, "\($0.path)") } + aliases
        + azureRoutes.map { ($0, "/openai/deployments/{deployment}" + "\($0.path)".dropFirst("/v1".count)) }

    private static let table = RouteTable(paths.map { Route($0.metricLabel, $1, role: .user, kind: RouteKind($0)) })

    /// The route for a request path, after correcting the same common mistakes as the API port does.
    package init?(correcting path: String) {
        guard let route = Self.table.correct(path)?.route.kind.inference else { return nil }
        self = route
    }
}

extension Schema {
    fileprivate static let responsesRequest: Schema = [
        "model": .name, "input": .optional(.maybe(.either([.text, [.anything]]))), "instructions": .optional(.maybe(.text)),
        "previous_response_id": .optional(.maybe(.text)),
    ]
}

extension NodeAPI {
    /// Runs a request whose path names the model, as Azure's do. The path overrides the body.
    @inline(never)
    func infer(_ call: Call, _ route: InferenceRoute, by model: String) async throws(APIError) {
        try await inferModified(call, route) { (draft, body) throws(APIError) in
            let (types, memory) = (call.client.texts(.contentType), call.client.memory)
            draft.body = try await offLoop(.scanning(body.count)) { () throws(APIError) in
                let splice: BodySplice
                do throws(JSONSyntaxError) {
                    splice =
                        try route.isForm
                        ? ModelOverride.inForm(body, model, contentTypes: types) : ModelOverride.inObject(body, model)
                } catch { throw APIError(error) }
                return try APIError.ifShort { () throws(MemoryShortage) in
                    try GeneratedBody(body, with: [splice], charging: memory)
                }
            }
        }
    }
}

/// Puts the name of a model into the body of a request.
enum ModelOverride {
    /// - Throws: if the body is not a JSON object.
    static func inObject(_ body: UnsafeRawBufferPointer, _ model: String) throws(JSONSyntaxError) -> BodySplice {
        var found = ModelField(bytes: body)
        try JSONScanner.object(body, visitor: &found)
        if let value = found.value { return BodySplice(value, Array(jsonQuoted(model).utf8)) }
        let start = (body.firstIndex(of: UInt8(ascii: "{")) ?? 0) + 1
        return BodySplice(at: start, "\"model\":\(jsonQuoted(model))\(found.isEmpty ? "" : ",")")
    }

    private struct ModelField: JSONFieldVisitor {
        let bytes: UnsafeRawBufferPointer
        var value: Range<Int>?
        var isEmpty = true

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            isEmpty = false
            // A duplicate key is rejected later.
            if bytes[key].elementsEqual("model".utf8) { self.value = value }
        }
    }

    /// - Throws: if the body is not a multipart form.
    static func inForm(
        _ body: UnsafeRawBufferPointer, _ model: String, contentTypes: [String]
    ) throws(JSONSyntaxError) -> BodySplice {
        let scan = try InferenceRoute.transcriptions.scan(body, contentTypes: contentTypes)
        if let value = scan.model { return BodySplice(value, Array(model.utf8)) }
        let boundary = Array("--\(InferenceBody.boundary(of: contentTypes[0]) ?? "")".utf8)
        let part = Array("\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n\(model)\r\n".utf8)
        // Insert before the first part, after any preamble.
        let start = body.firstRange(of: boundary)?.lowerBound ?? 0
        return BodySplice(start..<start, boundary + part)
    }
}
