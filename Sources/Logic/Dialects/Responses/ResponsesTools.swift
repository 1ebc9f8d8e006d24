import Base

/// Converts the tools and tool choice of a Responses API request to the chat completions format.
///
/// Tools that run at OpenAI are dropped if the model has others to call. They are rejected by name if `tool_choice` requires one, or if there are
/// no others. Tools that the client runs are never dropped.
struct ResponsesTools {
    private(set) var functions: [WireValue] = []
    /// The translated `tool_choice`; nil lets the server decide.
    private(set) var choice: WireValue?
    /// Tools by the names of their functions.
    private(set) var byName: [String: ClientTool] = [:]
    private var hosted: (path: String, type: String)?
    /// The position of each function in `functions`, while tools are being added.
    private var positions: [String: Int] = [:]
    private var selection = ToolSelection()

    static let maxNamespaceBytes = 256

    init(_ root: WireValue, changes: [ToolChange] = []) throws(TranslationError) {
        try apply(.definitions(root["tools"]?.items ?? [], path: "tools"))
        for change in changes { try apply(change) }
        functions = functions.filter { byName[$0["function"]?["name"]?.text ?? ""].map(selection.contains) ?? false }
        try choose(root["tool_choice"] ?? .null)
        guard functions.isEmpty else { return }
        if let hosted, choice?.text != "none" { throw Self.refusal(hosted.path, hosted.type) }
        if choice?.text == "required" || choice?.pairs != nil {
            throw ResponsesTranslation.refusal(
                "tool_choice", "`tool_choice` requires a tool call, but there is no tool; add one to `tools`")
        }
    }

    /// The failure for a tool that the client runs, but whose parameters only OpenAI's models have learned.
    static func unknownToModel(_ path: String, _ type: String) -> TranslationError {
        ResponsesTranslation.refusal(
            path, "only OpenAI's models know \(type.prefix(100)); define the tool as a `function` with your own parameters")
    }

    private mutating func apply(_ change: ToolChange) throws(TranslationError) {
        switch change {
        case .definitions(let tools, let path):
            for (index, tool) in tools.enumerated() { try add(tool, at: "\(path)[\(index)]") }
        case .update(let update, let path):
            if update["replace"]?.items != nil {
                selection.set(.all, isActive: false)
                hosted = nil
            }
            for reference in update["remove"]?.items ?? [] { selection.set(Self.group(reference), isActive: false) }
            for list in ["replace", "add"] {
                for (index, entry) in (update[list]?.items ?? []).enumerated() {
                    if let tool = entry["definition"], !tool.isNull {
                        try add(tool, at: "\(path).\(list)[\(index)].definition")
                    } else if let reference = entry["reference"] {
                        selection.set(Self.group(reference), isActive: true)
                    }
                }
            }
        }
    }

    private static func group(_ reference: WireValue) -> ToolSelection.Group {
        reference["type"]?.text == "namespace" ? .namespace(reference["name"]?.text ?? "") : .function(name(reference))
    }

    private static func refusal(_ path: String, _ type: String) -> TranslationError {
        ResponsesTranslation.refusal(
            path, "a \(type.prefix(100)) runs at OpenAI, not here; tools that you run yourself work")
    }

    private mutating func add(_ tool: WireValue, at path: String, namespace: String? = nil) throws(TranslationError) {
        let type = tool["type"]?.text ?? "tool without a type"
        let form: ClientTool.Form
        switch type {
        case "function": form = .function
        case "custom": form = .custom
        case "namespace" where namespace == nil:
            // Each of its tools repeats the name.
            let name = tool["name"]?.text ?? ""
            guard name.utf8.count <= Self.maxNamespaceBytes else {
                throw ResponsesTranslation.refusal(
                    "\(path).name", "a namespace's name may have \(Self.maxNamespaceBytes) bytes")
            }
            for (index, inner) in (tool["tools"]?.items ?? []).enumerated() {
                let described = index == 0 ? Self.introducing(namespace: tool, in: inner) : inner
                try add(described, at: "\(path).tools[\(index)]", namespace: name.isEmpty ? nil : name)
            }
            return
        case "computer", "computer_use_preview": throw Self.unknownToModel(path, type)
        case "video_read" where tool["execution"]?.text == "client": throw Self.unknownToModel(path, type)
        default:
            guard let builtIn = BuiltInTool(tool) else {
                hosted = hosted ?? (path, type)
                return
            }
            form = .builtIn(builtIn)
        }
        guard let name = tool["name"]?.text ?? (form == .function || form == .custom ? nil : type), !name.isEmpty else {
            throw ResponsesTranslation.refusal("\(path).name", "a \(type) tool needs a `name`")
        }
        guard tool["allowed_callers"]?.items?.contains(.string("direct")) != false else {
            throw ResponsesTranslation.refusal(
                "\(path).allowed_callers", "no program runs here that could call the tool; allow the caller `direct`")
        }
        let known = ClientTool(form: form, name: name, namespace: namespace)
        byName[known.functionName] = known
        selection.set(.function(known.functionName), isActive: true)
        // The same tool may be loaded more than once.
        if let position = positions[known.functionName] {
            functions[position] = known.function(tool)
        } else {
            positions[known.functionName] = functions.count
            functions.append(known.function(tool))
        }
    }

    /// A namespace's first tool, with the namespace's description before its own. Chat completions have no other place for it.
    private static func introducing(namespace: WireValue, in tool: WireValue) -> WireValue {
        let paragraphs = [namespace, tool].compactMap { $0["description"]?.text }.filter { !$0.isEmpty }
        return tool.with("description", .string(paragraphs.joined(separator: "\n\n")))
    }

    private mutating func choose(_ toolChoice: WireValue) throws(TranslationError) {
        if toolChoice.isNull { return }
        if toolChoice.text != nil {
            choice = toolChoice
            return
        }
        let type = toolChoice["type"]?.text ?? ""
        switch type {
        case "function", "custom": choice = Self.function(Self.name(toolChoice))
        case "allowed_tools":
            let names = Set((toolChoice["tools"]?.items ?? []).map(Self.name))
            functions.removeAll { !names.contains($0["function"]?["name"]?.text ?? "") }
            choice = toolChoice["mode"]
        case _ where byName[type] != nil: choice = Self.function(type)
        default:
            throw ResponsesTranslation.refusal(
                "tool_choice",
                "`tool_choice` must be auto, none, required, one of your own tools, or allowed_tools of them; a \(type.prefix(100)) does not run here"
            )
        }
    }

    private static func name(_ toolChoice: WireValue) -> String {
        ClientTool.functionName(
            toolChoice["name"]?.text ?? toolChoice["type"]?.text ?? "", namespace: toolChoice["namespace"]?.text)
    }

    private static func function(_ name: String) -> WireValue {
        .members(["type": .string("function"), "function": .members(["name": .string(name)])])
    }
}

/// A tool that the client runs, and the format of its calls for the client. The model sees every tool as a function.
struct ClientTool: Equatable {
    enum Form: Equatable {
        case function
        /// Takes plain text instead of JSON.
        case custom
        /// OpenAI defines its parameters, and its items have their own type.
        case builtIn(BuiltInTool)
    }

    var form = Form.function
    var name: String
    var namespace: String?

    /// The name that the model sees, because chat completions have no namespaces.
    var functionName: String { Self.functionName(name, namespace: namespace) }

    static func functionName(_ name: String, namespace: String?) -> String {
        guard let namespace, !namespace.isEmpty else { return name }
        return namespace + (namespace.hasSuffix("_") ? "" : "__") + name
    }

    /// The prefix of its call ids.
    var idPrefix: String {
        switch form {
        case .function: "fc"
        case .custom: "ctc"
        case .builtIn(let builtIn): builtIn == .toolSearch ? "tsc" : "sh"
        }
    }

    /// The tool as a chat completions function.
    ///
    /// - Parameter tool: An entry of `tools`.
    func function(_ tool: WireValue) -> WireValue {
        var function = [WirePair("name", .string(functionName))]
        var description = tool["description"]?.encodedText ?? ""
        var parameters = tool["parameters"]
        switch form {
        case .function: break
        case .custom:
            parameters = Self.textParameters
            if let definition = tool["format"]?["definition"]?.text {
                let syntax = tool["format"]?["syntax"]?.text ?? "formal"
                description += EncodedText("\n\nThe text in `input` follows this \(syntax) grammar:\n\(definition)")
            }
        case .builtIn(let builtIn): parameters = parameters ?? builtIn.parameters
        }
        func append(_ title: String, _ value: WireValue?) {
            guard let value, !value.isNull, value.items?.isEmpty != true else { return }
            description += EncodedText(
                (description.isEmpty ? "" : "\n\n") + title + String(decoding: value.json, as: UTF8.self))
        }
        append("Its output follows this JSON schema: ", tool["output_schema"])
        append("These skills are available, each in the files at its path: ", tool["environment"]?["skills"])
        if !description.isEmpty { function.append(WirePair("description", .encoded(description))) }
        if let parameters, !parameters.isNull { function.append(WirePair("parameters", parameters)) }
        if form == .function, let strict = tool["strict"], !strict.isNull { function.append(WirePair("strict", strict)) }
        return .members(["type": .string("function"), "function": .dictionary(function)])
    }

    private static let textParameters = WireValue.members([
        "type": .string("object"), "properties": .members(["input": .members(["type": .string("string")])]),
        "required": .list([.string("input")]),
    ])

    /// Extracts a custom tool's input from its function's arguments.
    static func input(_ arguments: String) -> String {
        guard let pairs = WireValue.string(arguments).unwrapped.pairs else { return arguments }
        if pairs.isEmpty { return "" }
        let text = pairs.first { $0.key.text == "input" } ?? (pairs.count == 1 ? pairs.first : nil)
        return text?.value.text ?? arguments
    }

    /// A call in the Responses API format.
    ///
    /// - Parameter arguments: What the model has generated so far.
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
            let generated = ToolArguments.object(.string(arguments))
            let required = (builtIn.defaults.pairs ?? []).map { WirePair($0.name, generated[$0.name] ?? $0.value) }
            add(builtIn.member, .dictionary(required + (generated.without(Set(required.map(\.name))).pairs ?? [])))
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

    /// - Parameter tool: An entry of `tools`. Fails for a tool that runs at OpenAI.
    init?(_ tool: WireValue) {
        self.init(rawValue: tool["type"]?.text ?? "")
        switch self {
        case .toolSearch where tool["execution"]?.text != "client": return nil
        case .shell where !["local", nil].contains(tool["environment"]?["type"]?.text): return nil
        default: break
        }
    }

    static let byCallType = Dictionary(uniqueKeysWithValues: allCases.map { ($0.callType, $0) })
    static let byOutputType = Dictionary(uniqueKeysWithValues: allCases.map { ($0.outputType, $0) })

    var callType: String { "\(rawValue)_call" }
    var outputType: String { self == .toolSearch ? "tool_search_output" : "\(rawValue)_call_output" }

    /// The member of a call that holds the tool's arguments.
    var member: String {
        switch self {
        case .localShell, .shell: "action"
        case .applyPatch: "operation"
        case .toolSearch: "arguments"
        }
    }

    /// Required fields of that member, used where the model omits them.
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
