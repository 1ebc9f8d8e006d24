import Base

/// The tools of a request of the responses route, and which of them the model is to use, as chat completions has them.
///
/// Tools that run at OpenAI are left out where the model has others to call; they are refused by name where one is demanded, or where there
/// is nothing else.
struct ResponsesTools {
    private(set) var functions: [WireValue] = []
    /// nil: the server decides.
    private(set) var choice: WireValue?
    /// Tools by the names of their functions.
    private(set) var byName: [String: ClientTool] = [:]
    private var hosted: (place: String, type: String)?

    /// - Parameter added: tools that came in the course of the conversation, as entries of `tools`.
    init(_ root: WireValue, added: [WireValue] = []) throws(RoutingFailure) {
        for (index, tool) in ((root["tools"]?.items ?? []) + added).enumerated() { try add(tool, at: "tools[\(index)]") }
        try choose(root["tool_choice"] ?? .null)
        if functions.isEmpty, let hosted, choice?.text != "none" { throw Self.refusal(hosted.place, hosted.type) }
    }

    private static func refusal(_ place: String, _ type: String) -> RoutingFailure {
        ResponsesTranslation.refusal(
            place, "a \(type.prefix(100)) runs at OpenAI, not here; tools that you run yourself work")
    }

    private mutating func add(_ tool: WireValue, at place: String, namespace: String? = nil) throws(RoutingFailure) {
        let type = tool["type"]?.text ?? "tool without a type"
        let form: ClientTool.Form
        switch type {
        case "function": form = .function
        case "custom": form = .custom
        case "namespace" where namespace == nil:
            for (index, inner) in (tool["tools"]?.items ?? []).enumerated() {
                try add(inner, at: "\(place).tools[\(index)]", namespace: tool["name"]?.text)
            }
            return
        default:
            guard let builtIn = BuiltInTool(tool) else {
                hosted = hosted ?? (place, type)
                return
            }
            form = .builtIn(builtIn)
        }
        guard let name = tool["name"]?.text ?? (form == .function || form == .custom ? nil : type) else {
            throw ResponsesTranslation.refusal("\(place).name", "a \(type) tool has a `name`")
        }
        let known = ClientTool(form: form, name: name, namespace: namespace)
        // A tool may be loaded again and again.
        guard byName.updateValue(known, forKey: known.functionName) == nil else { return }
        functions.append(known.function(tool))
    }

    private mutating func choose(_ wanted: WireValue) throws(RoutingFailure) {
        if wanted.isNull { return }
        if wanted.text != nil {
            choice = wanted
            return
        }
        let type = wanted["type"]?.text ?? ""
        switch type {
        case "function", "custom": choice = Self.function(Self.name(wanted))
        case "allowed_tools":
            let names = (wanted["tools"]?.items ?? []).map(Self.name)
            functions.removeAll { !names.contains($0["function"]?["name"]?.text ?? "") }
            choice = wanted["mode"]
        case _ where byName[type] != nil: choice = Self.function(type)
        default:
            throw ResponsesTranslation.refusal(
                "tool_choice",
                "`tool_choice` is auto, none, required, one of your own tools, or allowed_tools of them; a \(type.prefix(100)) does not run here"
            )
        }
    }

    private static func name(_ wanted: WireValue) -> String {
        ClientTool.functionName(wanted["name"]?.text ?? wanted["type"]?.text ?? "", namespace: wanted["namespace"]?.text)
    }

    private static func function(_ name: String) -> WireValue {
        .members(["type": .string("function"), "function": .members(["name": .string(name)])])
    }
}
