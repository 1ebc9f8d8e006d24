import Base

/// A tool that the client runs, and how its calls look to the client. To the model each is a function.
struct ClientTool: Equatable {
    enum Form: Equatable {
        case function
        /// Takes text as it is, not JSON.
        case custom
        /// OpenAI defines what it takes, and its items have a type of their own.
        case builtIn(BuiltInTool)
    }

    var form = Form.function
    var name: String
    var namespace: String?

    /// What the model calls it: chat completions have no namespaces.
    var functionName: String { Self.functionName(name, namespace: namespace) }

    static func functionName(_ name: String, namespace: String?) -> String {
        guard let namespace, !namespace.isEmpty else { return name }
        return namespace + (namespace.hasSuffix("_") ? "" : "__") + name
    }

    /// What the ids of its calls begin with.
    var idPrefix: String {
        switch form {
        case .function: "fc"
        case .custom: "ctc"
        case .builtIn(let builtIn): builtIn == .toolSearch ? "tsc" : "sh"
        }
    }

    /// As a function of chat completions.
    ///
    /// - Parameter tool: an entry of `tools`.
    func function(_ tool: WireValue) -> WireValue {
        var function = [WirePair("name", .string(functionName))]
        var description = tool["description"]?.text ?? ""
        var parameters = tool["parameters"]
        switch form {
        case .function: break
        case .custom:
            parameters = Self.textParameters
            if let definition = tool["format"]?["definition"]?.text {
                let syntax = tool["format"]?["syntax"]?.text ?? "formal"
                description += "\n\nThe text in `input` follows this \(syntax) grammar:\n\(definition)"
            }
        case .builtIn(let builtIn): parameters = parameters ?? builtIn.parameters
        }
        if !description.isEmpty { function.append(WirePair("description", .string(description))) }
        if let parameters, !parameters.isNull { function.append(WirePair("parameters", parameters)) }
        if form == .function, let strict = tool["strict"], !strict.isNull { function.append(WirePair("strict", strict)) }
        return .members(["type": .string("function"), "function": .dictionary(function)])
    }

    private static let textParameters = WireValue.members([
        "type": .string("object"), "properties": .members(["input": .members(["type": .string("string")])]),
        "required": .list([.string("input")]),
    ])

    /// What the model gives a custom tool, out of the arguments of its function.
    static func input(_ arguments: String) -> String {
        guard let pairs = WireValue.string(arguments).unwrapped.pairs else { return arguments }
        if pairs.isEmpty { return "" }
        let text = pairs.first { $0.key.text == "input" } ?? (pairs.count == 1 ? pairs.first : nil)
        return text?.value.text ?? arguments
    }

    /// A call in the client's words.
    ///
    /// - Parameter arguments: what the model has written so far.
    func call(id: String, callID: String, arguments: String, status: WireValue) -> WireValue {
        var members = [WirePair("id", .string(id)), WirePair("call_id", .string(callID)), WirePair("status", status)]
        func add(_ name: String, _ value: WireValue) { members.append(WirePair(name, value)) }
        switch form {
        case .function:
            add("type", .string("function_call"))
            add("name", .string(name))
            add("arguments", .string(arguments))
        case .custom:
            add("type", .string("custom_tool_call"))
            add("name", .string(name))
            add("input", .string(arguments.isEmpty ? "" : Self.input(arguments)))
        case .builtIn(let builtIn):
            add("type", .string(builtIn.callType))
            let given = ToolArguments.object(.string(arguments)).pairs ?? []
            add(builtIn.member, given.reduce(builtIn.defaults) { $0.with($1.key.text ?? "", $1.value) })
            if builtIn == .toolSearch { add("execution", .string("client")) }
        }
        if let namespace { add("namespace", .string(namespace)) }
        return .dictionary(members)
    }
}

/// A tool that OpenAI defines and the client runs.
enum BuiltInTool: String, CaseIterable {
    case localShell = "local_shell"
    case shell
    case applyPatch = "apply_patch"
    case toolSearch = "tool_search"

    /// - Parameter tool: an entry of `tools`; one that says that OpenAI runs it is none of the client's.
    init?(_ tool: WireValue) {
        self.init(rawValue: tool["type"]?.text ?? "")
        switch self {
        case .toolSearch where tool["execution"]?.text != "client": return nil
        case .shell where !["local", nil].contains(tool["environment"]?["type"]?.text): return nil
        default: break
        }
    }

    var callType: String { "\(rawValue)_call" }
    var outputType: String { self == .toolSearch ? "tool_search_output" : "\(rawValue)_call_output" }

    /// Of a call: holds what the tool is called with.
    var member: String {
        switch self {
        case .localShell, .shell: "action"
        case .applyPatch: "operation"
        case .toolSearch: "arguments"
        }
    }

    /// What that must have, whatever the model writes.
    var defaults: WireValue {
        switch self {
        case .localShell: .members(["type": .string("exec"), "command": .list([]), "env": .members([:])])
        case .shell: .members(["commands": .list([])])
        case .applyPatch, .toolSearch: .members([:])
        }
    }

    var parameters: WireValue {
        func list(_ of: String) -> WireValue {
            .members(["type": .string("array"), "items": .members(["type": .string(of)])])
        }
        func schema(_ properties: KeyValuePairs<String, WireValue>, required: [String]) -> WireValue {
            .members([
                "type": .string("object"), "properties": .members(properties),
                "required": .list(required.map { .string($0) }),
            ])
        }
        let text = WireValue.members(["type": .string("string")])
        let number = WireValue.members(["type": .string("integer")])
        switch self {
        case .localShell:
            return schema(
                ["command": list("string"), "working_directory": text, "timeout_ms": number], required: ["command"])
        case .shell: return schema(["commands": list("string"), "timeout_ms": number], required: ["commands"])
        case .applyPatch:
            let kinds = ["create_file", "update_file", "delete_file"].map { WireValue.string($0) }
            let type = WireValue.members(["type": .string("string"), "enum": .list(kinds)])
            return schema(["type": type, "path": text, "diff": text], required: ["type", "path"])
        case .toolSearch: return schema(["query": text], required: ["query"])
        }
    }
}
