import Base

/// Gives the messages of a chat roles and an order that strict chat templates take.
///
/// Many templates take one system message, at the beginning, no developer messages, and users and assistants in turn. Instructions that
/// come later are folded into the message beside them, as vLLM does for `/v1/messages`
/// (`vllm/entrypoints/anthropic/inline_system.py`). Moved to the beginning, they would change how the prompt begins with every turn, and
/// the server's prefix cache would be of no use.
struct ChatOrder {
    private var messages: [WireValue] = []
    /// Instructions behind an assistant's message: they go to the results of its tool calls, or to the user's next message.
    private var held = ""

    static func strict(_ messages: [WireValue]) -> [WireValue] {
        var order = ChatOrder()
        let leading = messages.prefix(while: isInstruction)
        if leading.count == 1, leading[0]["role"]?.text == "system" {
            order.messages.append(leading[0])
        } else if !leading.isEmpty {
            let text = leading.reduce("") { joined($0, Self.text(of: $1)) }
            order.messages.append(.members(["role": .string("system"), "content": .string(text)]))
        }
        for message in messages.dropFirst(leading.count) { order.add(message) }
        order.settle()
        return order.messages
    }

    private static func isInstruction(_ message: WireValue) -> Bool {
        ["system", "developer"].contains(message["role"]?.text)
    }

    private var lastRole: String? { messages.last?["role"]?.text }

    private mutating func add(_ message: WireValue) {
        switch message["role"]?.text {
        case "system", "developer":
            let text = Self.text(of: message)
            if held.isEmpty, lastRole == "user" || lastRole == "tool" {
                addToLast(.string(text))
            } else {
                held = Self.joined(held, text)
            }
        case "user":
            if lastRole == "tool" { settle() }
            var message = message
            if !held.isEmpty {
                message = message.with("content", Self.joined(.string(held), message["content"] ?? .null))
                held = ""
            }
            if lastRole == "user", message["name"] == nil, messages.last?["name"] == nil {
                addToLast(message["content"] ?? .null)
            } else {
                messages.append(message)
            }
        case "assistant":
            settle()
            addAssistant(message)
        default: messages.append(message)
        }
    }

    /// Puts instructions where no other message will take them.
    private mutating func settle() {
        guard !held.isEmpty else { return }
        // A user's message behind results would make many templates forget what the model thought before them.
        if lastRole == "tool" {
            addToLast(.string(held))
        } else {
            messages.append(.members(["role": .string("user"), "content": .string(held)]))
        }
        held = ""
    }

    private mutating func addAssistant(_ message: WireValue) {
        var message = message
        if let calls = message["tool_calls"]?.items {
            message = message.with("tool_calls", .list(calls.map(Self.withArguments)))
        }
        let apart = ["reasoning_content", "reasoning", "name", "refusal"]
        if lastRole == "assistant", let last = messages.last, last["tool_calls"]?.items?.isEmpty != false,
            apart.allSatisfy({ last[$0] == nil && message[$0] == nil })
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

    /// Two contents as one. Texts that meet become one text: some templates put nothing between the parts of a message.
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
