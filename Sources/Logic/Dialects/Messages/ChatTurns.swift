import Base

/// The start of Claude Code's billing note for Anthropic. The note differs per session, which would defeat the server's prefix cache.
public let billingNotePrefix: StaticString = "x-anthropic-billing-header"

/// Converts the messages of a conversation to the chat completions format.
///
/// There, tool results are separate messages that directly follow the calls. They can contain only text, so their images move to the next user
/// message.
struct ChatTurns {
    let model: String
    let acceptsImages: Bool
    private(set) var list: [WireValue] = []
    /// Whether the last message is from the assistant and has no tool call.
    private(set) var endsWithAssistant = false
    private(set) var loadedTools = LoadedTools()
    private(set) var hasResultImages = false
    private(set) var callIDs = CallIDs()
    /// The effort that the latest system message has set.
    private(set) var effort: WireValue?
    /// The ids of tool calls that have a result with the status `running`, and so may get more results.
    private var runningCalls: Set<String> = []

    init(for model: String, acceptsImages: Bool) {
        self.model = model
        self.acceptsImages = acceptsImages
    }

    /// - Parameter isCleared: Whether the model no longer sees the text. Changes of tools stay in effect.
    mutating func addSystem(_ content: WireValue, _ path: @autoclosure () -> String, isCleared: Bool = false)
        throws(TranslationError)
    {
        var messageContent = ChatContent()
        let blocks = content.items
        for (index, block) in (blocks ?? [content]).enumerated() {
            if let text = block.encodedText ?? (block["type"]?.text == "text" ? block["text"]?.encodedText : nil) {
                let lines = text.starts(with: billingNotePrefix) ? Self.withoutFirstLine(text) : text
                if !lines.isEmpty { messageContent.add(lines) }
            } else if let change = change(of: block) {
                messageContent.add(text: change)
            } else {
                try blocks == nil
                    ? messageContent.add(block, path()) : messageContent.add(block: block, "\(path()).\(index)")
            }
        }
        guard messageContent.images.isEmpty else { throw .untranslatable(path(), "only text is allowed here") }
        if !messageContent.isEmpty, !isCleared {
            list.append(.members(["role": .string("system"), "content": .encoded(messageContent.text)]))
        }
    }

    private static func withoutFirstLine(_ text: EncodedText) -> EncodedText {
        EncodedText(String(text.decoded.drop { !$0.isNewline }.dropFirst()))
    }

    /// Records a tool that is added or removed during the conversation, and returns a line that informs the model; nil for any other block.
    private mutating func change(of block: WireValue) -> String? {
        let tool = block["tool"]
        guard let name = (tool?["definition"] ?? tool ?? block)["name"]?.text ?? block["tool_name"]?.text else { return nil }
        switch block["type"]?.text {
        case "tool_addition", "tool_reference":
            loadedTools.names.insert(name)
            loadedTools.removedNames.remove(name)
            if let definition = tool?["definition"] { loadedTools.definitions.append(definition) }
            return "The tool \(name) can be called now."
        case "tool_removal":
            loadedTools.removedNames.insert(name)
            return "The tool \(name) can no longer be called."
        default: return nil
        }
    }

    /// A compaction block carries the changes of tools that were made in the messages that it replaces.
    private mutating func applyToolChanges(of block: WireValue) {
        for toolChange in block["tool_changes"]?.items ?? [] { _ = change(of: toolChange) }
    }

    /// - Parameters:
    ///   - path: The path of the message in the request.
    ///   - precedesUser: Whether any later message is the user's.
    mutating func add(_ message: WireValue, _ path: @autoclosure () -> String, precedesUser: Bool) throws(TranslationError) {
        let role = message["role"]?.text
        if role == "system", let config = message["output_config"], !config.isNull {
            if config["effort"]?.text != nil { effort = config["effort"] }
            if message["content"]?.isNull != false { return }
        }
        guard let content = message["content"] else { throw .untranslatable("\(path()).content", "it is missing") }
        endsWithAssistant = false
        switch role {
        case "user": try addUser(content, "\(path()).content")
        case "assistant": try addAssistant(content, "\(path()).content")
        case "system":
            let isCleared = precedesUser && message["clear_at"]?.text == "next_user_message"
            try addSystem(content, "\(path()).content", isCleared: isCleared)
        default: throw .untranslatable("\(path()).role", "it must be user, assistant or system")
        }
    }

    private mutating func addUser(_ content: WireValue, _ path: @autoclosure () -> String) throws(TranslationError) {
        var messageContent = ChatContent()
        var resultImages: [WireValue] = []
        var hasResults = false
        let blocks = content.items
        if blocks == nil { try messageContent.add(content, path()) }
        for (index, block) in (blocks ?? []).enumerated() {
            guard block["type"]?.text == "tool_result" else {
                applyToolChanges(of: block)
                // Clients put files that a tool has read next to its result.
                if let line = change(of: block) ?? (hasResults ? Self.unreadable(block) : nil) {
                    messageContent.add(text: line)
                } else {
                    try messageContent.add(block: block, "\(path()).\(index)")
                }
                continue
            }
            hasResults = true
            let result = try result(block["content"] ?? .null, "\(path()).\(index).content")
            let id = CallSignature.split(block["tool_use_id"]).id
            let status = block["status"]?.text
            let text = Self.label(ofResult: block, status: status) + result.text
            if !runningCalls.isEmpty, let call = id.text, runningCalls.contains(call) {
                // In a chat, a call has one result, which directly follows it.
                messageContent.add(EncodedText("Result of the earlier tool call \(call): ") + text)
            } else {
                list.append(.members(["role": .string("tool"), "tool_call_id": id, "content": .encoded(text)]))
            }
            if status == "running", let call = id.text { runningCalls.insert(call) }
            resultImages += result.images
        }
        guard acceptsImages || messageContent.images.isEmpty else {
            throw TranslationError(message: ImageRefusal.message(of: model, in: .anthropic))
        }
        messageContent.add(images: resultImages)
        if !hasResults || !messageContent.isEmpty {
            list.append(.members(["role": .string("user"), "content": messageContent.value]))
        }
    }

    /// The words that begin a tool result, because chat completions have no field for its status.
    private static func label(ofResult block: WireValue, status: String?) -> EncodedText {
        if block["is_error"]?.truth == true || status == "failed" { return "Error: " }
        return status == "running" ? "Still running: " : ""
    }

    /// Converts a tool result. The user did not choose its content, so anything the model cannot read becomes a placeholder line.
    private mutating func result(_ content: WireValue, _ path: @autoclosure () -> String) throws(TranslationError)
        -> ChatContent
    {
        var result = ChatContent()
        guard let blocks = content.items else {
            if !content.isNull { try result.add(content, path()) }
            return result
        }
        for (index, block) in blocks.enumerated() {
            let isImage = block["type"]?.text == "image"
            if isImage { hasResultImages = true }
            if let line = change(of: block) ?? Self.unreadable(block) {
                result.add(text: line)
            } else if isImage, !acceptsImages {
                result.add(text: ContentPlaceholder.image)
            } else {
                try result.add(block: block, "\(path()).\(index)")
            }
        }
        return result
    }

    private static func unreadable(_ block: WireValue) -> String? {
        guard block["type"]?.text == "document" else { return nil }
        var document = ChatContent()
        return (try? document.add(block: block, "")) == nil ? ContentPlaceholder.document : nil
    }

    private mutating func addAssistant(_ content: WireValue, _ path: @autoclosure () -> String) throws(TranslationError) {
        var messageContent = ChatContent()
        var reasoning = ""
        var calls: [WireValue] = []
        if let blocks = content.items {
            for (index, block) in blocks.enumerated() {
                switch block["type"]?.text {
                // The chat template decides how much of the reasoning the model sees.
                case "thinking": reasoning += Thought.text(token: block["signature"]) ?? block["thinking"]?.text ?? ""
                case "tool_use":
                    let (id, signature) = CallSignature.split(block["id"])
                    calls.append(CallSignature.adding(signature, to: Self.call(block, id: id)))
                    callIDs.add(id)
                case "text", "document", "search_result", "compaction", nil:
                    applyToolChanges(of: block)
                    try messageContent.add(block: block, "\(path()).\(index)")
                case "image", "tool_result", "tool_addition", "tool_removal":
                    throw .untranslatable(
                        "\(path()).\(index)", "an assistant message cannot have this block; move it to a user message")
                // Skip tools that ran at Anthropic, and reasoning that only Anthropic can decrypt.
                default: break
                }
            }
        } else {
            try messageContent.add(content, path())
        }
        var turn: [WirePair] = []
        turn.reserveCapacity(3)
        turn.append(WirePair("role", .string("assistant")))
        turn.append(WirePair("content", messageContent.isEmpty && !calls.isEmpty ? .null : messageContent.value))
        turn += Thought.members(reasoning)
        if !calls.isEmpty { turn.append(WirePair("tool_calls", .list(calls))) }
        list.append(.dictionary(turn))
        endsWithAssistant = calls.isEmpty
    }

    private static func call(_ block: WireValue, id: WireValue) -> WireValue {
        .members([
            "id": id, "type": .string("function"),
            "function": .members([
                "name": block["name"] ?? .null, "arguments": ToolArguments.text(block["input"]),
            ]),
        ])
    }
}

/// Placeholders for content that the model cannot read.
enum ContentPlaceholder {
    static let image = "[An image was here. This model cannot see images.]"
    static let audio = "[A recording was here. It has to be transcribed first.]"
    static let document = "[A document was here that this model cannot read. Its text has to be extracted first.]"
}

/// The content of one message: text and images, in order.
struct ChatContent {
    /// Texts and images.
    private var parts: [WireValue] = []
    private(set) var images: [WireValue] = []

    var isEmpty: Bool { parts.isEmpty }
    /// All text, one block per line.
    var text: EncodedText {
        parts.count == 1 ? parts[0].encodedText ?? "" : parts.compactMap(\.encodedText).joined(separator: "\n")
    }
    /// A string, or a list of parts if there are images. Many chat templates accept only a string.
    var value: WireValue {
        guard !images.isEmpty else { return parts.count == 1 ? parts[0] : .encoded(text) }
        return .list(parts.map { $0.isText ? .members(["type": .string("text"), "text": $0]) : $0 })
    }

    /// - Parameter content: A string or a list of blocks.
    mutating func add(_ content: WireValue, _ path: @autoclosure () -> String) throws(TranslationError) {
        if content.isText { return parts.append(content) }
        guard let blocks = content.items else { throw .untranslatable(path(), "expected a string or a list of blocks") }
        for (index, block) in blocks.enumerated() { try add(block: block, "\(path()).\(index)") }
    }

    mutating func add(block: WireValue, _ path: @autoclosure () -> String) throws(TranslationError) {
        switch block["type"]?.text {
        case "text":
            guard let text = block["text"], text.isText else { throw .untranslatable("\(path()).text", "expected a string") }
            parts.append(text)
        case "image":
            guard block["transformations"]?["oversized_image"]?.text != "error" else {
                throw .untranslatable(
                    "\(path()).transformations.oversized_image",
                    "the server may scale an image down without an error; scale it yourself, and omit this field")
            }
            add(images: [try Self.image(block["source"], path())])
        case "document":
            for name in ["title", "context"] { if let text = block[name]?.text { add(text: text) } }
            try add(document: block["source"], "\(path()).source")
        case "search_result":
            for name in ["title", "source"] { if let text = block[name]?.text { add(text: text) } }
            try add(block["content"] ?? .null, "\(path()).content")
        // A summary of the earlier conversation.
        case "compaction": if let text = block["content"]?.text { add(text: text) }
        case .some(let type):
            throw .untranslatable(
                path(), "the server of this model does not accept \(type.prefix(100)) here; send text instead")
        case nil: throw .untranslatable("\(path()).type", "it is missing")
        }
    }

    mutating func add(images more: [WireValue]) {
        parts += more
        images += more
    }

    mutating func add(text: String) { parts.append(.string(text)) }

    mutating func add(_ text: EncodedText) { parts.append(.encoded(text)) }

    private static func image(_ source: WireValue?, _ path: @autoclosure () -> String) throws(TranslationError) -> WireValue
    {
        let url: EncodedText
        switch source?["type"]?.text {
        case "base64":
            guard let data = source?["data"]?.encodedText, let type = source?["media_type"]?.text else {
                throw .untranslatable("\(path()).source", "it needs media_type and data")
            }
            url = EncodedText("data:\(type);base64,") + data
        case "url":
            guard let sourceURL = source?["url"]?.encodedText else {
                throw .untranslatable("\(path()).source.url", "it is missing")
            }
            url = sourceURL
        default: throw .untranslatable("\(path()).source", "an image must come as base64 or url: file ids are not supported")
        }
        return .members(["type": .string("image_url"), "image_url": .members(["url": .encoded(url)])])
    }

    private mutating func add(document source: WireValue?, _ path: @autoclosure () -> String) throws(TranslationError) {
        switch source?["type"]?.text {
        case "text":
            guard let text = source?["data"]?.encodedText else {
                throw .untranslatable("\(path()).data", "expected a string")
            }
            add(text)
        case "content": try add(source?["content"] ?? .null, "\(path()).content")
        case "base64":
            guard
                let text = EmbeddedFile.text(
                    mediaType: source?["media_type"]?.text ?? "", base64: source?["data"]?.text ?? "")
            else {
                throw .untranslatable(path(), "the server of this model cannot read this type of document; send its text")
            }
            add(text: text)
        default: throw .untranslatable(path(), "the server of this model cannot read this type of document; send its text")
        }
    }
}
