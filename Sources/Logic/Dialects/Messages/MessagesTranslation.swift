import Base

/// Serves Anthropic's Messages API on top of a server that supports only chat completions.
enum MessagesTranslation {
    /// Translates `POST /v1/messages`.
    ///
    /// - Parameter requestID: Used to derive the response message's id.
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(TranslationError) -> Translation {
        var body = try ChatBody(root, server)
        // A limit of 0 only fills the cache. Servers refuse it or take it for none, so they are asked for one token.
        let hidesOutput = root["max_tokens"]?.integer == 0
        if hidesOutput { body.set("max_tokens", .integer(1)) }
        let chat = body.value
        let head = MessageHead(
            id: "msg_" + (requestID.hasPrefix("req_") ? requestID.dropFirst(4) : requestID[...]),
            model: root["model"]?.text ?? "", stopSequences: (root["stop_sequences"]?.items ?? []).compactMap(\.text),
            promptTokens: body.promptTokens, repeatedText: body.repeatedText,
            hidesThinking: root["thinking"]?["display"]?.text == "omitted", hidesOutput: hidesOutput,
            turn: TurnContext(server, chat: chat, callIDs: body.callIDs))
        let alternatives = hidesOutput ? body.alternatives.subtracting(.tokenLimit) : body.alternatives
        return Translation(chat: chat, rewriter: MessageRewriter(head), alternatives: alternatives)
    }

    /// Translates `POST /v1/messages/count_tokens`. Servers report a prompt's token count with their response, so this requests one token.
    static func counting(
        _ root: WireValue, _ server: ServerTraits = ServerTraits()
    ) throws(TranslationError) -> Translation {
        var body = try ChatBody(root, server)
        // These fields make no sense for a single token and are not part of the prompt.
        for name in ["stream", "stream_options", "stop", "tool_choice", "response_format"] { body.remove(name) }
        body.set("max_tokens", .integer(1))
        return Translation(
            chat: body.value, rewriter: TokenCountRewriter(), alternatives: body.alternatives.subtracting(.tokenLimit))
    }
}

/// Converts a chat completion into a token count response.
final class TokenCountRewriter: ResponseRewriter {
    private(set) var fault: String?

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) {}

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard let tokens = (try? WireJSON.parse(body))?["usage"]?["prompt_tokens"]?.integer else {
            fault = "the server did not report how many tokens the prompt has"
            return MessageRewriter.unreadable("the server did not report how many tokens the prompt has")
        }
        return Array(#"{"input_tokens":\#(tokens)}"#.utf8)
    }
}
