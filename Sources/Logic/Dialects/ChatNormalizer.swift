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

        init(_ message: WireValue, role: String?) {
            fields = message
            content = MergedContent(message["content"] ?? .null)
            self.role = role
            hasName = message["name"] != nil
        }

        /// Whether it is an assistant message that another one can continue.
        var isUnfinished: Bool {
            guard role == "assistant", !hasName, fields["refusal"] == nil else { return false }
            let hasOtherOutput = ["audio", "function_call"].contains { fields[$0]?.isNull == false }
            return !hasOtherOutput && fields["tool_calls"]?.items?.isEmpty != false
        }

        /// The members that hold its thought.
        var thought: [WirePair] {
            ["reasoning_content", "reasoning"].compactMap { name in fields[name].map { WirePair(name, $0) } }
        }

        var value: WireValue { content.isChanged ? fields.with("content", content.value) : fields }
    }

    private var messages: [WireValue] = []
    private var last: OpenMessage?
    /// Whether a message may stand between a call and its result.
    private var hasPartedCalls = false
    /// The calls of the latest turn that have no result yet.
    private var openCalls = 0
    /// Instructions that follow an assistant message. They are merged into its tool results or the next user message.
    private var pendingInstructions: EncodedText = ""

    /// Also repairs the arguments of tool calls.
    package static func strict(_ messages: [WireValue]) -> [WireValue] { ordered(messages.map(withValidCalls)) }

    static func ordered(_ messages: [WireValue]) -> [WireValue] {
        let normalizer = reading(messages)
        return normalizer.hasPartedCalls ? reading(ToolTurns.joined(messages)).messages : normalizer.messages
    }

    private static func reading(_ messages: [WireValue]) -> ChatNormalizer {
        var normalizer = ChatNormalizer()
        normalizer.messages.reserveCapacity(messages.count)
        let leading = messages.prefix(while: isInstruction)
        if leading.count == 1, leading[0]["role"]?.text == "system" {
            normalizer.append(OpenMessage(leading[0], role: "system"))
        } else if !leading.isEmpty {
            let text = leading.reduce(into: EncodedText("")) { $0.appendParagraph(Self.text(of: $1)) }
            normalizer.append(OpenMessage(.members(["role": .string("system"), "content": .encoded(text)]), role: "system"))
        }
        for message in messages.dropFirst(leading.count) { normalizer.add(message) }
        normalizer.flushInstructions()
        normalizer.append(nil)
        return normalizer
    }

    private static func isInstruction(_ message: WireValue) -> Bool {
        ["system", "developer"].contains(message["role"]?.text)
    }

    private mutating func append(_ message: consuming OpenMessage?) {
        if let last = last.take() { messages.append(last.value) }
        last = message
    }

    private mutating func add(_ message: WireValue) {
        let role = message["role"]?.text
        switch role {
        case "system", "developer":
            let text = Self.text(of: message)
            if pendingInstructions.isEmpty, last?.role == "user" || last?.role == "tool" {
                last?.content.append(.encoded(text))
            } else {
                pendingInstructions.appendParagraph(text)
            }
        case "user":
            noteTurn(calls: 0)
            addUser(OpenMessage(message, role: role))
        case "assistant":
            noteTurn(calls: message["tool_calls"]?.items?.count ?? 0)
            flushInstructions()
            addAssistant(message)
        default:
            openCalls -= 1
            append(OpenMessage(message, role: role))
        }
    }

    private mutating func noteTurn(calls: Int) {
        if openCalls > 0 { hasPartedCalls = true }
        openCalls = calls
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
            append(OpenMessage(.members(["role": .string("user"), "content": .encoded(pendingInstructions)]), role: "user"))
        }
        pendingInstructions = ""
    }

    /// Clients may send one turn as several messages: its thought, its text and its calls. A second thought begins a new turn.
    private mutating func addAssistant(_ message: WireValue) {
        let next = OpenMessage(message, role: "assistant")
        guard last?.isUnfinished == true, next.thought.isEmpty, !next.hasName,
            message["refusal"] == nil, var earlier = last.take()
        else { return append(next) }
        var merged = OpenMessage(.dictionary((message.pairs ?? []) + earlier.thought), role: "assistant")
        swap(&merged.content, &earlier.content)
        merged.content.append(next.content.value)
        last = merged
    }

    private static func withValidCalls(_ message: WireValue) -> WireValue {
        guard message["role"]?.text == "assistant", let calls = message["tool_calls"]?.items else { return message }
        return message.with("tool_calls", .list(calls.map(withArguments)))
    }

    private static func withArguments(_ call: WireValue) -> WireValue {
        guard let function = call["function"], function.isObject else { return call }
        return call.with("function", function.with("arguments", ToolArguments.text(function["arguments"])))
    }

    private static func text(of message: WireValue) -> EncodedText {
        guard let parts = message["content"]?.items else { return message["content"]?.encodedText ?? "" }
        return parts.reduce(into: "") { $0.appendParagraph($1["text"]?.encodedText ?? "") }
    }
}

/// The contents of several messages as one. Adjacent texts are joined, because some templates put no separator between the parts of a message.
struct MergedContent {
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
