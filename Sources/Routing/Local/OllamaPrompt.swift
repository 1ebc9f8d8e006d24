import Base
import Dialects
import Gossip
import LocalModels
import Transport

/// Ollama's OpenAI routes shorten a prompt that is too long and answer as if it were whole. Its own routes can be told to refuse instead, so a
/// prompt that may be too long is shown to those first. The server keeps what it has read, so the real request does not read it again.
struct OllamaPrompt: Equatable {
    let path: String
    let body: WireValue

    /// Tokens that a chat template may add to the text of a request.
    static let templateTokens = 256

    /// The same prompt for Ollama's own API, with at most one token of output. Nil for a route that has no prompt.
    init?(_ request: WireValue, _ route: InferenceRoute, model: String) {
        let common = WireValue.members([
            "model": .string(model), "truncate": .bool(false), "stream": .bool(false),
            "options": .members(["num_predict": .integer(1)]),
        ])
        switch route {
        case .chat:
            path = "/api/chat"
            body = common.with("messages", .list((request["messages"]?.items ?? []).map(Self.message)))
                .with("tools", request["tools"] ?? .null)
        case .completions:
            path = "/api/generate"
            body = common.with("prompt", request["prompt"] ?? .null).with("suffix", request["suffix"] ?? .null)
        case .embeddings:
            path = "/api/embed"
            body = common.with("input", request["input"] ?? .null)
        default: return nil
        }
    }

    private static func message(_ message: WireValue) -> WireValue {
        let parts = message["content"]?.items ?? []
        let images = parts.compactMap { part -> WireValue? in
            let url = part["image_url"]?["url"]?.text ?? part["image_url"]?.text
            return url?.split(separator: ";base64,", maxSplits: 1).dropFirst().first.map { .string(String($0)) }
        }
        let calls = (message["tool_calls"]?.items ?? []).map { call -> WireValue in
            let function = call["function"]
            return .members([
                "function": .members([
                    "name": function?["name"] ?? .null, "arguments": ToolArguments.object(function?["arguments"]),
                ])
            ])
        }
        return .members([
            "role": message["role"] ?? .null,
            "content": .string(message["content"]?.text ?? parts.compactMap { $0["text"]?.text }.joined(separator: "\n\n")),
            "thinking": message["reasoning"] ?? .null, "images": .list(images), "tool_calls": .list(calls),
        ])
    }

    static func isTooLong(status: Int, _ response: [UInt8]) -> Bool {
        status == 400 && (try? WireJSON.parse(response))?["error"]?.text?.contains("context length") == true
    }
}

extension Router {
    /// Makes a request's labels and limits hold at Ollama. Returns nil if the request is to be sent.
    @inline(never)
    func prepareForOllama(
        _ request: InferenceRequest, _ model: LocalModel, at server: InferenceServer, fields: (any ResponseSink) -> Void
    ) async -> Attempt? {
        if let refusal = await request.refusalUnlessOnSite(model, at: server, site: state.me.site) {
            return .failed(refusal)
        }
        do throws(RoutingFailure) { try await request.adaptOutputLimitToOllama() } catch { return .failed(error) }
        return await refuseIfCut(request, model, at: server, fields: fields)
    }

    /// Refuses a prompt that Ollama would shorten. Returns nil if it fits, or the server does not say.
    private func refuseIfCut(
        _ request: InferenceRequest, _ model: LocalModel, at server: InferenceServer, fields: (any ResponseSink) -> Void
    ) async -> Attempt? {
        let context = model.variant.contextTokens.value
        // A token has at least one byte.
        guard request.bodyBytes.count + OllamaPrompt.templateTokens > context ?? 0 else { return nil }
        let route = request.attempt.form.route
        guard !route.isForm else { return nil }
        let prompt: (path: String, body: [UInt8], memory: Reservation)?
        do throws(RoutingFailure) {
            prompt = try await request.withOutline(of: request.bodyBytes) { root, memory in
                guard root["truncate_prompt_tokens"] == nil else { return nil }
                return OllamaPrompt(root.value, route, model: model.upstreamModel).map { ($0.path, $0.body.json, memory) }
            }
        } catch { return .failed(error) }
        guard let prompt else { return nil }
        defer { withExtendedLifetime(prompt.memory) {} }
        var headers: [(StaticString, String)] = [("Content-Type", "application/json")]
        if let authorization = server.authorization { headers.append(("Authorization", authorization)) }
        let response = try? await request.worker.pool.request(
            server.upstream, method: "POST", target: server.basePath + prompt.path, fields: headers, body: prompt.body,
            limit: Self.maxErrorBytes, deadline: min(request.loop.now &+ state.timeouts.firstByte, request.deadline))
        guard let response, OllamaPrompt.isTooLong(status: response.status, response.body) else { return nil }
        let text = Dialect.openAI.error(
            status: 400, type: "invalid_request_error", code: RoutingFailure.Kind.contextTooShort.rawValue, parameter: nil,
            message: "the prompt is longer than the maximum context length of \(model.id)"
                + "\(context.map { ", \($0) tokens" } ?? ""): shorten it")
        let error = ServerError(status: 400, body: Array(text.utf8))
        guard request.attempt.canRetryWithLongerContext else {
            return await request.respond(status: error.status, body: error.body, site: state.me.site, fields: fields)
        }
        return .failed(RoutingFailure(error, .promptTooLong, site: state.me.site))
    }
}
