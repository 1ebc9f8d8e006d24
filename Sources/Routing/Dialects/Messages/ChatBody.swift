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
    private(set) var alternatives: LearnedRefusals.Kinds = []
    /// See `MessageHead.repeatedText`.
    private(set) var repeatedText = ""
    /// Estimated tokens in the prompt.
    private(set) var promptTokens = 0

    /// Fields that do not affect the response, or only how Anthropic runs, checks and bills it. Some contain data about the client's machine,
    /// which must not be forwarded.
    static let dropped: Set<String> = [
        "betas", "billing_policy", "cache_control", "context_management", "diagnostics", "fallback_credit_token",
        "fallbacks",
        "inference_geo", "metadata", "safeguards", "speed", "thinking", "thread", "user_profile_id", "workspace_id",
    ]

    init(_ root: WireValue, _ server: ServerTraits) throws(RoutingFailure) {
        self.server = server
        guard let messages = root["messages"]?.items else { throw .untranslatable("messages", "expected a list") }
        var turns = ChatTurns(acceptsImages: server.acceptsImages)
        if let system = root["system"], !system.isNull { try turns.addSystem(system, "system") }
        for (index, message) in messages.enumerated() { try turns.add(message, "messages.\(index)") }
        if turns.hasResultImages { alternatives.insert(.images) }
        set("messages", .list(ChatNormalizer.strict(turns.list)))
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
        // A reasoning model thinks by default, and few servers accept a budget. Its chat template can turn thinking off.
        if root["thinking"]?["type"]?.text == "disabled", root["chat_template_kwargs"] == nil {
            set("chat_template_kwargs", .members(["enable_thinking": .bool(false), "thinking": .bool(false)]))
        }
        promptTokens = PromptEstimate.tokens(in: .list(turns.list + tools.functions))
        limitTokens()
    }

    /// Whether this is Claude Code's user id, which reveals the device, the account and the session.
    private static func identifiesDevice(_ user: String) -> Bool { user.hasPrefix("{") || user.contains("_account_") }

    /// The body as JSON.
    var bytes: [UInt8] {
        let names = Set(generated.compactMap(\.key.text))
        let rest = passthrough.filter { pair in pair.key.text.map { !names.contains($0) } ?? false }
        return WireValue.dictionary(generated + rest).json
    }

    mutating func set(_ name: String, _ value: WireValue) {
        remove(name)
        generated.append(WirePair(name, value))
    }

    mutating func remove(_ name: String) {
        generated.removeAll { $0.key.text == name }
        passthrough.removeAll { $0.key.text == name }
    }

    private mutating func take(_ name: String, _ value: WireValue, _ tools: MessagesTools) throws(RoutingFailure) {
        if value.isNull { return }
        switch name {
        case "stop_sequences": set("stop", value)
        case "stream":
            set("stream", value)
            // The second-to-last event carries the usage.
            if value.truth == true { set("stream_options", .members(["include_usage": .bool(true)])) }
        case "tool_choice": if !tools.functions.isEmpty { set(toolChoice: value) }
        // Servers reject this field when there are no tools.
        case "parallel_tool_calls" where tools.functions.isEmpty: break
        case "output_config":
            if let format = value["format"] { set(format: format) }
            if let effort = value["effort"]?.text { set(effort: effort) }
        case "output_format": set(format: value)
        case "service_tier":
            if value.text != "auto" { set(name, value.text == "standard_only" ? .string("default") : value) }
        case "container", "mcp_servers":
            // These serve tools that run at Anthropic, which are dropped if there are other tools.
            guard value.items?.isEmpty == true || !tools.functions.isEmpty else {
                throw .untranslatable(name, "the server of this model does not support this")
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

    private mutating func set(effort: String) {
        let isHigh = ["xhigh", "max"].contains(effort)
        if isHigh { alternatives.insert(.highEfforts) }
        set("reasoning_effort", .string(isHigh && !server.acceptsHighEfforts ? "high" : effort))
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
        if server.choosesTokenLimit { return remove("max_tokens") }
        guard let context = server.contextTokens, maxTokens > context - promptTokens else { return }
        if context - promptTokens >= Self.minExplicitTokenLimit {
            set("max_tokens", .integer(Int64(context - promptTokens)))
        } else {
            remove("max_tokens")
        }
    }
}

extension RoutingFailure {
    /// The failure for a request that chat completions cannot express, or that is invalid in the Messages API.
    ///
    /// - Parameter fieldPath: The field's path in Anthropic's notation: `messages.0.content.1`.
    static func untranslatable(_ fieldPath: String, _ reason: String) -> RoutingFailure {
        RoutingFailure(.unsupported, status: 400, "\(fieldPath): \(reason)")
    }
}

/// Converts the tools of an Anthropic Messages API request into chat completion functions.
///
/// Tools that run at Anthropic are dropped if the model has others to call. They are rejected by name if `tool_choice` requires one, or if there
/// are no others.
struct MessagesTools {
    private(set) var functions: [WireValue] = []

    /// - Parameter loaded: Tools that the conversation has made callable. Of the deferred tools, only these are given to the model.
    init(_ root: WireValue, loaded: LoadedTools) throws(RoutingFailure) {
        guard let value = root["tools"], !value.isNull else { return }
        guard let tools = value.items else { throw .untranslatable("tools", "expected a list") }
        let requiredName = root["tool_choice"]?["type"]?.text == "tool" ? root["tool_choice"]?["name"]?.text : nil
        var deferred: [WireValue] = []
        var hosted: (path: String, type: String)?
        var isSearchedByServer = false
        for (index, tool) in (tools + loaded.definitions).enumerated() {
            let type = tool["type"]?.text ?? "custom"
            guard let schema = type == "custom" ? tool["input_schema"] ?? Self.noParameters : Self.clientTool(type) else {
                hosted = hosted ?? ("tools.\(index)", type)
                if type.hasPrefix("tool_search") { isSearchedByServer = true }
                if tool["name"]?.text == requiredName, requiredName != nil { throw Self.refusal("tools.\(index)", type) }
                continue
            }
            guard let name = tool["name"]?.text else { throw .untranslatable("tools.\(index).name", "expected a name") }
            let function = Self.function(name, tool, schema)
            if tool["defer_loading"]?.truth == true, !loaded.names.contains(name), name != requiredName {
                deferred.append(function)
            } else {
                functions.append(function)
            }
        }
        // Include the deferred tools if nothing else can load them.
        if functions.isEmpty || isSearchedByServer { functions += deferred }
        if functions.isEmpty, let hosted, root["tool_choice"]?["type"]?.text != "none" {
            throw Self.refusal(hosted.path, hosted.type)
        }
    }

    private static let noParameters = WireValue.members(["type": .string("object"), "properties": .members([:])])

    private static func refusal(_ path: String, _ type: String) -> RoutingFailure {
        .untranslatable(path, "the tool \(type.prefix(100)) runs at Anthropic, not here; tools that you run yourself work")
    }

    private static func function(_ name: String, _ tool: WireValue, _ schema: WireValue) -> WireValue {
        var function = [WirePair("name", .string(name))]
        if let description = tool["description"]?.text { function.append(WirePair("description", .string(description))) }
        function.append(WirePair("parameters", schema))
        if let strict = tool["strict"]?.truth { function.append(WirePair("strict", .bool(strict))) }
        return .members(["type": .string("function"), "function": .dictionary(function)])
    }

    /// The input schema of an Anthropic-defined tool that the client runs. Anthropic's models know these schemas; others need them.
    private static func clientTool(_ type: String) -> WireValue? {
        clientTools.first { type.hasPrefix($0.key) }?.value
    }

    private static let clientTools: KeyValuePairs<String, WireValue> = [
        "bash_2": schema(["command": "string", "restart": "boolean"], required: []),
        "text_editor_": schema(fileFields, commands: ["view", "create", "str_replace", "insert"]),
        "memory_": schema(
            fileFields + [("old_path", "string"), ("new_path", "string")],
            commands: ["view", "create", "str_replace", "insert", "delete", "rename"]),
    ]

    private static let fileFields = [
        ("path", "string"), ("view_range", "array"), ("file_text", "string"), ("old_str", "string"), ("new_str", "string"),
        ("insert_line", "integer"), ("insert_text", "string"),
    ]

    private static func schema(_ fields: KeyValuePairs<String, String>, required: [String]) -> WireValue {
        schema(fields.map { WirePair($0.key, .members(["type": .string($0.value)])) }, required)
    }

    private static func schema(_ fields: [(String, String)], commands: [String]) -> WireValue {
        let command = WireValue.members(["type": .string("string"), "enum": .list(commands.map { .string($0) })])
        let others = fields.map { name, type in
            let items: [WirePair] =
                type == "array" ? [WirePair("items", .members(["type": .string("integer")]))] : []
            return WirePair(name, .dictionary([WirePair("type", .string(type))] + items))
        }
        return schema([WirePair("command", command)] + others, ["command"])
    }

    private static func schema(_ properties: [WirePair], _ required: [String]) -> WireValue {
        .members([
            "type": .string("object"), "properties": .dictionary(properties),
            "required": .list(required.map { .string($0) }),
        ])
    }
}

/// Tools that became callable in the course of a conversation.
struct LoadedTools {
    var names: Set<String> = []
    /// Tool definitions, each in the format of a `tools` entry.
    var definitions: [WireValue] = []
}
