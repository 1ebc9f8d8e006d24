import Base

/// Converts Responses API input items into chat messages. Several items may form one message.
struct ResponsesInput {
    private let acceptsImages: Bool
    private var list: [ChatMessage] = []
    /// The text of a reasoning item, for the next assistant message. Servers pass it to models that think between tool calls.
    private var reasoning: String?
    /// Images from tool results. Chat tool results are text only, so these follow in a user message.
    private var pendingImages: [WireValue] = []
    private(set) var hasResultImages = false
    private(set) var callIDs = CallIDs()
    private(set) var toolChanges: [ToolChange] = []
    /// The latest effort and text format that any `configuration_update` has set.
    private(set) var effort: WireValue?
    private(set) var format: WireValue?

    init(_ root: WireValue, acceptsImages: Bool) throws(TranslationError) {
        self.acceptsImages = acceptsImages
        if let instructions = root["instructions"], instructions.isText {
            list.append(ChatMessage(role: "system", content: instructions))
        }
        if let text = root["input"], text.isText {
            list.append(ChatMessage(role: "user", content: text))
        } else if let items = root["input"]?.items {
            for (index, item) in items.enumerated() { try take(item, at: "input[\(index)]") }
        } else {
            throw ResponsesTranslation.refusal("input", "the request has no `input`: a text, or a list of items")
        }
        flushImages()
    }

    var messages: [WireValue] { ChatNormalizer.ordered(list.map(\.value)) }

    private mutating func take(_ item: WireValue, at path: @autoclosure () -> String) throws(TranslationError) {
        let type = item["type"]?.text ?? (item["role"] == nil ? "item_reference" : "message")
        if let tool = BuiltInTool.byCallType[type] {
            // A tool that OpenAI ran itself has no call id and needs no result.
            if let id = item["call_id"], !id.isNull { call(tool.rawValue, item[tool.member], id: id) }
            return
        }
        if let tool = BuiltInTool.byOutputType[type] {
            return takeOutput(item, of: tool, at: path())
        }
        switch type {
        case "message": try takeMessage(item, at: path())
        case "reasoning":
            guard let thought = Self.thought(in: item) else { return }
            if reasoning == nil { reasoning = thought } else { reasoning? += "\n" + thought }
        case "function_call":
            let name = ClientTool.functionName(item["name"]?.text ?? "", namespace: item["namespace"]?.text)
            call(name, item["arguments"], id: item["call_id"])
        case "custom_tool_call":
            let name = ClientTool.functionName(item["name"]?.text ?? "", namespace: item["namespace"]?.text)
            call(name, .members(["input": item["input"] ?? .string("")]), id: item["call_id"])
        case "function_call_output", "custom_tool_call_output":
            try takeOutput(item, at: "\(path()).output")
        case "additional_tools": toolChanges.append(.definitions(item["tools"]?.items ?? [], path: "\(path()).tools"))
        case "configuration_update": takeConfiguration(item, at: path())
        case "agent_message": try takeAgentMessage(item, at: path())
        case "current_time_reminder":
            guard let time = item["current_time"]?.text else { return }
            add(ChatMessage(role: "system", content: .string("The current time is \(time).")))
        case "computer_call", "computer_call_output": throw ResponsesTools.unknownToModel(path(), type)
        case _ where type.hasPrefix("video_") && item["execution"]?.text == "client":
            throw ResponsesTools.unknownToModel(path(), type)
        case "item_reference":
            throw ResponsesTranslation.refusal(
                path(), "the node that you called does not resolve `item_reference`: send the item itself")
        case "compaction", "compaction_summary", "context_compaction":
            let lost = "[Earlier messages were compacted by another service. Their summary cannot be read here.]"
            add(ChatMessage(role: "system", content: .string(lost)))
        case "compaction_trigger":
            throw ResponsesTranslation.refusal(path(), "the node that you called does not compact by an item: upgrade it")
        // Skip items of tools that ran at OpenAI: the assistant's text already has their outcome.
        default: break
        }
    }

    private mutating func takeConfiguration(_ item: WireValue, at path: @autoclosure () -> String) {
        if let value = item["reasoning"]?["effort"], !value.isNull { effort = value }
        if let value = item["text"]?["format"], !value.isNull { format = value }
        if let update = item["tools"] { toolChanges.append(.update(update, path: "\(path()).tools")) }
    }

    /// A message from another agent becomes a user's message that names its author.
    private mutating func takeAgentMessage(_ item: WireValue, at path: @autoclosure () -> String) throws(TranslationError) {
        if let author = item["author"]?.text {
            let recipient = item["recipient"]?.text.map { " to \($0)" } ?? ""
            add(ChatMessage(role: "user", content: .string("Message from \(author)\(recipient):")))
        }
        try takeMessage(item.with("role", .string("user")), at: path())
    }

    /// The text of a reasoning item, from the fullest form that the client has kept.
    private static func thought(in item: WireValue) -> String? {
        func text(_ name: String) -> String? {
            let texts = (item[name]?.items ?? []).compactMap { $0["text"]?.text }.filter { !$0.isEmpty }
            return texts.isEmpty ? nil : texts.joined(separator: "\n")
        }
        return text("content") ?? Thought.text(token: item["encrypted_content"]) ?? text("summary")
    }

    private mutating func takeMessage(_ item: WireValue, at path: @autoclosure () -> String) throws(TranslationError) {
        switch item["role"]?.text {
        case "system", "developer":
            add(
                ChatMessage(
                    role: "system", content: .encoded(try ResponsesParts.text(item["content"], at: "\(path()).content"))))
        case "assistant": addAssistantMessage(.encoded(try ResponsesParts.text(item["content"], at: "\(path()).content")))
        case "user":
            let content = try ResponsesParts.content(item["content"], at: "\(path()).content")
            guard acceptsImages || !ResponsesParts.hasImages(content) else {
                throw ResponsesTranslation.refusal(
                    "\(path()).content",
                    "this model does not accept images: send text, or choose a model that has the capability images")
            }
            add(ChatMessage(role: "user", content: content))
        default:
            throw ResponsesTranslation.refusal(
                "\(path()).role", "`role` must be user, assistant, system or developer")
        }
    }

    // MARK: Tools

    private mutating func call(_ name: String, _ arguments: WireValue?, id signedID: WireValue?) {
        let (id, signature) = CallSignature.split(signedID)
        let call = WireValue.members([
            "id": id, "type": .string("function"),
            "function": .members(["name": .string(name), "arguments": ToolArguments.text(arguments)]),
        ])
        if list.last?.role != "assistant" || reasoning != nil { addAssistantMessage(nil) }
        list[list.count - 1].calls.append(CallSignature.adding(signature, to: call))
        callIDs.add(id)
    }

    private mutating func takeOutput(_ item: WireValue, of tool: BuiltInTool, at path: @autoclosure () -> String) {
        if let tools = item["tools"]?.items { toolChanges.append(.definitions(tools, path: "\(path()).tools")) }
        // The output of a tool that OpenAI ran itself answers no call.
        guard let id = item["call_id"] ?? (tool == .localShell ? item["id"] : nil), !id.isNull else { return }
        let output = ["output", "tools", "status"].compactMap { item[$0] }.first { !$0.isNull } ?? .null
        let label: EncodedText = item["status"]?.text == "failed" ? "Error: " : ""
        addToolResult(label + (output.encodedText ?? EncodedText(String(decoding: output.json, as: UTF8.self))), id: id)
    }

    private mutating func takeOutput(_ item: WireValue, at path: @autoclosure () -> String) throws(TranslationError) {
        let content = try ResponsesParts.content(item["output"], at: path())
        var texts = [content.encodedText].compactMap(\.self)
        for part in content.items ?? [] {
            if let text = part["text"]?.encodedText {
                texts.append(text)
            } else if part["type"]?.text == "image_url" {
                hasResultImages = true
                if acceptsImages { pendingImages.append(part) } else { texts.append(EncodedText(ContentPlaceholder.image)) }
            } else if part["type"]?.text == "input_audio" {
                texts.append(EncodedText(ContentPlaceholder.audio))
            } else {
                texts.append(EncodedText(ContentPlaceholder.document))
            }
        }
        let text = texts.joined(separator: "\n")
        if let id = item["call_id"], !id.isNull {
            addToolResult(text, id: id)
        } else {
            // An update from a tool that keeps running in the background.
            add(ChatMessage(role: "user", content: .encoded(EncodedText("\(item["name"]?.text ?? "A tool"): ") + text)))
        }
    }

    private mutating func addToolResult(_ text: EncodedText, id: WireValue) {
        reasoning = nil
        list.append(ChatMessage(role: "tool", content: .encoded(text), callID: CallSignature.split(id).id))
    }

    // MARK: Messages

    private mutating func add(_ message: ChatMessage) {
        flushImages()
        if message.role == "user" { reasoning = nil }
        list.append(message)
    }

    private mutating func flushImages() {
        guard !pendingImages.isEmpty else { return }
        list.append(ChatMessage(role: "user", content: .list(pendingImages)))
        pendingImages = []
    }

    private mutating func addAssistantMessage(_ content: WireValue?) {
        flushImages()
        list.append(ChatMessage(role: "assistant", content: content, reasoning: reasoning))
        reasoning = nil
    }
}

/// One message of a chat.
private struct ChatMessage {
    let role: String
    /// nil if the message has only tool calls.
    var content: WireValue?
    var reasoning: String?
    var calls: [WireValue] = []
    /// The id of the tool call that this message answers.
    var callID: WireValue?

    var value: WireValue {
        var pairs: [WirePair] = []
        pairs.reserveCapacity(3)
        pairs.append(WirePair("role", .string(role)))
        pairs.append(WirePair("content", content ?? .null))
        pairs += Thought.members(reasoning ?? "")
        if !calls.isEmpty { pairs.append(WirePair("tool_calls", .list(calls))) }
        if let callID { pairs.append(WirePair("tool_call_id", callID)) }
        return .dictionary(pairs)
    }
}

/// Converts the content parts of Responses API messages to the chat completions format.
enum ResponsesParts {
    /// A string if the content is a single text; otherwise a list of parts.
    static func content(_ content: WireValue?, at path: @autoclosure () -> String) throws(TranslationError) -> WireValue {
        if let content, content.isText { return content }
        guard let parts = content?.items else {
            throw ResponsesTranslation.refusal(path(), "expected a string or a list of parts")
        }
        if parts.count == 1, let text = text(of: parts[0]) { return .encoded(text) }
        var converted: [WireValue] = []
        for (index, part) in parts.enumerated() { converted.append(try self.part(part, at: "\(path())[\(index)]")) }
        return .list(converted)
    }

    /// - Parameter content: A result of `content(_:at:)`.
    static func hasImages(_ content: WireValue) -> Bool {
        content.items?.contains { $0["type"]?.text == "image_url" } ?? false
    }

    /// The content for roles that allow only text.
    static func text(_ content: WireValue?, at path: @autoclosure () -> String) throws(TranslationError) -> EncodedText {
        if let text = content?.encodedText { return text }
        guard let parts = content?.items else {
            throw ResponsesTranslation.refusal(path(), "expected a string or a list of parts")
        }
        var joined: EncodedText = ""
        for (index, part) in parts.enumerated() {
            guard let text = text(of: part) else {
                throw ResponsesTranslation.refusal("\(path())[\(index)]", "a message of this role can contain only text")
            }
            joined += text
        }
        return joined
    }

    private static func text(of part: WireValue) -> EncodedText? {
        switch part["type"]?.text {
        case "input_text", "output_text", "text": part["text"]?.encodedText
        case "refusal": part["refusal"]?.encodedText
        default: nil
        }
    }

    private static func part(_ part: WireValue, at path: @autoclosure () -> String) throws(TranslationError) -> WireValue {
        if let text = text(of: part) { return .members(["type": .string("text"), "text": .encoded(text)]) }
        switch part["type"]?.text {
        case "input_image":
            guard let url = part["image_url"], url.isText else {
                throw ResponsesTranslation.refusal(path(), "an image must be sent as `image_url`, which may be a data: URL")
            }
            var image = WireValue.members(["url": url])
            // Chat completions support fewer `detail` values.
            if let detail = part["detail"], ["auto", "low", "high"].contains(detail.text) {
                image = image.with("detail", detail)
            }
            return .members(["type": .string("image_url"), "image_url": image])
        case "input_file":
            guard let data = part["file_data"], let url = data.text else {
                throw ResponsesTranslation.refusal(
                    path(), "a file must be sent as `file_data`: nothing is fetched from elsewhere")
            }
            if let text = EmbeddedFile.text(url: url) {
                let title = part["filename"]?.text.map { "\($0):\n" } ?? ""
                return .members(["type": .string("text"), "text": .string(title + text)])
            }
            var file = WireValue.members(["file_data": data])
            if let name = part["filename"], !name.isNull { file = file.with("filename", name) }
            return .members(["type": .string("file"), "file": file])
        case "input_audio": return try audio(part, at: path())
        default:
            throw ResponsesTranslation.refusal(
                path(), "a part must be input_text, input_image, input_file, input_audio or output_text")
        }
    }

    /// The names that chat completions have for the media types of recordings.
    private static let audioFormats = [
        "audio/wav": "wav", "audio/x-wav": "wav", "audio/mpeg": "mp3", "audio/mp3": "mp3", "audio/mp4": "mp4",
        "audio/webm": "webm", "audio/ogg": "ogg",
    ]

    private static func audio(_ part: WireValue, at path: @autoclosure () -> String) throws(TranslationError) -> WireValue {
        // Earlier SDKs send the part as chat completions have it.
        if part["input_audio"] != nil { return part }
        guard let file = part["audio_url"]?.text.flatMap(EmbeddedFile.parts(url:)),
            // llama.cpp would open a URL that stands in place of the base64.
            !file.base64.utf8.prefix("https:".count).contains(UInt8(ascii: ":")),
            let format = audioFormats[part["format"]?["type"]?.text ?? file.mediaType]
        else {
            throw ResponsesTranslation.refusal(
                path(), "a recording must be sent as `audio_url`: a data: URL of a WAV, MP3, MP4, WebM or Ogg file")
        }
        let audio = WireValue.members(["data": .string(String(file.base64)), "format": .string(format)])
        return .members(["type": .string("input_audio"), "input_audio": audio])
    }
}
