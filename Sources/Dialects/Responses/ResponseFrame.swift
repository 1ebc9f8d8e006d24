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

    private static let echoed = [
        "instructions", "max_output_tokens", "max_tool_calls", "model", "parallel_tool_calls", "prompt_cache_key",
        "prompt_cache_retention", "safety_identifier", "service_tier", "temperature", "tool_choice", "tools", "top_logprobs",
        "top_p", "user", "metadata",
    ]

    init(request: WireValue, name: String, createdAt: UInt64) {
        var settings = Self.echoed.map { WirePair($0, request[$0] ?? .null) }
        for (object, member) in [
            ("reasoning", "effort"), ("reasoning", "summary"), ("text", "format"), ("text", "verbosity"),
        ] {
            settings.append(WirePair(member, request[object]?[member] ?? .null))
        }
        let texts = settings.filter { !$0.value.isNull }.map { ($0.name, WireJSON.copy(of: $0.value).text) }
        self.request = .dictionary(texts.map { WirePair($0, .literal($1)) })
        bytes = texts.reduce(0) { $0 + $1.1.utf8.count }
        reasoning = ReasoningOptions(request)
        self.name = name
        self.createdAt = createdAt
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
            "store": .bool(false), "temperature": requested("temperature"),
            "text": .members([
                "format": requested("format", .members(["type": .string("text")])), "verbosity": requested("verbosity"),
            ]),
            "tool_choice": requested("tool_choice", .string("auto")), "tools": requested("tools", .list([])),
            "top_logprobs": requested("top_logprobs", .integer(0)), "top_p": requested("top_p"),
            // Regardless of the request: a prompt that is too long is rejected, never truncated.
            "truncation": .string("disabled"), "usage": usage, "user": requested("user"),
            "metadata": requested("metadata", .members([:])),
        ])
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
