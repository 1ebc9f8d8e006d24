import Base

/// Normalizes the roles and order of chat messages for strict chat templates.
///
/// Many templates require a single system message at the start, no developer messages, and alternating user and assistant turns. Later
/// instructions are merged into the adjacent message, as vLLM does for `/v1/messages` (`vllm/entrypoints/anthropic/inline_system.py`). Moving
/// them to the start would change the prompt's prefix on every turn and defeat the server's prefix cache.
package struct ChatNormalizer {
    /// The last message so far, to which the next may be added.
    private struct OpenMessage {
        /// Its members other than a merged content.
        var fields: WireValue
        var content: MergedContent
        let role: String?
        let hasName: Bool
        /// Whether it is an assistant message that another one can continue.
        let isUnfinished: Bool
        /// The members that hold its thought.
        let thought: [WirePair]

        init(_ message: WireValue) {
            fields = message
            content = MergedContent(message["content"] ?? .null)
            role = message["role"]?.text
            hasName = message["name"] != nil
            let hasOtherOutput = ["audio", "function_call"].contains { message[$0]?.isNull == false }
            let hasCalls = message["tool_calls"]?.items?.isEmpty == false
            isUnfinished = !hasName && message["refusal"] == nil && !hasCalls && !hasOtherOutput
            thought = ["reasoning_content", "reasoning"].compactMap { name in message[name].map { WirePair(name, $0) } }
        }

        var value: WireValue { content.isChanged ? fields.with("content", content.value) : fields }
    }

    private var messages: [WireValue] = []
    private var last: OpenMessage?
    /// Instructions that follow an assistant message. They are merged into its tool results or the next user message.
    private var pendingInstructions: EncodedText = ""

    package static func strict(_ messages: [WireValue]) -> [WireValue] {
        var normalizer = ChatNormalizer()
        let leading = messages.prefix(while: isInstruction)
        if leading.count == 1, leading[0]["role"]?.text == "system" {
            normalizer.append(OpenMessage(leading[0]))
        } else if !leading.isEmpty {
            let text = leading.reduce(into: EncodedText("")) { $0.appendParagraph(Self.text(of: $1)) }
            normalizer.append(OpenMessage(.members(["role": .string("system"), "content": .encoded(text)])))
        }
        for message in messages.dropFirst(leading.count) { normalizer.add(message) }
        normalizer.flushInstructions()
        normalizer.append(nil)
        return normalizer.messages
    }

    private static func isInstruction(_ message: WireValue) -> Bool {
        ["system", "developer"].contains(message["role"]?.text)
    }

    private mutating func append(_ message: OpenMessage?) {
        if let last { messages.append(last.value) }
        last = message
    }

    private mutating func add(_ message: WireValue) {
        switch message["role"]?.text {
        case "system", "developer":
            let text = Self.text(of: message)
            if pendingInstructions.isEmpty, last?.role == "user" || last?.role == "tool" {
                last?.content.append(.encoded(text))
            } else {
                pendingInstructions.appendParagraph(text)
            }
        case "user": addUser(OpenMessage(message))
        case "assistant":
            flushInstructions()
            addAssistant(message)
        default: append(OpenMessage(message))
        }
    }

    private mutating func addUser(_ message: OpenMessage) {
        var message = message
        if last?.role == "tool" { flushInstructions() }
        if !pendingInstructions.isEmpty {
            let own = message.content.value
            message.content = MergedContent(.encoded(pendingInstructions))
            message.content.append(own)
            pendingInstructions = ""
        }
        if last?.role == "user", !message.hasName, last?.hasName == false {
            last?.content.append(message.content.value)
        } else {
            append(message)
        }
    }

    /// Emits pending instructions when no following message can take them.
    private mutating func flushInstructions() {
        guard !pendingInstructions.isEmpty else { return }
        // A user message after tool results would make many templates drop the model's earlier reasoning.
        if last?.role == "tool" {
            last?.content.append(.encoded(pendingInstructions))
        } else {
            append(OpenMessage(.members(["role": .string("user"), "content": .encoded(pendingInstructions)])))
        }
        pendingInstructions = ""
    }

    /// Clients may send one turn as several messages: its thought, its text and its calls. A second thought begins a new turn.
    private mutating func addAssistant(_ message: WireValue) {
        var message = message
        if let calls = message["tool_calls"]?.items {
            message = message.with("tool_calls", .list(calls.map(Self.withArguments)))
        }
        let next = OpenMessage(message)
        guard last?.role == "assistant", last?.isUnfinished == true, next.thought.isEmpty, !next.hasName,
            message["refusal"] == nil, var earlier = last.take()
        else { return append(next) }
        var merged = OpenMessage(.dictionary((message.pairs ?? []) + earlier.thought))
        swap(&merged.content, &earlier.content)
        merged.content.append(next.content.value)
        last = merged
    }

    private static func withArguments(_ call: WireValue) -> WireValue {
        guard let function = call["function"], function.pairs != nil else { return call }
        return call.with("function", function.with("arguments", .string(ToolArguments.text(function["arguments"]))))
    }

    private static func text(of message: WireValue) -> EncodedText {
        guard let parts = message["content"]?.items else { return message["content"]?.encodedText ?? "" }
        return parts.reduce(into: "") { $0.appendParagraph($1["text"]?.encodedText ?? "") }
    }
}

/// The contents of several messages as one. Adjacent texts are joined, because some templates put no separator between the parts of a message.
private struct MergedContent {
    /// The content, until a second one that is not empty is appended.
    private var single: WireValue?
    private var parts: [WireValue] = []
    /// The last part if it has text, and that text so far.
    private var openPart: WireValue?
    private var openText: EncodedText = ""
    private var isList = false
    private(set) var isChanged = false

    init(_ content: WireValue) { single = content }

    var value: WireValue {
        single
            ?? (isList ? .list(parts + (openPart.map { [$0.with("text", .encoded(openText))] } ?? [])) : .encoded(openText))
    }

    mutating func append(_ content: WireValue) {
        isChanged = true
        if single.map(Self.isEmpty) == true { return single = content }
        guard !Self.isEmpty(content) else { return }
        if let first = single.take() { add(first) }
        add(content)
    }

    private static func isEmpty(_ content: WireValue) -> Bool { content.isNull || content.encodedText?.isEmpty == true }

    private mutating func add(_ content: WireValue) {
        if !content.isText { isList = true }
        for (index, part) in (content.items ?? [.members(["type": .string("text"), "text": content])]).enumerated() {
            let text = part["text"]?.encodedText
            if index == 0, openPart != nil, let text {
                openText.appendParagraph(text)
                continue
            }
            if let finished = openPart.take() { parts.append(finished.with("text", .encoded(openText))) }
            if let text { (openPart, openText) = (part, text) } else { parts.append(part) }
        }
    }
}

extension EncodedText {
    fileprivate mutating func appendParagraph(_ text: EncodedText) {
        if !isEmpty, !text.isEmpty { self += "\n\n" }
        self += text
    }
}
