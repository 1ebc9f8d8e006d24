import Base

/// What every response object of one request has in common: its names, and the request's settings said back.
struct ResponseFrame {
    let request: WireValue
    /// What its id and those of its items end with.
    let name: String
    /// Seconds since 1970.
    let createdAt: UInt64

    var id: String { "resp_\(name)" }

    enum Status: String {
        case inProgress = "in_progress"
        case completed, incomplete, failed
    }

    /// - Parameters:
    ///   - model: as the server names it; nil: as the request does.
    ///   - reason: why it is incomplete.
    ///   - error: why it failed.
    func object(
        _ status: Status, model: String?, output: [WireValue] = [], usage: WireValue = .null, reason: String? = nil,
        error: WireValue = .null, endedAt: UInt64? = nil
    ) -> WireValue {
        let text = request["text"]
        let reasoning = request["reasoning"]
        return .members([
            "id": .string(id), "object": .string("response"), "created_at": .integer(Int64(clamping: createdAt)),
            "status": .string(status.rawValue), "background": .bool(false),
            "completed_at": endedAt.map { .integer(Int64(clamping: $0)) } ?? .null, "error": error,
            "incomplete_details": reason.map { .members(["reason": .string($0)]) } ?? .null,
            "instructions": told("instructions"), "max_output_tokens": told("max_output_tokens"),
            "max_tool_calls": told("max_tool_calls"), "model": model.map { .string($0) } ?? told("model"),
            "output": .list(output), "parallel_tool_calls": told("parallel_tool_calls", .bool(true)),
            "previous_response_id": .null, "prompt_cache_key": told("prompt_cache_key"),
            "prompt_cache_retention": told("prompt_cache_retention"),
            "reasoning": .members([
                "effort": reasoning?["effort"] ?? .null, "summary": reasoning?["summary"] ?? .null,
            ]),
            "safety_identifier": told("safety_identifier"), "service_tier": told("service_tier", .string("default")),
            "store": .bool(false), "temperature": told("temperature"),
            "text": .members([
                "format": text?["format"] ?? .members(["type": .string("text")]), "verbosity": text?["verbosity"] ?? .null,
            ]),
            "tool_choice": told("tool_choice", .string("auto")), "tools": told("tools", .list([])),
            "top_logprobs": told("top_logprobs", .integer(0)), "top_p": told("top_p"),
            // Whatever was asked for: a prompt that is too long is refused, never cut.
            "truncation": .string("disabled"), "usage": usage, "user": told("user"),
            "metadata": told("metadata", .members([:])),
        ])
    }

    private func told(_ name: String, _ otherwise: WireValue = .null) -> WireValue {
        guard let value = request[name], !value.isNull else { return otherwise }
        return value
    }

    /// A chat's usage as the responses route has it.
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
