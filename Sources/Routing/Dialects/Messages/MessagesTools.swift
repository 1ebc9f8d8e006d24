import Base

/// The tools of a request of Anthropic's Messages API, as functions of chat completions.
///
/// Tools that run at Anthropic are left out where the model has others to call; they are refused by name where one is demanded, or where
/// there is nothing else.
struct MessagesTools {
    private(set) var functions: [WireValue] = []

    /// - Parameter loaded: tools that the conversation has made callable since: of deferred ones only those are given to the model.
    init(_ root: WireValue, loaded: LoadedTools) throws(RoutingFailure) {
        guard let given = root["tools"], !given.isNull else { return }
        guard let tools = given.items else { throw .unsaid("tools", "a list should be here") }
        let demanded = root["tool_choice"]?["type"]?.text == "tool" ? root["tool_choice"]?["name"]?.text : nil
        var deferred: [WireValue] = []
        var hosted: (place: String, type: String)?
        var isSearchedByServer = false
        for (index, tool) in (tools + loaded.definitions).enumerated() {
            let type = tool["type"]?.text ?? "custom"
            guard let schema = type == "custom" ? tool["input_schema"] ?? Self.noParameters : Self.clientTool(type) else {
                hosted = hosted ?? ("tools.\(index)", type)
                if type.hasPrefix("tool_search") { isSearchedByServer = true }
                if tool["name"]?.text == demanded, demanded != nil { throw Self.refusal("tools.\(index)", type) }
                continue
            }
            guard let name = tool["name"]?.text else { throw .unsaid("tools.\(index).name", "a name should be here") }
            let function = Self.function(name, tool, schema)
            if tool["defer_loading"]?.truth == true, !loaded.names.contains(name), name != demanded {
                deferred.append(function)
            } else {
                functions.append(function)
            }
        }
        // Nobody else can load them.
        if functions.isEmpty || isSearchedByServer { functions += deferred }
        if functions.isEmpty, let hosted, root["tool_choice"]?["type"]?.text != "none" {
            throw Self.refusal(hosted.place, hosted.type)
        }
    }

    private static let noParameters = WireValue.members(["type": .string("object"), "properties": .members([:])])

    private static func refusal(_ place: String, _ type: String) -> RoutingFailure {
        .unsaid(place, "the tool \(type.prefix(100)) runs at Anthropic, not here; tools that you run yourself work")
    }

    private static func function(_ name: String, _ tool: WireValue, _ schema: WireValue) -> WireValue {
        var function = [WirePair("name", .string(name))]
        if let description = tool["description"]?.text { function.append(WirePair("description", .string(description))) }
        function.append(WirePair("parameters", schema))
        if let strict = tool["strict"]?.truth { function.append(WirePair("strict", .bool(strict))) }
        return .members(["type": .string("function"), "function": .dictionary(function)])
    }

    /// What a tool takes that the client runs though Anthropic has defined it: its models know the schema, others have to be told.
    private static func clientTool(_ type: String) -> WireValue? {
        clientTools.first { type.hasPrefix($0.key) }?.value
    }

    private static let clientTools: KeyValuePairs<String, WireValue> = [
        "bash_2": schema(["command": "string", "restart": "boolean"], required: []),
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

/// Tools that became callable in the course of a conversation.
struct LoadedTools {
    var names: Set<String> = []
    /// As an entry of `tools` each.
    var definitions: [WireValue] = []
}
