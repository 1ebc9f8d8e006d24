import Base

/// Normalizes the roles and order of chat messages for strict chat templates.
///
/// Many templates require a single system message at the start, no developer messages, and alternating user and assistant turns. Later
/// instructions are merged into the adjacent message, as vLLM does for `/v1/messages` (`vllm/entrypoints/anthropic/inline_system.py`). Moving
/// them to the start would change the prompt's prefix on every turn and defeat the server's prefix cache.
struct ChatNormalizer {
    private var messages: [WireValue] = []
    /// Instructions that follow an assistant message. They are merged into its tool results or the next user message.
    private var pendingInstructions = ""

    static func strict(_ messages: [WireValue]) -> [WireValue] {
        var normalizer = ChatNormalizer()
        let leading = messages.prefix(while: isInstruction)
        if leading.count == 1, leading[0]["role"]?.text == "system" {
            normalizer.messages.append(leading[0])
        } else if !leading.isEmpty {
            let text = leading.reduce("") { joined($0, Self.text(of: $1)) }
            normalizer.messages.append(.members(["role": .string("system"), "content": .string(text)]))
        }
        for message in messages.dropFirst(leading.count) { normalizer.add(message) }
        normalizer.flushInstructions()
        return normalizer.messages
    }

    private static func isInstruction(_ message: WireValue) -> Bool {
        ["system", "developer"].contains(message["role"]?.text)
    }

    private var lastRole: String? { messages.last?["role"]?.text }

    private mutating func add(_ message: WireValue) {
        switch message["role"]?.text {
        case "system", "developer":
            let text = Self.text(of: message)
            if pendingInstructions.isEmpty, lastRole == "user" || lastRole == "tool" {
                addToLast(.string(text))
            } else {
                pendingInstructions = Self.joined(pendingInstructions, text)
            }
        case "user":
            if lastRole == "tool" { flushInstructions() }
            var message = message
            if !pendingInstructions.isEmpty {
                message = message.with("content", Self.joined(.string(pendingInstructions), message["content"] ?? .null))
                pendingInstructions = ""
            }
            if lastRole == "user", message["name"] == nil, messages.last?["name"] == nil {
                addToLast(message["content"] ?? .null)
            } else {
                messages.append(message)
            }
        case "assistant":
            flushInstructions()
            addAssistant(message)
        default: messages.append(message)
        }
    }

    /// Emits pending instructions when no following message can take them.
    private mutating func flushInstructions() {
        guard !pendingInstructions.isEmpty else { return }
        // A user message after tool results would make many templates drop the model's earlier reasoning.
        if lastRole == "tool" {
            addToLast(.string(pendingInstructions))
        } else {
            messages.append(.members(["role": .string("user"), "content": .string(pendingInstructions)]))
        }
        pendingInstructions = ""
    }

    private mutating func addAssistant(_ message: WireValue) {
        var message = message
        if let calls = message["tool_calls"]?.items {
            message = message.with("tool_calls", .list(calls.map(Self.withArguments)))
        }
        let unmergeableFields = ["reasoning_content", "reasoning", "name", "refusal"]
        if lastRole == "assistant", let last = messages.last, last["tool_calls"]?.items?.isEmpty != false,
            unmergeableFields.allSatisfy({ last[$0] == nil && message[$0] == nil })
        {
            let content = Self.joined(last["content"] ?? .null, message["content"] ?? .null)
            messages[messages.count - 1] = message.with("content", content)
        } else {
            messages.append(message)
        }
    }

    private static func withArguments(_ call: WireValue) -> WireValue {
        guard let function = call["function"], function.pairs != nil else { return call }
        return call.with("function", function.with("arguments", .string(ToolArguments.text(function["arguments"]))))
    }

    private mutating func addToLast(_ content: WireValue) {
        guard let last = messages.last else { return }
        messages[messages.count - 1] = last.with("content", Self.joined(last["content"] ?? .null, content))
    }

    // MARK: Content

    private static func text(of message: WireValue) -> String {
        guard let parts = message["content"]?.items else { return message["content"]?.text ?? "" }
        return parts.reduce("") { joined($0, $1["text"]?.text ?? "") }
    }

    private static func joined(_ first: String, _ second: String) -> String {
        first.isEmpty || second.isEmpty ? first + second : first + "\n\n" + second
    }

    /// Concatenates two contents. Adjacent texts are merged, because some templates put no separator between the parts of a message.
    private static func joined(_ first: WireValue, _ second: WireValue) -> WireValue {
        if first.isNull || first.text == "" { return second }
        if second.isNull || second.text == "" { return first }
        if let one = first.text, let other = second.text { return .string(joined(one, other)) }
        var parts = Self.parts(first)
        var more = Self.parts(second)[...]
        if let last = parts.last, let text = last["text"]?.text, let next = more.first?["text"]?.text {
            parts[parts.count - 1] = last.with("text", .string(joined(text, next)))
            more.removeFirst()
        }
        return .list(parts + more)
    }

    private static func parts(_ content: WireValue) -> [WireValue] {
        content.items ?? [.members(["type": .string("text"), "text": content])]
    }
}
