import Base

/// The requests that inference servers support on their native messages and responses routes.
///
/// That is less than chat completions can express: llama.cpp silently drops documents and images in tool results, vLLM and SGLang reject unknown
/// blocks, roles and tools, all ignore fields that they do not know, and none of them continues a final assistant message there. Everything else
/// is translated.
package enum NativeSchema {
    package static func accepts(_ root: WireValue, _ kind: TranslatableRequest) -> Bool {
        kind == .response ? acceptsResponse(root) : acceptsMessages(root)
    }

    private static func hasOnly(_ names: Set<String>, _ object: WireValue?) -> Bool {
        (object?.pairs ?? []).allSatisfy { names.contains($0.name) }
    }

    // MARK: Messages

    /// Fields that only the translation honors, rejects or withholds. An unknown field may be the server's own, and changes no route.
    private static let translatedFields = ChatBody.dropped.union(chatOnlyFields).union([
        "output_config", "output_format", "service_tier", "container", "mcp_servers", "compaction",
    ])
    /// Fields that servers read in chat completions, but ignore on their Messages route.
    private static let chatOnlyFields: Set<String> = [
        "add_generation_prompt", "add_special_tokens", "allowed_token_ids", "bad_words",
        "chat_template_kwargs", "continue_final_message", "documents", "frequency_penalty", "grammar", "ignore_eos",
        "include_stop_str_in_output", "json_schema", "logit_bias", "max_completion_tokens", "min_p", "min_tokens",
        "parallel_tool_calls", "presence_penalty", "reasoning_effort", "repeat_penalty", "repetition_penalty",
        "response_format", "seed", "skip_special_tokens", "stop", "stop_token_ids", "structured_outputs",
        "truncate_prompt_tokens", "typical_p",
    ]
    private static let messagesToolFields: Set<String> = [
        "type", "name", "description", "input_schema", "cache_control", "eager_input_streaming",
    ]

    private static func acceptsMessages(_ root: WireValue) -> Bool {
        let messages = root["messages"]?.items ?? []
        return (root.pairs ?? []).allSatisfy { !translatedFields.contains($0.name) }
            && isText(root["system"] ?? .null) && messages.last?["role"]?.text == "user"
            && messages.allSatisfy(accepts(message:))
            && ["auto", nil].contains(root["tool_choice"]?["type"]?.text) && hasOnly(["type"], root["tool_choice"])
            && (root["tools"]?.items ?? []).allSatisfy {
                ["custom", nil].contains($0["type"]?.text) && $0["input_schema"]?.isObject == true
                    && hasOnly(messagesToolFields, $0)
            }
    }

    private static func accepts(message: WireValue) -> Bool {
        guard let role = message["role"]?.text, role == "user" || role == "assistant" else { return false }
        return (message["content"]?.items ?? []).allSatisfy { accepts(block: $0, role: role) }
    }

    private static func accepts(block: WireValue, role: String) -> Bool {
        switch (role, block["type"]?.text) {
        case (_, "text"), ("assistant", "tool_use"): true
        case ("assistant", "thinking"): block["thinking"]?.encodedText?.isEmpty == false
        case ("user", "tool_result"):
            isText(block["content"] ?? .null) && block["is_error"]?.truth != true && block["status"] == nil
        default: false
        }
    }

    private static func isText(_ content: WireValue) -> Bool {
        guard let blocks = content.items else { return content.isNull || content.isText }
        return blocks.allSatisfy {
            $0["type"]?.text == "text" && $0["text"]?.encodedText?.starts(with: billingNotePrefix) == false
        }
    }

    // MARK: Responses

    private static let responsesToolFields: Set<String> = ["type", "name", "description", "parameters", "strict"]

    private static func acceptsResponse(_ root: WireValue) -> Bool {
        let items = root["input"]?.items ?? []
        let isInstructed = root["instructions"]?.isText == true
        return acceptsOptions(root) && acceptsTools(root)
            && items.enumerated().allSatisfy { index, item in accepts(item: item, isFirst: index == 0 && !isInstructed) }
    }

    private static func acceptsOptions(_ root: WireValue) -> Bool {
        // vLLM would cut a prompt that is too long.
        if root["truncation"]?.text == "auto" { return false }
        // vLLM ignores `top_logprobs` unless `include` asks for them too.
        if (root["top_logprobs"]?.integer ?? 0) > 0, !ResponsesRequest.includesLogprobs(root) { return false }
        return root["client_metadata"] == nil && root["text"]?["verbosity"]?.text == nil && ReasoningOptions(root).isDefault
    }

    private static func acceptsTools(_ root: WireValue) -> Bool {
        let tools = root["tools"]?.items ?? []
        let choices = tools.isEmpty ? [nil, "auto", "none"] : [nil, "auto", "none", "required"]
        return choices.contains(root["tool_choice"]?.text) && root["tool_choice"]?.pairs == nil
            && tools.allSatisfy { $0["type"]?.text == "function" && hasOnly(responsesToolFields, $0) }
    }

    private static func accepts(item: WireValue, isFirst: Bool) -> Bool {
        let parts = item["content"]?.items ?? []
        switch item["type"]?.text ?? "message" {
        case "message":
            switch item["role"]?.text {
            case "user": return parts.allSatisfy(accepts(userPart:))
            case "system": return isFirst && parts.allSatisfy { $0["type"]?.text == "input_text" }
            // Of an assistant's message and of reasoning, vLLM reads only the first part's text.
            case "assistant": return parts.count <= 1 && parts.allSatisfy { $0["text"]?.isText == true }
            default: return false
            }
        case "reasoning": return parts.count == 1
        case "function_call":
            return item["namespace"] == nil && ToolArguments.isValidText(item["arguments"])
        case "function_call_output": return item["output"]?.isText == true && item["call_id"]?.text != nil
        default: return false
        }
    }

    private static func accepts(userPart part: WireValue) -> Bool {
        part["type"]?.text == "input_text" || part["type"]?.text == "input_image" && part["image_url"]?.isText == true
    }
}
