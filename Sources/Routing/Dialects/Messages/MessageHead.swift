import Base

/// What a message has beside what it says.
struct MessageHead {
    let id: String
    /// As the client named it.
    let model: String
    let stopSequences: [String]
    /// Of the prompt, roughly: what a stream begins with, as servers tell the number at its end.
    var promptTokens = 0
    /// The assistant's message that is continued, where the server may say it again at the beginning of its answer, as llama.cpp does.
    var repeatedText = ""

    /// The first text of an answer without `repeatedText`: clients append the answer to that themselves.
    func withoutRepetition(_ text: String) -> String {
        guard text.utf8.starts(with: repeatedText.utf8) else { return text }
        return String(decoding: text.utf8.dropFirst(repeatedText.utf8.count), as: UTF8.self)
    }

    /// A message (`type: message`).
    ///
    /// - Parameters:
    ///   - chat: the chat completion, or a piece of it, for what the server says of itself.
    ///   - stop: nil: it has not ended.
    func message(_ content: [WireValue], stop: MessageStop?, usage: MessageUsage, of chat: WireValue) -> WireValue {
        var members: [WirePair] = [
            WirePair("id", .string(id)), WirePair("type", .string("message")), WirePair("role", .string("assistant")),
            WirePair("model", .string(model)), WirePair("content", .list(content)),
            WirePair("stop_reason", stop.map { .string($0.reason) } ?? .null),
            WirePair("stop_sequence", stop?.sequence.map { .string($0) } ?? .null), WirePair("usage", usage.value),
        ]
        // A simulated server says there that it is one.
        if let fingerprint = chat["system_fingerprint"]?.text {
            members.append(WirePair("system_fingerprint", .string(fingerprint)))
        }
        return .dictionary(members)
    }
}

/// Why a message ended.
struct MessageStop: Equatable {
    var reason: String
    /// The client's own that ended it.
    var sequence: String?

    /// Whether the server gave up on an answer, which must not look whole.
    static func isAborted(_ choice: WireValue) -> Bool { ["abort", "error"].contains(choice["finish_reason"]?.text) }

    /// - Parameters:
    ///   - choice: of a chat completion, with its `finish_reason`.
    ///   - callsTools: some tool was called: where a request names the tool, servers say `stop` of it.
    init(_ choice: WireValue, callsTools: Bool, stopSequences: [String]) {
        switch choice["finish_reason"]?.text {
        case "length": reason = "max_tokens"
        case "content_filter": reason = "refusal"
        case "tool_calls", "function_call": reason = "tool_use"
        case _ where callsTools: reason = "tool_use"
        default:
            // vLLM and SGLang tell which string it was, each in its own field.
            sequence = (choice["stop_reason"]?.text ?? choice["matched_stop"]?.text).flatMap { said in
                stopSequences.first { $0 == said }
            }
            reason = sequence == nil ? "end_turn" : "stop_sequence"
        }
    }
}

/// Tokens as Anthropic counts them: those of the prompt that were in a cache stand apart.
struct MessageUsage: Equatable {
    var input = 0
    var cached = 0
    var output = 0

    init() {}

    init(input: Int, output: Int) {
        self.input = input
        self.output = output
    }

    /// - Parameter usage: of a chat completion; nil where it has none.
    init?(_ usage: WireValue?) {
        guard let usage, let prompt = usage["prompt_tokens"]?.integer, prompt >= 0 else { return nil }
        cached = min(max(usage["prompt_tokens_details"]?["cached_tokens"]?.integer ?? 0, 0), prompt)
        input = prompt - cached
        output = max(usage["completion_tokens"]?.integer ?? 0, 0)
    }

    var value: WireValue {
        .members([
            "input_tokens": .integer(Int64(input)), "cache_creation_input_tokens": .integer(0),
            "cache_read_input_tokens": .integer(Int64(cached)), "output_tokens": .integer(Int64(output)),
        ])
    }
}
