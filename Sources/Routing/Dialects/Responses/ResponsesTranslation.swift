import Base
import CLinux

/// Puts a request of OpenAI's responses route into chat completions, and the answer back (platform.openai.com/docs/api-reference/responses).
enum ResponsesTranslation {
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        let request = try ResponsesRequest(root, server)
        let frame = ResponseFrame(
            request: root, name: String(requestID.dropFirst(4)), createdAt: mesh_realtime_ns() / 1_000_000_000)
        return Translation(
            body: request.chat.json, rewriter: ResponsesRewriter(frame, tools: request.tools),
            alternatives: request.alternatives)
    }

    /// What chat completions cannot say, or what is no request of the route.
    ///
    /// - Parameter parameter: where it stands in the request.
    static func refusal(_ parameter: String, _ message: String) -> RoutingFailure {
        var failure = RoutingFailure(.unsupported, status: 400, message)
        failure.answer = (
            400, "application/json",
            Array(
                Dialect.openAI.error(
                    status: 400, type: "invalid_request_error", code: "unsupported_parameter", parameter: parameter,
                    message: message
                ).utf8)
        )
        return failure
    }
}
