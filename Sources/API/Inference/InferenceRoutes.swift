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
                query: [.init(name: "all", text: "include models whose sites are all offline", schema: .boolean)],
                answer: ["object": .text, "data": [.named("Model")]]))
        registry.route(
            "model", .get, "/v1/models/{id}", role: .user, handler: showModel,
            .init(
                .models, "Get a model", text: "By its id or an alias, optionally followed by `@SITE`.",
                query: [
                    .init(name: "continues", text: "a site; `continuation` says how each site can resume its responses")
                ],
                answer: .named("Model")))
        registry.route(
            "inputTokens", .post, "/v1/responses/input_tokens", role: .user, handler: runTokenCount,
            .init(
                .inference, "Count the input tokens of a Responses API request (OpenAI)",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                answer: ["object": .text, "input_tokens": .integer]))
        registry.route(
            "compact", .post, "/v1/responses/compact", role: .user, handler: runCompaction,
            .init(
                .inference, "Compact a conversation (OpenAI)",
                text:
                    "The model summarizes it. Use the `output` (the user's messages and the summary) as the next request's input.",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                answer: ["id": .text, "object": .text, "created_at": .integer, "output": [.anything], "usage": .anything]))
        registerStoredResponses(in: &registry)
        registry.peerRoutes.append(storedObjectRoute)
        if let idempotency { registry.personalData.append(idempotency) }
    }

    private func runDeployment(_ call: HTTPCall) async throws(APIError) {
        guard let route = call.kind.inference, let model = call.route?.argument(in: call.path) else { return }
        try await run(
            call, InferenceWork(route: route) { (call) throws(APIError) in try await self.infer(call, route, by: model) })
    }

    private func runTokenCount(_ call: HTTPCall) async throws(APIError) {
        call.canonicalRoute = .countTokens
        try await run(call, InferenceWork(route: .countTokens, run: countInputTokens))
    }

    private func runCompaction(_ call: HTTPCall) async throws(APIError) {
        call.canonicalRoute = .responses
        try await run(call, InferenceWork(route: .responses, run: compact))
    }
}

extension InferenceRoute {
    /// Other paths under which servers offer the same routes.
    private static let aliases: [(InferenceRoute, String)] = [
        (.rerank, "/rerank"), (.rerank, "/v2/rerank"), (.score, "/score"), (.tokenize, "/v1/tokenize"),
        (.detokenize, "/v1/detokenize"),
    ]

    /// Routes that Azure OpenAI offers below a deployment, whose name is the model.
    private static let deployed: [InferenceRoute] = [
        .chat, .completions, .embeddings, .transcriptions, .translations, .speech, .images, .imageEdits,
    ]

    fileprivate static let paths =
        allCases.map { ($0, "\($0.path)") } + aliases
        + deployed.map { ($0, "/openai/deployments/{deployment}" + "\($0.path)".dropFirst("/v1".count)) }

    private static let table = RouteTable(paths.map { Route($0.metricLabel, $1, role: .user, kind: RouteKind($0)) })

    /// The route for a request path, after correcting the same common mistakes as the API port does.
    package init?(meantBy path: String) {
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
