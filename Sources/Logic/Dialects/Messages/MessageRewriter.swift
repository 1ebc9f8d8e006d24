import Base

/// Converts a chat completion, streamed or not, into an Anthropic message.
final class MessageRewriter: ResponseRewriter {
    private let head: MessageHead
    private var stream: MessageStream
    private(set) var fault: String?

    init(_ head: MessageHead) {
        self.head = head
        stream = MessageStream(head)
    }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { stream.take(events, into: &output) }

    var heldBytes: Int { head.repeatedText.utf8.count + stream.bufferedBytes }

    func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int { events.ifLast(stream.bufferedBytes) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        let received = (try? WireJSON.parse(body, limits: .response)) ?? .null
        guard let chat = ContentParts.joined(in: received) else { return fail(ContentParts.unknownPartMessage) }
        guard let choice = chat["choices"]?.items?.first, let message = choice["message"], message.pairs != nil else {
            return fail("the server's response is not a chat completion")
        }
        if MessageStop.isAborted(choice) { return fail("the server aborted its response") }
        var usage = MessageUsage(chat["usage"]) ?? MessageUsage(input: head.promptTokens, output: 0)
        if head.hidesOutput {
            usage.output = 0
            return head.message([], stop: .atLimit, usage: usage, of: chat).json
        }
        let calls = message["tool_calls"]?.items ?? []
        var content: [WireValue] = []
        if let reasoning = message.reasoning {
            content.append(
                .members([
                    "type": .string("thinking"), "thinking": .string(head.hidesThinking ? "" : reasoning),
                    "signature": .string(Thought.token(head.hidesThinking ? reasoning : "")),
                ]))
        }
        // Clients read the first block, so emit one even if it is empty.
        if let text = message.contentText.map(head.withoutRepetition) ?? (calls.isEmpty && content.isEmpty ? "" : nil) {
            content.append(.members(["type": .string("text"), "text": .string(text)]))
        }
        var callIDs = head.turn.callIDs
        for (index, call) in calls.enumerated() {
            content.append(
                .members([
                    "type": .string("tool_use"),
                    "id": .string(
                        CallSignature.signedID(
                            callIDs.claim(call["id"]?.text) ?? "toolu_\(head.id.dropFirst(4))_\(index)", of: call)),
                    "name": call["function"]?["name"] ?? .string(""),
                    "input": ToolArguments.object(call["function"]?["arguments"]),
                ]))
        }
        let lastArguments = calls.last?["function"]?["arguments"]?.text
        let isCut = head.isAtLimit(usage) && lastArguments.map(ArgumentsProgress.isComplete) == false
        var stop = isCut ? .atLimit : MessageStop(choice, callsTools: !calls.isEmpty, stopSequences: head.stopSequences)
        if message.isRefusal { stop = .refusal }
        return head.message(content, stop: stop, usage: usage, of: chat).json
    }

    private func fail(_ message: String) -> [UInt8] {
        fault = message
        return Self.unreadable(message)
    }

    /// The error body that replaces a response which cannot be translated.
    static func unreadable(_ message: String) -> [UInt8] {
        Array(Dialect.anthropic.error(status: 502, type: "", code: "upstream_error", parameter: nil, message: message).utf8)
    }
}

extension WireValue {
    /// The reasoning in a chat completion's message or delta; nil if it is empty.
    package var reasoning: String? {
        nonEmptyText("reasoning_content") ?? nonEmptyText("reasoning")
    }

    /// The text of a chat completion's message or delta, or the model's refusal; nil if it is empty.
    var contentText: String? {
        nonEmptyText("content") ?? nonEmptyText("refusal")
    }

    var isRefusal: Bool { nonEmptyText("refusal") != nil }

    private func nonEmptyText(_ name: String) -> String? { self[name]?.text.flatMap { $0.isEmpty ? nil : $0 } }
}

/// The metadata of a message.
struct MessageHead {
    let id: String
    /// The model name that the client sent.
    let model: String
    let stopSequences: [String]
    /// Estimated prompt tokens, reported at the start of a stream because servers give the count only at its end.
    var promptTokens = 0
    /// The assistant message being continued, if the server may repeat it at the start of its response, as llama.cpp does.
    var repeatedText = ""
    /// Whether the client wants thoughts only in their signatures.
    var hidesThinking = false
    /// Whether the client has asked for 0 tokens.
    var hidesOutput = false
    var turn = TurnContext()

    func isAtLimit(_ usage: MessageUsage) -> Bool { turn.isAtLimit(input: usage.input + usage.cached, output: usage.output) }

    /// Strips `repeatedText` from the first text of a response, because clients append the response to it themselves.
    func withoutRepetition(_ text: String) -> String {
        guard text.utf8.starts(with: repeatedText.utf8) else { return text }
        return String(decoding: text.utf8.dropFirst(repeatedText.utf8.count), as: UTF8.self)
    }

    /// Builds a message (`type: message`).
    ///
    /// - Parameters:
    ///   - chat: The chat completion or one of its chunks, for the server's fingerprint.
    ///   - stop: nil if the message has not ended.
    func message(_ content: [WireValue], stop: MessageStop?, usage: MessageUsage, of chat: WireValue) -> WireValue {
        var members: [WirePair] = [
            WirePair("id", .string(id)), WirePair("type", .string("message")), WirePair("role", .string("assistant")),
            WirePair("model", .string(model)), WirePair("content", .list(content)),
            WirePair("stop_reason", stop.map { .string($0.reason) } ?? .null),
            WirePair("stop_sequence", stop?.sequence.map { .string($0) } ?? .null), WirePair("usage", usage.value),
        ]
        // A simulated server identifies itself in this field.
        if let fingerprint = chat["system_fingerprint"]?.text {
            members.append(WirePair("system_fingerprint", .string(fingerprint)))
        }
        return .dictionary(members)
    }
}

/// Why a message ended.
struct MessageStop: Equatable {
    var reason: String
    /// The client's stop sequence that ended the message.
    var sequence: String?

    static let atLimit = MessageStop(.members(["finish_reason": .string("length")]), callsTools: false, stopSequences: [])
    static let refusal = MessageStop(
        .members(["finish_reason": .string("content_filter")]), callsTools: false, stopSequences: [])

    /// Whether the server aborted the response, which must then not look complete.
    static func isAborted(_ choice: WireValue) -> Bool { ["abort", "error"].contains(choice["finish_reason"]?.text) }

    /// - Parameters:
    ///   - choice: A chat completion choice with its `finish_reason`.
    ///   - callsTools: Whether a tool was called. Servers report `stop` if the request named the tool.
    init(_ choice: WireValue, callsTools: Bool, stopSequences: [String]) {
        switch choice["finish_reason"]?.text {
        case "length": reason = "max_tokens"
        case "content_filter": reason = "refusal"
        case "tool_calls", "function_call": reason = "tool_use"
        case _ where callsTools: reason = "tool_use"
        default:
            // vLLM and SGLang report the matched string, each in its own field.
            sequence = (choice["stop_reason"]?.text ?? choice["matched_stop"]?.text).flatMap { matched in
                stopSequences.first { $0 == matched }
            }
            reason = sequence == nil ? "end_turn" : "stop_sequence"
        }
    }
}

/// Token usage as Anthropic counts it: cached prompt tokens are separate from input tokens.
struct MessageUsage: Equatable {
    var input = 0
    var cached = 0
    var output = 0

    init() {}

    init(input: Int, output: Int) {
        self.input = input
        self.output = output
    }

    /// - Parameter usage: A chat completion's usage; nil if it has none.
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
