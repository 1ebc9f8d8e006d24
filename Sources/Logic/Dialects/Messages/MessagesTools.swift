import Base

/// Converts the tools of an Anthropic Messages API request into chat completion functions.
///
/// Tools that run at Anthropic are dropped if the model has others to call. They are rejected by name if `tool_choice` requires one, or if there
/// are no others. Tools that the client runs are never dropped.
struct MessagesTools {
    private(set) var functions: [WireValue] = []

    /// - Parameter loaded: Tools that the conversation has made callable. Of the deferred tools, only these are given to the model.
    init(_ root: WireValue, loaded: LoadedTools) throws(TranslationError) {
        let value = root["tools"] ?? .null
        guard let declared = value.isNull ? [] : value.items else { throw .untranslatable("tools", "expected a list") }
        let tools = declared + loaded.definitions
        // A definition in the conversation replaces earlier ones of its name.
        var latestIndex: [String?: Int] = [:]
        for index in declared.count..<tools.count { latestIndex[tools[index]["name"]?.text] = index }
        let requiredName = root["tool_choice"]?["type"]?.text == "tool" ? root["tool_choice"]?["name"]?.text : nil
        var deferred: [WireValue] = []
        var hosted: (path: String, type: String)?
        var isSearchedByServer = false
        for (index, tool) in tools.enumerated() {
            let name = tool["name"]?.text
            guard latestIndex[name, default: index] == index else { continue }
            if let name, loaded.removedNames.contains(name) { continue }
            let type = tool["type"]?.text ?? "custom"
            guard !type.hasPrefix("computer_"), !type.hasPrefix("browser_") else {
                throw .untranslatable(
                    "tools.\(index)",
                    "only Anthropic's models know the tool \(type.prefix(100)); define it with your own `input_schema`")
            }
            guard let schema = type == "custom" ? tool["input_schema"] ?? Self.noParameters : Self.clientTool(type) else {
                hosted = hosted ?? ("tools.\(index)", type)
                if type.hasPrefix("tool_search") { isSearchedByServer = true }
                if name == requiredName, requiredName != nil { throw Self.refusal("tools.\(index)", type) }
                continue
            }
            guard let name, !name.isEmpty else {
                throw .untranslatable("tools.\(index).name", "expected a name")
            }
            guard tool["allowed_callers"]?.items?.contains(.string("direct")) != false else {
                throw .untranslatable(
                    "tools.\(index).allowed_callers", "no code runs here that could call the tool; allow the caller `direct`"
                )
            }
            let function = Self.function(name, tool, schema)
            if tool["defer_loading"]?.truth == true, !loaded.names.contains(name), name != requiredName {
                deferred.append(function)
            } else {
                functions.append(function)
            }
        }
        // Include the deferred tools if nothing else can load them.
        if functions.isEmpty || isSearchedByServer { functions += deferred }
        if functions.isEmpty, let hosted, root["tool_choice"]?["type"]?.text != "none" {
            throw Self.refusal(hosted.path, hosted.type)
        }
    }

    private static let noParameters = WireValue.members(["type": .string("object"), "properties": .members([:])])

    private static func refusal(_ path: String, _ type: String) -> TranslationError {
        .untranslatable(path, "the tool \(type.prefix(100)) runs at Anthropic, not here; tools that you run yourself work")
    }

    private static func function(_ name: String, _ tool: WireValue, _ schema: WireValue) -> WireValue {
        var function = [WirePair("name", .string(name))]
        if let description = description(of: tool) { function.append(WirePair("description", .encoded(description))) }
        function.append(WirePair("parameters", schema))
        if let strict = tool["strict"]?.truth { function.append(WirePair("strict", .bool(strict))) }
        return .members(["type": .string("function"), "function": .dictionary(function)])
    }

    /// The tool's description, followed by what else the model is told about it. A function has no other place for that.
    private static func description(of tool: WireValue) -> EncodedText? {
        var paragraphs = [tool["description"]?.encodedText].compactMap(\.self)
        if tool["type"]?.text?.hasPrefix("wait_") == true {
            paragraphs.append("Waits until a tool call that is still running has a result.")
        }
        if let seconds = tool["max_wait_seconds"]?.integer {
            paragraphs.append(EncodedText("A wait lasts at most \(seconds) seconds."))
        }
        if let examples = tool["input_examples"], examples.items?.isEmpty == false {
            paragraphs.append(EncodedText("Examples of its input: " + String(decoding: examples.json, as: UTF8.self)))
        }
        return paragraphs.isEmpty ? nil : paragraphs.joined(separator: "\n\n")
    }

    /// The input schema of an Anthropic-defined tool that the client runs. Anthropic's models know these schemas; others need them.
    private static func clientTool(_ type: String) -> WireValue? {
        clientTools.first { type.hasPrefix($0.key) }?.value
    }

    private static let clientTools: KeyValuePairs<String, WireValue> = [
        "bash_2": schema(["command": "string", "restart": "boolean"], required: []),
        "wait_": schema(["timeout_seconds": "integer"], required: []),
        "text_editor_": schema(fileFields, commands: ["view", "create", "str_replace", "insert"]),
        "memory_": schema(
            fileFields + [("old_path", "string"), ("new_path", "string")],
            commands: ["view", "create", "str_replace", "insert", "delete", "rename"]),
    ]

    private static let fileFields = [
        ("path", "string"), ("view_range", "array"), ("file_text", "string"), ("old_str", "string"), ("new_str", "string"),
        ("insert_line", "integer"), ("insert_text", "string"),
    ]

    private static func schema(_ fields: KeyValuePairs<String, String>, required: [String]) -> WireValue {
        schema(fields.map { WirePair($0.key, .members(["type": .string($0.value)])) }, required)
    }

    private static func schema(_ fields: [(String, String)], commands: [String]) -> WireValue {
        let command = WireValue.members(["type": .string("string"), "enum": .list(commands.map { .string($0) })])
        let others = fields.map { name, type in
            let items: [WirePair] =
                type == "array" ? [WirePair("items", .members(["type": .string("integer")]))] : []
            return WirePair(name, .dictionary([WirePair("type", .string(type))] + items))
        }
        return schema([WirePair("command", command)] + others, ["command"])
    }

    private static func schema(_ properties: [WirePair], _ required: [String]) -> WireValue {
        .members([
            "type": .string("object"), "properties": .dictionary(properties),
            "required": .list(required.map { .string($0) }),
        ])
    }
}

/// Tools that became callable, or were withdrawn, in the course of a conversation.
struct LoadedTools {
    var names: Set<String> = []
    var removedNames: Set<String> = []
    /// Tool definitions, each in the format of a `tools` entry.
    var definitions: [WireValue] = []
}
