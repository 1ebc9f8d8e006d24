import Base

/// Rejects the top-level fields that need a service of Anthropic or OpenAI. An answer without them would be an answer to another request.
///
/// They do not depend on the server, so the entry node checks them before it queues a request or starts a model. The serving node checks again,
/// because it does not trust the entry node.
package enum UnsupportedFields {
    package static func check(_ request: JSONSlice, _ kind: TranslatableRequest) throws(TranslationError) {
        switch kind {
        case .message, .tokenCount: try check(message: request)
        case .response: try check(response: request)
        }
    }

    private static func check(message request: JSONSlice) throws(TranslationError) {
        // A request that creates a thread has the whole conversation.
        if let thread = request["thread"], thread["type"]?.isString("create") != true {
            // After this code, Anthropic's clients repeat the turn with all messages and stop using threads.
            throw TranslationError(
                message: "thread: conversations are not stored here; send all messages, without `thread`",
                parameter: "thread", code: "thread_unsupported_request")
        }
        if request["resumption"]?["token"] != nil {
            throw TranslationError(
                message: "resumption.token: a paused turn cannot be resumed here; "
                    + "send its text as a final assistant message, without the token", parameter: "resumption.token")
        }
    }

    /// The members that `check(response:)` reads.
    package static let responseFields: [StaticString] = [
        "background", "conversation", "prompt", "moderation", "multi_agent", "prompt_cache_options",
    ]

    /// - Parameter allowsBackground: whether the caller takes care of `background`. No server ever gets it.
    package static func check(response request: JSONSlice, allowsBackground: Bool = false) throws(TranslationError) {
        func isSet(_ name: String) -> Bool { request[name] != nil && request[name]?.value.truth != false }
        func refuse(_ parameter: String, _ message: String) throws(TranslationError) {
            throw ResponsesTranslation.refusal(parameter, message)
        }
        if isSet("background"), !allowsBackground || request["background"]?.value.truth == nil {
            try refuse(
                "background", "`background` takes true or false, and true only in a request of its own to /v1/responses")
        }
        if isSet("conversation") {
            try refuse(
                "conversation",
                "conversations are not supported; continue a response with `previous_response_id`, or send all items")
        }
        if isSet("prompt") {
            try refuse(
                "prompt", "prompts stored at OpenAI are not available here; send the text as `instructions` and `input`")
        }
        if isSet("moderation") {
            try refuse("moderation", "input and output are not moderated here; check them yourself, and omit `moderation`")
        }
        if request["multi_agent"]?["enabled"]?.value.truth == true {
            try refuse("multi_agent", "subagents do not run here; run them in your client, and omit `multi_agent`")
        }
        if request["prompt_cache_options"]?["prewarm"]?.value.truth == true {
            try refuse(
                "prompt_cache_options.prewarm",
                "`prewarm` is not supported; to fill the server's cache, send the prompt with a small `max_output_tokens`")
        }
    }
}
