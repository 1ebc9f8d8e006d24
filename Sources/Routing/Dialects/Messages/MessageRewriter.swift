import Base

/// Makes a message of Anthropic's API out of a chat completion, whole or streamed.
final class MessageRewriter: AnswerRewriter {
    private let head: MessageHead
    private var stream: MessageStream
    private(set) var fault: String?

    init(_ head: MessageHead) {
        self.head = head
        stream = MessageStream(head)
    }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { stream.take(events, into: &output) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard let chat = try? WireJSON.parse(body), let choice = chat["choices"]?.items?.first,
            let said = choice["message"], said.pairs != nil
        else { return fail("the server's answer is no chat completion") }
        if MessageStop.isAborted(choice) { return fail("the server aborted its answer") }
        let calls = said["tool_calls"]?.items ?? []
        var content: [WireValue] = []
        if let reasoning = said.reasoning {
            content.append(
                .members(["type": .string("thinking"), "thinking": .string(reasoning), "signature": .string("")]))
        }
        // Clients read the first block, be it empty.
        if let text = said.said.map(head.withoutRepetition) ?? (calls.isEmpty && content.isEmpty ? "" : nil) {
            content.append(.members(["type": .string("text"), "text": .string(text)]))
        }
        for (index, call) in calls.enumerated() {
            content.append(
                .members([
                    "type": .string("tool_use"), "id": .string(call["id"]?.text ?? "toolu_\(head.id.dropFirst(4))_\(index)"),
                    "name": call["function"]?["name"] ?? .string(""),
                    "input": ToolArguments.object(call["function"]?["arguments"]),
                ]))
        }
        let stop = MessageStop(choice, callsTools: !calls.isEmpty, stopSequences: head.stopSequences)
        let usage = MessageUsage(chat["usage"]) ?? MessageUsage(input: head.promptTokens, output: 0)
        return head.message(content, stop: stop, usage: usage, of: chat).json
    }

    private func fail(_ why: String) -> [UInt8] {
        fault = why
        return Self.unreadable(why)
    }

    /// Stands in place of an answer that cannot be put into other words.
    static func unreadable(_ why: String) -> [UInt8] {
        Array(Dialect.anthropic.error(status: 502, type: "", code: "upstream_error", parameter: nil, message: why).utf8)
    }
}

extension WireValue {
    /// What the model thought, in a message or a piece of one of a chat completion; nil where that is nothing.
    var reasoning: String? {
        [self["reasoning_content"]?.text, self["reasoning"]?.text].lazy.compactMap(\.self).first { !$0.isEmpty }
    }

    /// What it said, likewise; of a model that declines, its refusal.
    var said: String? { [self["content"]?.text, self["refusal"]?.text].lazy.compactMap(\.self).first { !$0.isEmpty } }
}
