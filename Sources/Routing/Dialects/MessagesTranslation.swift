import Base

/// Anthropic's Messages API in front of a server that has chat completions only.
enum MessagesTranslation {
    /// `POST /v1/messages`.
    ///
    /// - Parameter requestID: names the message that answers it.
    /// - Throws: `.unsupported` with what chat completions cannot say.
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        let body = try ChatBody(root, server)
        let head = MessageHead(
            id: "msg_" + (requestID.hasPrefix("req_") ? requestID.dropFirst(4) : requestID[...]),
            model: root["model"]?.text ?? "", stopSequences: (root["stop_sequences"]?.items ?? []).compactMap(\.text),
            promptTokens: body.promptTokens, repeatedText: body.repeatedText)
        return Translation(body: body.bytes, rewriter: MessageRewriter(head), alternatives: body.alternatives)
    }

    /// `POST /v1/messages/count_tokens`: servers tell how many tokens a prompt has when they answer it, so one token is asked for.
    static func counting(
        _ root: WireValue, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        var body = try ChatBody(root, server)
        // Of one token nothing can be made that these ask for, and they are no part of the prompt.
        for name in ["stream", "stream_options", "stop", "tool_choice", "response_format"] { body.remove(name) }
        body.set("max_tokens", .integer(1))
        return Translation(
            body: body.bytes, rewriter: TokenCountRewriter(), alternatives: body.alternatives.subtracting(.tokenLimit))
    }
}

/// Makes a count of tokens of a chat completion.
final class TokenCountRewriter: AnswerRewriter {
    private(set) var fault: String?

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) {}

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard let tokens = (try? WireJSON.parse(body))?["usage"]?["prompt_tokens"]?.integer else {
            fault = "the server does not tell how many tokens the prompt has"
            return MessageRewriter.unreadable("the server does not tell how many tokens the prompt has")
        }
        return Array(#"{"input_tokens":\#(tokens)}"#.utf8)
    }
}
