import Base

/// The messages of a conversation as chat completions have them.
///
/// Results of tools are messages of their own there, and stand right behind the calls; they are text, so that images in them go into
/// the user's message that follows.
struct ChatTurns {
    let takesImages: Bool
    private(set) var list: [WireValue] = []
    /// The assistant has said something last, and called no tool.
    private(set) var endsWithAssistant = false
    private(set) var loadedTools = LoadedTools()
    private(set) var hasResultImages = false

    init(takesImages: Bool) { self.takesImages = takesImages }

    /// Claude Code's note for Anthropic's accounting. It differs with each session, which would keep prompts out of the server's cache.
    static let billing = "x-anthropic-billing-header"

    mutating func addSystem(_ content: WireValue, _ place: String) throws(RoutingFailure) {
        var said = ChatContent()
        for (index, block) in (content.items ?? [content]).enumerated() {
            let place = content.items == nil ? place : "\(place).\(index)"
            if let text = block.text ?? (block["type"]?.text == "text" ? block["text"]?.text : nil) {
                let lines = text.hasPrefix(Self.billing) ? text.drop { !$0.isNewline }.dropFirst() : text[...]
                if !lines.isEmpty { said.add(text: String(lines)) }
            } else if let change = change(of: block) {
                said.add(text: change)
            } else {
                try content.items == nil ? said.add(block, place) : said.add(block: block, place)
            }
        }
        guard said.images.isEmpty else { throw .unsaid(place, "only text can be here") }
        if !said.isEmpty { list.append(.members(["role": .string("system"), "content": .string(said.text)])) }
    }

    /// Takes a tool that comes or goes in the course of the conversation, and tells the model in a line; nil: the block is something else.
    private mutating func change(of block: WireValue) -> String? {
        let tool = block["tool"]
        guard let name = (tool?["definition"] ?? tool ?? block)["name"]?.text ?? block["tool_name"]?.text else { return nil }
        switch block["type"]?.text {
        case "tool_addition", "tool_reference":
            loadedTools.names.insert(name)
            if let definition = tool?["definition"] { loadedTools.definitions.append(definition) }
            return "The tool \(name) can be called now."
        case "tool_removal": return "The tool \(name) can no longer be called."
        default: return nil
        }
    }

    /// - Parameter place: of the message in the request.
    mutating func add(_ message: WireValue, _ place: String) throws(RoutingFailure) {
        guard let content = message["content"] else { throw .unsaid("\(place).content", "it is missing") }
        endsWithAssistant = false
        switch message["role"]?.text {
        case "user": try addUser(content, "\(place).content")
        case "assistant": try addAssistant(content, "\(place).content")
        case "system": try addSystem(content, "\(place).content")
        default: throw .unsaid("\(place).role", "it must be user, assistant or system")
        }
    }

    private mutating func addUser(_ content: WireValue, _ place: String) throws(RoutingFailure) {
        var said = ChatContent()
        var shown: [WireValue] = []
        var hasResults = false
        if content.items == nil { try said.add(content, place) }
        for (index, block) in (content.items ?? []).enumerated() {
            let place = "\(place).\(index)"
            guard block["type"]?.text == "tool_result" else {
                // Clients put files that a tool has read beside its result.
                if let line = change(of: block) ?? (hasResults ? Self.unreadable(block) : nil) {
                    said.add(text: line)
                } else {
                    try said.add(block: block, place)
                }
                continue
            }
            hasResults = true
            let result = try result(block["content"] ?? .null, "\(place).content")
            let isError = block["is_error"]?.truth == true || block["status"]?.text == "failed"
            list.append(
                .members([
                    "role": .string("tool"), "tool_call_id": block["tool_use_id"] ?? .null,
                    "content": .string((isError ? "Error: " : "") + result.text),
                ]))
            shown += result.images
        }
        guard takesImages || said.images.isEmpty else {
            throw .unsaid(place, "this model takes no images: send text, or choose a model that has the capability images")
        }
        said.add(images: shown)
        if !hasResults || !said.isEmpty { list.append(.members(["role": .string("user"), "content": said.value])) }
    }

    /// What a tool gave. The user has not chosen what is in it: what the model cannot see becomes a line that says so.
    private mutating func result(_ content: WireValue, _ place: String) throws(RoutingFailure) -> ChatContent {
        var result = ChatContent()
        guard let blocks = content.items else {
            if !content.isNull { try result.add(content, place) }
            return result
        }
        for (index, block) in blocks.enumerated() {
            let isImage = block["type"]?.text == "image"
            if isImage { hasResultImages = true }
            if let line = change(of: block) ?? Self.unreadable(block) {
                result.add(text: line)
            } else if isImage, !takesImages {
                result.add(text: LeftOut.image)
            } else {
                try result.add(block: block, "\(place).\(index)")
            }
        }
        return result
    }

    private static func unreadable(_ block: WireValue) -> String? {
        guard block["type"]?.text == "document" else { return nil }
        var document = ChatContent()
        return (try? document.add(block: block, "")) == nil ? LeftOut.document : nil
    }

    private mutating func addAssistant(_ content: WireValue, _ place: String) throws(RoutingFailure) {
        var said = ChatContent()
        var reasoning = ""
        var calls: [WireValue] = []
        if let blocks = content.items {
            for (index, block) in blocks.enumerated() {
                switch block["type"]?.text {
                // Chat templates put in as much of it as their model is to see.
                case "thinking": reasoning += block["thinking"]?.text ?? ""
                case "tool_use": calls.append(Self.call(block))
                case "text", "compaction", nil: try said.add(block: block, "\(place).\(index)")
                // What ran at Anthropic, and thoughts that nobody but Anthropic can read.
                default: break
                }
            }
        } else {
            try said.add(content, place)
        }
        var turn = [WirePair("role", .string("assistant"))]
        turn.append(WirePair("content", said.isEmpty && !calls.isEmpty ? .null : said.value))
        if !reasoning.isEmpty { turn.append(WirePair("reasoning_content", .string(reasoning))) }
        if !calls.isEmpty { turn.append(WirePair("tool_calls", .list(calls))) }
        list.append(.dictionary(turn))
        endsWithAssistant = calls.isEmpty
    }

    private static func call(_ block: WireValue) -> WireValue {
        .members([
            "id": block["id"] ?? .null, "type": .string("function"),
            "function": .members([
                "name": block["name"] ?? .null, "arguments": .string(ToolArguments.text(block["input"])),
            ]),
        ])
    }
}

/// What the model reads in place of what it cannot take in.
enum LeftOut {
    static let image = "[An image was here. This model cannot see images.]"
    static let document = "[A document was here that this model cannot read. Its text has to be extracted first.]"
}
