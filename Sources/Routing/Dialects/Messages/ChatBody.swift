import Base

/// The body for chat completions that says what one for Anthropic's Messages API does.
///
/// What chat completions cannot say is refused by its name where it is asked for, rather than left out: an answer to half a question looks
/// like a whole one. Fields that are neither's pass as they are: inference servers have many of their own.
struct ChatBody {
    private var made: [WirePair] = []
    private var passed: [WirePair] = []
    private let server: ServerTraits
    /// What could be said otherwise.
    private(set) var alternatives: LearnedRefusals.Kinds = []
    /// As `MessageHead.repeatedText`.
    private(set) var repeatedText = ""
    /// Of the prompt, roughly.
    private(set) var promptTokens = 0

    /// Fields that make no difference to what is answered, or only to how Anthropic runs, checks and bills it. Some hold data of the client's
    /// machine, which go no further.
    static let dropped: Set<String> = [
        "betas", "billing_policy", "cache_control", "context_management", "diagnostics", "fallback_credit_token",
        "fallbacks",
        "inference_geo", "metadata", "safeguards", "speed", "thinking", "thread", "user_profile_id", "workspace_id",
    ]

    init(_ root: WireValue, _ server: ServerTraits) throws(RoutingFailure) {
        self.server = server
        guard let messages = root["messages"]?.items else { throw .unsaid("messages", "a list should be here") }
        var turns = ChatTurns(takesImages: server.takesImages)
        if let system = root["system"], !system.isNull { try turns.addSystem(system, "system") }
        for (index, message) in messages.enumerated() { try turns.add(message, "messages.\(index)") }
        if turns.hasResultImages { alternatives.insert(.images) }
        set("messages", .list(ChatOrder.strict(turns.list)))
        if turns.endsWithAssistant {
            goOn()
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
        if let user = root["metadata"]?["user_id"]?.text, !Self.namesMachine(user) { set("user", .string(user)) }
        // A model that can think does so unasked, and few servers can be told how much. Its own template knows how not to.
        if root["thinking"]?["type"]?.text == "disabled", root["chat_template_kwargs"] == nil {
            set("chat_template_kwargs", .members(["enable_thinking": .bool(false), "thinking": .bool(false)]))
        }
        promptTokens = PromptEstimate.tokens(in: .list(turns.list + tools.functions))
        limitTokens()
    }

    /// Claude Code's name for a user tells the device, the account and the session.
    private static func namesMachine(_ user: String) -> Bool { user.hasPrefix("{") || user.contains("_account_") }

    /// As JSON.
    var bytes: [UInt8] {
        let names = Set(made.compactMap(\.key.text))
        let rest = passed.filter { pair in pair.key.text.map { !names.contains($0) } ?? false }
        return WireValue.dictionary(made + rest).json
    }

    mutating func set(_ name: String, _ value: WireValue) {
        remove(name)
        made.append(WirePair(name, value))
    }

    mutating func remove(_ name: String) {
        made.removeAll { $0.key.text == name }
        passed.removeAll { $0.key.text == name }
    }

    private mutating func take(_ name: String, _ value: WireValue, _ tools: MessagesTools) throws(RoutingFailure) {
        if value.isNull { return }
        switch name {
        case "stop_sequences": set("stop", value)
        case "stream":
            set("stream", value)
            // The last event but one has the usage.
            if value.truth == true { set("stream_options", .members(["include_usage": .bool(true)])) }
        case "tool_choice": if !tools.functions.isEmpty { set(toolChoice: value) }
        // Servers refuse it where there are no tools.
        case "parallel_tool_calls" where tools.functions.isEmpty: break
        case "output_config":
            if let format = value["format"] { set(format: format) }
            if let effort = value["effort"]?.text { set(effort: effort) }
        case "output_format": set(format: value)
        case "service_tier":
            if value.text != "auto" { set(name, value.text == "standard_only" ? .string("default") : value) }
        case "container", "mcp_servers":
            // They are for tools that run at Anthropic, which are left out where there are others.
            guard value.items?.isEmpty == true || !tools.functions.isEmpty else {
                throw .unsaid(name, "the server of this model has none")
            }
        case "compaction":
            throw .unsaid(name, "conversations are not compacted here; ask the model for a summary instead")
        default: passed.append(WirePair(name, value))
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
        set("reasoning_effort", .string(isHigh && !server.takesHighEfforts ? "high" : effort))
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

    /// The answer is begun already: it is to be continued.
    private mutating func goOn() {
        guard server.prefix == .fields else { return }
        set("continue_final_message", .bool(true))
        set("add_generation_prompt", .bool(false))
    }

    /// Tokens for an answer below which the server says itself what is left: an estimate of the prompt may be far off.
    private static let sureTokens = 8192

    /// Anthropic's clients must name a limit, and name the most that any model has: what does not fit is lowered to what the context has left.
    private mutating func limitTokens() {
        guard let most = passed.first(where: { $0.key.text == "max_tokens" })?.value.integer else { return }
        alternatives.insert(.tokenLimit)
        if server.choosesTokenLimit { return remove("max_tokens") }
        guard let context = server.contextTokens, most > context - promptTokens else { return }
        if context - promptTokens >= Self.sureTokens {
            set("max_tokens", .integer(Int64(context - promptTokens)))
        } else {
            remove("max_tokens")
        }
    }
}

extension RoutingFailure {
    /// What chat completions cannot say, or what is not as the Messages API has it.
    ///
    /// - Parameter place: as Anthropic names it: `messages.0.content.1`.
    static func unsaid(_ place: String, _ why: String) -> RoutingFailure {
        RoutingFailure(.unsupported, status: 400, "\(place): \(why)")
    }
}
