import Base

/// A request of the responses route, as chat completions has it.
struct ResponsesRequest {
    private let root: WireValue
    private let server: ServerTraits
    private var members: [WirePair] = []
    /// What could be said otherwise.
    private(set) var alternatives: LearnedRefusals.Kinds = []
    /// By the names that the model has for them.
    private(set) var tools: [String: ClientTool] = [:]

    init(_ root: WireValue, _ server: ServerTraits) throws(RoutingFailure) {
        self.root = root
        self.server = server
        try translate()
    }

    /// As chat completions has it.
    var chat: WireValue { .dictionary(members) }

    /// Members that are put into other words, that mean nothing to a server, that tell of the client's machine, or whose names chat
    /// completions has for something that is made here. All others go as they are: both routes have many in common, and servers have more.
    private static let own: Set<String> = [
        "model", "input", "instructions", "previous_response_id", "store", "background", "conversation", "prompt", "include",
        "truncation", "text", "reasoning", "tools", "tool_choice", "max_output_tokens", "max_tool_calls", "top_logprobs",
        "stream", "stream_options", "context_management", "messages", "response_format", "reasoning_effort", "verbosity",
        "logprobs", "max_tokens", "max_completion_tokens", "n", "functions", "function_call", "client_metadata",
    ]

    private mutating func put(_ name: String, _ value: WireValue?) {
        if let value, !value.isNull { members.append(WirePair(name, value)) }
    }

    private mutating func translate() throws(RoutingFailure) {
        if let prompt = root["prompt"], !prompt.isNull {
            throw ResponsesTranslation.refusal(
                "prompt", "prompts kept at OpenAI are not known here; send the text as `instructions` and `input`")
        }
        put("model", root["model"])
        let input = try ResponsesInput(root, takesImages: server.takesImages)
        if input.hasResultImages { alternatives.insert(.images) }
        put("messages", .list(input.messages))
        put("max_tokens", root["max_output_tokens"])
        put(effort: input.configuration["reasoning"]?["effort"] ?? root["reasoning"]?["effort"])
        put("verbosity", root["text"]?["verbosity"])
        put("response_format", try format(input.configuration["text"]?["format"] ?? root["text"]?["format"]))
        let tools = try ResponsesTools(root, added: input.addedTools)
        self.tools = tools.byName
        if !tools.functions.isEmpty { put("tools", .list(tools.functions)) }
        // Servers refuse a choice among nothing.
        if !tools.functions.isEmpty { put("tool_choice", tools.choice) }
        let logprobs = root["top_logprobs"]?.integer ?? 0
        let includes = root["include"]?.items?.contains { $0.text == "message.output_text.logprobs" } ?? false
        if logprobs > 0 || includes {
            put("logprobs", .bool(true))
            put("top_logprobs", .integer(Int64(logprobs)))
        }
        if root["stream"]?.truth == true {
            put("stream", .bool(true))
            put("stream_options", .members(["include_usage": .bool(true)]))
        }
        for pair in root.pairs ?? [] {
            guard let name = pair.key.text, !Self.own.contains(name) else { continue }
            if name == "parallel_tool_calls", tools.functions.isEmpty { continue }
            put(name, pair.value)
        }
    }

    private mutating func put(effort: WireValue?) {
        let isHigh = ["xhigh", "max"].contains(effort?.text)
        if isHigh { alternatives.insert(.highEfforts) }
        put("reasoning_effort", isHigh && !server.takesHighEfforts ? .string("high") : effort)
    }

    /// `text.format` as `response_format`; nil for plain text.
    private func format(_ format: WireValue?) throws(RoutingFailure) -> WireValue? {
        guard let format, !format.isNull else { return nil }
        switch format["type"]?.text {
        case "text": return nil
        case "json_object": return .members(["type": .string("json_object")])
        case "json_schema":
            return .members(["type": .string("json_schema"), "json_schema": format.without(["type"])])
        default:
            throw ResponsesTranslation.refusal(
                "text.format", "`text.format.type` is text, json_schema or json_object")
        }
    }
}
