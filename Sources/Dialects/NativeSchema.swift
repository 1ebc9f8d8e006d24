import Base

/// The requests that inference servers support on their native messages and responses routes.
///
/// That is less than chat completions can express: llama.cpp silently drops documents and images in tool results, vLLM and SGLang reject unknown
/// blocks, roles and tools, and none of them continues a final assistant message there. Everything else is translated.
package enum NativeSchema {
    package static func accepts(_ root: WireValue, _ kind: TranslatableRequest) -> Bool {
        kind == .response ? acceptsResponse(root) : acceptsMessages(root)
    }

    // MARK: Messages

    /// Fields that only the translation honors, rejects or withholds.
    private static let translatedFields = ChatBody.dropped.union([
        "output_config", "output_format", "service_tier", "container", "mcp_servers", "compaction",
    ])

    private static func acceptsMessages(_ root: WireValue) -> Bool {
        let messages = root["messages"]?.items ?? []
        return (root.pairs ?? []).allSatisfy { !translatedFields.contains($0.key.text ?? "") }
            && isText(root["system"] ?? .null) && messages.last?["role"]?.text == "user"
            && messages.allSatisfy { message in
                ["user", "assistant"].contains(message["role"]?.text)
                    && (message["content"]?.items ?? []).allSatisfy(accepts(block:))
            }
            && ["auto", nil].contains(root["tool_choice"]?["type"]?.text)
            && (root["tools"]?.items ?? []).allSatisfy {
                ["custom", nil].contains($0["type"]?.text) && $0["input_schema"]?.pairs != nil && $0["defer_loading"] == nil
            }
    }

    private static func accepts(block: WireValue) -> Bool {
        switch block["type"]?.text {
        case "text", "tool_use": true
        case "thinking": block["thinking"]?.text?.isEmpty == false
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

    private static func acceptsResponse(_ root: WireValue) -> Bool {
        let items = root["input"]?.items ?? []
        let isInstructed = root["instructions"]?.text != nil
        return root["client_metadata"] == nil && [nil, "auto", "none", "required"].contains(root["tool_choice"]?.text)
            && root["tool_choice"]?.pairs == nil && ReasoningOptions(root).isDefault
            && (root["tools"]?.items ?? []).allSatisfy { $0["type"]?.text == "function" }
            && items.enumerated().allSatisfy { index, item in accepts(item: item, isFirst: index == 0 && !isInstructed) }
    }

    private static func accepts(item: WireValue, isFirst: Bool) -> Bool {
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
