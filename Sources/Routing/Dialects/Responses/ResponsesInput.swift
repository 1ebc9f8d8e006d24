import Base

/// Makes a chat's messages of what the responses route takes: items, of which several may be one message.
struct ResponsesInput {
    private let takesImages: Bool
    private var list: [ChatMessage] = []
    /// Of a reasoning item, for the assistant's message behind it: servers give it to models that think between calls of tools.
    private var reasoning: String?
    /// Images that tools gave. Results are text in a chat, so that these follow in a user's message.
    private var shown: [WireValue] = []
    private(set) var hasResultImages = false
    /// Tools that came in the course of the conversation, as entries of `tools`.
    private(set) var addedTools: [WireValue] = []
    /// The last `configuration_update`.
    private(set) var configuration = WireValue.null

    init(_ root: WireValue, takesImages: Bool) throws(RoutingFailure) {
        self.takesImages = takesImages
        if let instructions = root["instructions"]?.text {
            list.append(ChatMessage(role: "system", content: .string(instructions)))
        }
        switch root["input"] {
        case .string(let text)?: list.append(ChatMessage(role: "user", content: .string(text)))
        case .list(let items)?:
            for (index, item) in items.enumerated() { try take(item, at: "input[\(index)]") }
        default: throw ResponsesTranslation.refusal("input", "the request has no `input`: a text, or a list of items")
        }
        show()
    }

    var messages: [WireValue] { ChatOrder.strict(list.map(\.value)) }

    private mutating func take(_ item: WireValue, at place: String) throws(RoutingFailure) {
        let type = item["type"]?.text ?? (item["role"] == nil ? "item_reference" : "message")
        if let tool = BuiltInTool.allCases.first(where: { $0.callType == type }) {
            // What OpenAI ran itself has no call to answer.
            if let id = item["call_id"], !id.isNull { call(tool.rawValue, item[tool.member], id: id) }
            return
        }
        if BuiltInTool.allCases.contains(where: { $0.outputType == type }) {
            addedTools += item["tools"]?.items ?? []
            let output = item["output"] ?? item["tools"] ?? item["status"] ?? .null
            let id = item["call_id"] ?? item["id"]
            if let id, !id.isNull { answer(output.text ?? String(decoding: output.json, as: UTF8.self), id: id) }
            return
        }
        switch type {
        case "message": try takeMessage(item, at: place)
        case "reasoning":
            let thoughts = (item["content"]?.items ?? []).compactMap { $0["text"]?.text }
            reasoning = thoughts.isEmpty ? nil : thoughts.joined(separator: "\n")
        case "function_call":
            let name = ClientTool.functionName(item["name"]?.text ?? "", namespace: item["namespace"]?.text)
            call(name, item["arguments"], id: item["call_id"])
        case "custom_tool_call":
            let name = ClientTool.functionName(item["name"]?.text ?? "", namespace: item["namespace"]?.text)
            call(name, .members(["input": item["input"] ?? .string("")]), id: item["call_id"])
        case "function_call_output", "custom_tool_call_output":
            try takeOutput(item, at: "\(place).output")
        case "additional_tools": addedTools += item["tools"]?.items ?? []
        case "configuration_update": configuration = item
        case "agent_message":
            let texts = (item["content"]?.items ?? []).compactMap { $0["text"]?.text }
            if !texts.isEmpty { add(ChatMessage(role: "user", content: .string(texts.joined(separator: "\n")))) }
        case "item_reference":
            throw ResponsesTranslation.refusal(
                place, "single items are not kept here: send the item itself, or `previous_response_id`")
        case "compaction", "compaction_summary", "context_compaction":
            let lost = "[Earlier messages were compacted by another service. Their summary cannot be read here.]"
            add(ChatMessage(role: "system", content: .string(lost)))
        case "compaction_trigger":
            throw ResponsesTranslation.refusal(
                place, "a conversation is not compacted by an item here: ask the model for a summary instead")
        // What tools did that run at OpenAI: the assistant has told what came of it.
        default: break
        }
    }

    private mutating func takeMessage(_ item: WireValue, at place: String) throws(RoutingFailure) {
        let place = "\(place).content"
        switch item["role"]?.text {
        case "system", "developer":
            add(ChatMessage(role: "system", content: .string(try ResponsesParts.text(item["content"], at: place))))
        case "assistant": say(.string(try ResponsesParts.text(item["content"], at: place)))
        case "user":
            let content = try ResponsesParts.content(item["content"], at: place)
            guard takesImages || !ResponsesParts.hasImages(content) else {
                throw ResponsesTranslation.refusal(
                    place, "this model takes no images: send text, or choose a model that has the capability images")
            }
            add(ChatMessage(role: "user", content: content))
        default:
            throw ResponsesTranslation.refusal(
                String(place.dropLast(7)) + "role", "`role` is user, assistant, system or developer")
        }
    }

    // MARK: Tools

    private mutating func call(_ name: String, _ arguments: WireValue?, id: WireValue?) {
        let call = WireValue.members([
            "id": id ?? .null, "type": .string("function"),
            "function": .members(["name": .string(name), "arguments": .string(ToolArguments.text(arguments))]),
        ])
        if list.last?.role != "assistant" || reasoning != nil { say(nil) }
        list[list.count - 1].calls.append(call)
    }

    private mutating func takeOutput(_ item: WireValue, at place: String) throws(RoutingFailure) {
        let content = try ResponsesParts.content(item["output"], at: place)
        var texts = [content.text].compactMap(\.self)
        for part in content.items ?? [] {
            if let text = part["text"]?.text {
                texts.append(text)
            } else if part["type"]?.text == "image_url" {
                hasResultImages = true
                if takesImages { shown.append(part) } else { texts.append(LeftOut.image) }
            } else {
                texts.append(LeftOut.document)
            }
        }
        let text = texts.joined(separator: "\n")
        if let id = item["call_id"], !id.isNull {
            answer(text, id: id)
        } else {
            // News of a tool that runs on by itself.
            add(ChatMessage(role: "user", content: .string("\(item["name"]?.text ?? "A tool"): \(text)")))
        }
    }

    private mutating func answer(_ text: String, id: WireValue) {
        reasoning = nil
        list.append(ChatMessage(role: "tool", content: .string(text), callID: id))
    }

    // MARK: Messages

    private mutating func add(_ message: ChatMessage) {
        show()
        if message.role == "user" { reasoning = nil }
        list.append(message)
    }

    private mutating func show() {
        guard !shown.isEmpty else { return }
        list.append(ChatMessage(role: "user", content: .list(shown)))
        shown = []
    }

    private mutating func say(_ content: WireValue?) {
        show()
        list.append(ChatMessage(role: "assistant", content: content, reasoning: reasoning))
        reasoning = nil
    }
}

/// One message of a chat.
private struct ChatMessage {
    let role: String
    /// nil: it is nothing but calls.
    var content: WireValue?
    var reasoning: String?
    var calls: [WireValue] = []
    /// Of the call that it answers.
    var callID: WireValue?

    init(role: String, content: WireValue?, reasoning: String? = nil, callID: WireValue? = nil) {
        self.role = role
        self.content = content
        self.reasoning = reasoning
        self.callID = callID
    }

    var value: WireValue {
        var pairs = [WirePair("role", .string(role)), WirePair("content", content ?? .null)]
        if let reasoning, !reasoning.isEmpty { pairs.append(WirePair("reasoning_content", .string(reasoning))) }
        if !calls.isEmpty { pairs.append(WirePair("tool_calls", .list(calls))) }
        if let callID { pairs.append(WirePair("tool_call_id", callID)) }
        return .dictionary(pairs)
    }
}
