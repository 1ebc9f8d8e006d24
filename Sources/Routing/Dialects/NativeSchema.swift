import Base

/// What inference servers take on their own routes for messages and responses.
///
/// It is less than chat completions can say: llama.cpp drops documents and images of results without a word, vLLM and SGLang refuse blocks,
/// roles and tools that they do not know, and neither of them continues an assistant's last message there. All else is translated.
enum NativeSchema {
    static func takes(_ root: WireValue, _ route: InferenceRoute) -> Bool {
        route == .responses ? takesResponse(root) : takesMessages(root)
    }

    // MARK: Messages

    /// Fields that only the translation honours, refuses or keeps back.
    private static let translatedFields = ChatBody.dropped.union([
        "output_config", "output_format", "service_tier", "container", "mcp_servers", "compaction",
    ])

    private static func takesMessages(_ root: WireValue) -> Bool {
        let messages = root["messages"]?.items ?? []
        return (root.pairs ?? []).allSatisfy { !translatedFields.contains($0.key.text ?? "") }
            && isText(root["system"] ?? .null) && messages.last?["role"]?.text == "user"
            && messages.allSatisfy { message in
                ["user", "assistant"].contains(message["role"]?.text)
                    && (message["content"]?.items ?? []).allSatisfy(takes(block:))
            }
            && ["auto", nil].contains(root["tool_choice"]?["type"]?.text)
            && (root["tools"]?.items ?? []).allSatisfy {
                ["custom", nil].contains($0["type"]?.text) && $0["input_schema"]?.pairs != nil && $0["defer_loading"] == nil
            }
    }

    private static func takes(block: WireValue) -> Bool {
        switch block["type"]?.text {
        case "text", "thinking", "tool_use": true
        case "tool_result": isText(block["content"] ?? .null) && block["is_error"]?.truth != true && block["status"] == nil
        default: false
        }
    }

    private static func isText(_ content: WireValue) -> Bool {
        guard let blocks = content.items else { return content.isNull || content.text != nil }
        return blocks.allSatisfy {
            $0["type"]?.text == "text" && $0["text"]?.text?.hasPrefix(ChatTurns.billing) == false
        }
    }

    // MARK: Responses

    private static func takesResponse(_ root: WireValue) -> Bool {
        let items = root["input"]?.items ?? []
        let isInstructed = root["instructions"]?.text != nil
        return root["client_metadata"] == nil && [nil, "auto", "none", "required"].contains(root["tool_choice"]?.text)
            && root["tool_choice"]?.pairs == nil
            && (root["tools"]?.items ?? []).allSatisfy { $0["type"]?.text == "function" }
            && items.enumerated().allSatisfy { index, item in takes(item: item, isFirst: index == 0 && !isInstructed) }
    }

    private static func takes(item: WireValue, isFirst: Bool) -> Bool {
        switch item["type"]?.text ?? "message" {
        case "message":
            let role = item["role"]?.text
            return role == "user" || role == "assistant" || role == "system" && isFirst
        case "reasoning": return item["content"]?.items?.isEmpty == false
        case "function_call":
            return item["namespace"] == nil && ToolArguments.text(item["arguments"]) == item["arguments"]?.text
        case "function_call_output": return item["output"]?.text != nil && item["call_id"]?.text != nil
        default: return false
        }
    }
}
