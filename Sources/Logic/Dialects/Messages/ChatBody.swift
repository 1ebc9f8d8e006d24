import Base

/// Translates an Anthropic Messages API request into a chat completions body.
///
/// A requested feature that chat completions cannot express is rejected by name rather than dropped, because a response to half a request would
/// look complete. Fields that belong to neither API pass through, because inference servers have many of their own.
struct ChatBody {
    private var generated: [WirePair] = []
    private var passthrough: [WirePair] = []
    private let server: ServerTraits
    /// The parts of the request that have a fallback translation.
    private(set) var alternatives: Fallbacks = []
    /// See `MessageHead.repeatedText`.
    private(set) var repeatedText = ""
    /// Estimated tokens in the prompt.
    private(set) var promptTokens = 0
    private(set) var callIDs = CallIDs()

    /// Fields that do not affect the response, or only how Anthropic runs, checks and bills it. Some contain data about the client's machine,
    /// which must not be forwarded. `UnsupportedFields` has rejected the values of `thread` and `resumption` that do affect it.
    static let dropped: Set<String> = [
        "betas", "billing_policy", "cache_control", "context_management", "diagnostics", "fallback_credit_token",
        "fallbacks", "inference_geo", "metadata", "resumption", "safeguards", "server_timeout_minutes", "speed", "thinking",
        "thread", "user_profile_id", "workspace_id",
    ]

    init(_ root: WireValue, _ server: ServerTraits) throws(TranslationError) {
        self.server = server
        guard let messages = root["messages"]?.items else { throw .untranslatable("messages", "expected a list") }
        var turns = ChatTurns(for: root["model"]?.text ?? "", acceptsImages: server.acceptsImages)
        if let system = root["system"], !system.isNull { try turns.addSystem(system, "system") }
        let lastUserIndex = messages.lastIndex { $0["role"]?.text == "user" } ?? 0
        for (index, message) in messages.enumerated() {
            try turns.add(message, "messages.\(index)", precedesUser: index < lastUserIndex)
        }
        callIDs = turns.callIDs
        if turns.hasResultImages { alternatives.insert(.images) }
        set("messages", .list(ChatNormalizer.ordered(turns.list)))
        if turns.endsWithAssistant {
            continueLastMessage()
            if server.prefix == .lastMessage, let content = turns.list.last?["content"] {
                repeatedText = content.text ?? (content.items ?? []).compactMap { $0["text"]?.text }.joined()
            }
        }
        let tools = try MessagesTools(root, loaded: turns.loadedTools)
        if !tools.functions.isEmpty { set("tools", .list(tools.functions)) }
        for pair in root.pairs ?? [] {
            guard let name = pair.key.text, !["messages", "system", "tools"].contains(name), !Self.dropped.contains(name)
            else {
                continue
            }
            try take(name, pair.value, tools)
        }
        if let user = root["metadata"]?["user_id"]?.text, !Self.identifiesDevice(user) { set("user", .string(user)) }
        let effort = turns.effort ?? root["output_config"]?["effort"]
        let thinking = ThinkingRequest(
            isWanted: root["thinking"]?["type"]?.text.map { $0 != "disabled" },
            // Anthropic's effort applies without thinking too, but would make a server think.
            effort: root["thinking"]?["type"]?.text == "disabled" ? nil : effort,
            options: root["chat_template_kwargs"], server)
        for member in thinking.members { set(member.name, member.value) }
        alternatives.formUnion(thinking.alternatives)
        promptTokens = PromptEstimate.tokens(in: .list(turns.list + tools.functions))
        limitTokens()
    }

    /// Whether this is Claude Code's user id, which reveals the device, the account and the session.
    private static func identifiesDevice(_ user: String) -> Bool { user.hasPrefix("{") || user.contains("_account_") }

    var value: WireValue {
        let names = Set(generated.compactMap(\.key.text))
        let rest = passthrough.filter { pair in pair.key.text.map { !names.contains($0) } ?? false }
        return .dictionary(generated + rest)
    }

    mutating func set(_ name: String, _ value: WireValue) {
        remove(name)
        generated.append(WirePair(name, value))
    }

    mutating func remove(_ name: String) {
        generated.removeAll { $0.key.text == name }
        passthrough.removeAll { $0.key.text == name }
    }

    private mutating func take(_ name: String, _ value: WireValue, _ tools: MessagesTools) throws(TranslationError) {
        if value.isNull { return }
        switch name {
        case "stop_sequences": set("stop", value)
        case "stream":
            set("stream", value)
            // The second-to-last event carries the usage.
            if value.truth == true { set("stream_options", .members(["include_usage": .bool(true)])) }
        case "tool_choice" where tools.functions.isEmpty:
            if ["any", "tool"].contains(value["type"]?.text) {
                throw .untranslatable(name, "it requires a tool call, but there is no tool; add one to `tools`")
            }
        case "tool_choice": set(toolChoice: value)
        // Servers reject this field when there are no tools.
        case "parallel_tool_calls" where tools.functions.isEmpty: break
        case "output_config": if let format = value["format"] { set(format: format) }
        case "output_format": set(format: value)
        case "service_tier":
            if value.text != "auto" { set(name, value.text == "standard_only" ? .string("default") : value) }
        case "container", "mcp_servers":
            // These serve tools that run at Anthropic, which are dropped if there are other tools.
            guard value.items?.isEmpty == true || !tools.functions.isEmpty else {
                throw .untranslatable(
                    name, "this runs at Anthropic, not here; omit it, and offer tools that you run yourself")
            }
        case "compaction":
            throw .untranslatable(name, "conversations are not compacted here; ask the model for a summary instead")
        default: passthrough.append(WirePair(name, value))
        }
    }

    private mutating func set(toolChoice choice: WireValue) {
        switch choice["type"]?.text {
        case "any": set("tool_choice", .string("required"))
        case "tool":
            let function = WireValue.members(["name": choice["name"] ?? .null])
            set("tool_choice", .members(["type": .string("function"), "function": function]))
        case .some(let type): set("tool_choice", .string(type))
        case nil: return
        }
        if choice["disable_parallel_tool_use"]?.truth == true { set("parallel_tool_calls", .bool(false)) }
    }

    private mutating func set(format: WireValue) {
        guard let schema = format["schema"] else { return }
        set(
            "response_format",
            .members([
                "type": .string("json_schema"),
                "json_schema": .members(["name": .string("answer"), "strict": .bool(true), "schema": schema]),
            ]))
    }

    /// Asks the server to continue the final assistant message.
    private mutating func continueLastMessage() {
        guard server.prefix == .fields else { return }
        set("continue_final_message", .bool(true))
        set("add_generation_prompt", .bool(false))
    }

    /// If fewer tokens than this remain, the server chooses the limit, because the prompt estimate may be far off.
    private static let minExplicitTokenLimit = 8192

    /// Lowers `max_tokens` to what remains of the context. Anthropic's clients must send a limit, and send the largest that any model has.
    private mutating func limitTokens() {
        guard let maxTokens = passthrough.first(where: { $0.key.text == "max_tokens" })?.value.integer else { return }
        alternatives.insert(.tokenLimit)
        if server.fallbacks.contains(.tokenLimit) { return remove("max_tokens") }
        guard let context = server.contextTokens, maxTokens > context - promptTokens else { return }
        if context - promptTokens >= Self.minExplicitTokenLimit {
            set("max_tokens", .integer(Int64(context - promptTokens)))
        } else {
            remove("max_tokens")
        }
    }
}
