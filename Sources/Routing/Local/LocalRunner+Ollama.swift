import Base
import Dialects
import Gossip
import LocalModels
import Transport

extension LocalRunner {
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
            limit: RelayLimits.maxErrorBytes, deadline: min(request.loop.now &+ state.timeouts.firstByte, request.deadline))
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
