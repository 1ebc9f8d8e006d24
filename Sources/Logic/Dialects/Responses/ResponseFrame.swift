import Base

/// What all response objects of one request share: the ids, and the request's settings echoed back.
struct ResponseFrame {
    /// The settings to echo. They are kept as text, so that the parsed request can be released.
    private let request: WireValue
    /// The size of the settings.
    let bytes: Int
    let reasoning: ReasoningOptions
    /// The stem of the response's id and of its items' ids.
    let name: String
    /// Seconds since 1970.
    let createdAt: UInt64
    var turn = TurnContext()

    private static let echoed = [
        "instructions", "max_output_tokens", "max_tool_calls", "model", "parallel_tool_calls", "prompt_cache_key",
        "prompt_cache_retention", "safety_identifier", "service_tier", "temperature", "tool_choice", "tools", "top_logprobs",
        "top_p", "user", "metadata", "presence_penalty", "frequency_penalty",
    ]

    init(request: WireValue, name: String, createdAt: UInt64) {
        var settings = Self.echoed.map { WirePair($0, request[$0] ?? .null) }
        for (object, member) in [
            ("reasoning", "effort"), ("reasoning", "summary"), ("text", "format"), ("text", "verbosity"),
        ] {
            settings.append(WirePair(member, request[object]?[member] ?? .null))
        }
        let texts = settings.filter { !$0.value.isNull }.map {
            (
                $0.name,
                $0.name == "tools" ? Self.completedJSON(ofTools: $0.value) : WireJSON.copy(of: Self.completed($0)).text
            )
        }
        self.request = .dictionary(texts.map { WirePair($0, .literal($1)) })
        bytes = texts.reduce(0) { $0 + $1.1.utf8.count }
        reasoning = ReasoningOptions(request)
        self.name = name
        self.createdAt = createdAt
    }

    /// A setting with the members that a request may leave out, and that the Open Responses specification requires in a response.
    private static func completed(_ setting: WirePair) -> WireValue {
        let value = setting.value
        switch setting.name {
        case "format" where value["type"]?.text == "json_schema":
            return value.filling([
                "name": .string(""), "description": .null, "schema": .members([:]), "strict": .bool(false),
            ])
        case "tool_choice" where value["type"]?.text == "allowed_tools": return value.filling(["mode": .string("auto")])
        default: return value
        }
    }

    private static let requiredFunctionMembers = ["description", "parameters", "strict"]

    /// The same for the functions among the tools. Those are large, so their text is edited in place.
    private static func completedJSON(ofTools tools: WireValue) -> String {
        var text = TextBuffer()
        text.append("[")
        for (index, tool) in (tools.items ?? []).enumerated() {
            if index > 0 { text.append(",") }
            text.append(copying: tool)
            guard tool["type"]?.text == "function" else { continue }
            for name in requiredFunctionMembers where tool[name] == nil {
                // In place of the closing brace.
                text.removeLast()
                text.append(",")
                text.append(json: name)
                text.append(":null}")
            }
        }
        text.append("]")
        return text.text
    }

    var id: String { "resp_\(name)" }

    enum Status: String {
        case inProgress = "in_progress"
        case completed, incomplete, failed
    }

    /// - Parameters:
    ///   - model: The server's name for the model; nil uses the request's.
    ///   - reason: Why the response is incomplete.
    ///   - error: Why the response failed.
    func object(
        _ status: Status, model: String?, output: [WireValue] = [], usage: WireValue = .null, reason: String? = nil,
        error: WireValue = .null, endedAt: UInt64? = nil
    ) -> WireValue {
        .members([
            "id": .string(id), "object": .string("response"), "created_at": .integer(Int64(clamping: createdAt)),
            "status": .string(status.rawValue), "background": .bool(false),
            "completed_at": endedAt.map { .integer(Int64(clamping: $0)) } ?? .null, "error": error,
            "incomplete_details": reason.map { .members(["reason": .string($0)]) } ?? .null,
            "instructions": requested("instructions"), "max_output_tokens": requested("max_output_tokens"),
            "max_tool_calls": requested("max_tool_calls"), "model": model.map { .string($0) } ?? requested("model"),
            "output": .list(output), "parallel_tool_calls": requested("parallel_tool_calls", .bool(true)),
            "previous_response_id": .null, "prompt_cache_key": requested("prompt_cache_key"),
            "prompt_cache_retention": requested("prompt_cache_retention"),
            "reasoning": .members(["effort": requested("effort"), "summary": requested("summary")]),
            "safety_identifier": requested("safety_identifier"),
            "service_tier": requested("service_tier", .string("default")),
            "store": .bool(false), "temperature": requested("temperature", .integer(1)), "text": text,
            "presence_penalty": requested("presence_penalty", .integer(0)),
            "frequency_penalty": requested("frequency_penalty", .integer(0)),
            "tool_choice": requested("tool_choice", .string("auto")), "tools": requested("tools", .list([])),
            "top_logprobs": requested("top_logprobs", .integer(0)), "top_p": requested("top_p", .integer(1)),
            // Regardless of the request: a prompt that is too long is rejected, never truncated.
            "truncation": .string("disabled"), "usage": usage, "user": requested("user"),
            "metadata": requested("metadata", .members([:])),
        ])
    }

    private var text: WireValue {
        let text = WireValue.members(["format": requested("format", .members(["type": .string("text")]))])
        return request["verbosity"].map { text.with("verbosity", $0) } ?? text
    }

    /// A chat completion's probability of a token. Servers leave out lists that the Responses API requires.
    static func logprob(_ chat: WireValue) -> WireValue {
        func withBytes(_ entry: WireValue) -> WireValue { entry.filling(["bytes": .list([])]) }
        return withBytes(chat).with("top_logprobs", .list((chat["top_logprobs"]?.items ?? []).map(withBytes)))
    }

    private func requested(_ name: String, _ otherwise: WireValue = .null) -> WireValue { request[name] ?? otherwise }

    /// Converts a chat completion's usage to the Responses API format.
    static func usage(_ chat: WireValue) -> WireValue {
        func count(_ value: WireValue?) -> WireValue { .integer(Int64(max(0, value?.integer ?? 0))) }
        let prompt = chat["prompt_tokens_details"]
        let total = (chat["prompt_tokens"]?.integer ?? 0).addingReportingOverflow(chat["completion_tokens"]?.integer ?? 0)
        return .members([
            "input_tokens": count(chat["prompt_tokens"]),
            "input_tokens_details": .members([
                "cached_tokens": count(prompt?["cached_tokens"]), "cache_write_tokens": count(prompt?["cache_write_tokens"]),
            ]),
            "output_tokens": count(chat["completion_tokens"]),
            "output_tokens_details": .members([
                "reasoning_tokens": count(chat["completion_tokens_details"]?["reasoning_tokens"])
            ]),
            "total_tokens": count(chat["total_tokens"] ?? .integer(Int64(total.partialValue))),
        ])
    }
}

extension WireValue {
    /// The object with these members in place of those that are missing or null.
    fileprivate func filling(_ members: KeyValuePairs<String, WireValue>) -> WireValue {
        members.reduce(self) { self[$1.key]?.isNull == false ? $0 : $0.with($1.key, $1.value) }
    }
}
