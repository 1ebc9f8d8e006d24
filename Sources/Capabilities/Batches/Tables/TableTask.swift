import API
import APITypes
import Base
import OperatingSystem

/// What is asked of each row of a table.
struct TableTask: Codable, Sendable, Equatable {
    var model: String
    /// Nil for a text file whose lines are the prompts.
    var prompt: String?
    var system: String?
    /// The allowed answers; empty if any is.
    var choices: [String] = []
    /// The values to extract; empty for one answer.
    var columns: [String] = []
    /// Further fields of each request, as a JSON object.
    var parameters = "{}"

    static let maxChoices = 1000
    static let maxColumns = 100
    private static let maxNameCharacters = 200
    private static let plainColumn = "answer"
    private static let maxPromptStartCharacters = 160

    /// Enough of the prompt to tell batches apart in a list.
    var promptStart: String? {
        prompt.map {
            $0.dropFirst(Self.maxPromptStartCharacters).isEmpty ? $0 : "\($0.prefix(Self.maxPromptStartCharacters))…"
        }
    }
    /// The names of the answer's values.
    var valueNames: [String] { columns.isEmpty ? [Self.plainColumn] : columns }
    var isStructured: Bool { !choices.isEmpty || !columns.isEmpty }
    /// The columns that its prompts name.
    var namedColumns: [String] { [prompt, system].compactMap(\.self).flatMap(PromptTemplate.names) }

    /// Parses the member `table` of a request.
    init(_ table: WireValue) throws(APIError) {
        guard table["model"]?.text != nil else { throw .invalidTableField("model", "the id of a model") }
        model = ""
        prompt = try table.optionalText("prompt")
        system = try table.optionalText("system")
        choices = try Self.names(table, "choices", atMost: Self.maxChoices)
        columns = try Self.names(table, "columns", atMost: Self.maxColumns)
        if choices.count == 1 { throw .invalidTableField("choices", "at least two answers") }
        try change(by: table)
    }

    /// Takes `model` and `parameters`, which may differ when failed rows run again. A parameter that is null is removed.
    mutating func change(by table: WireValue) throws(APIError) {
        model = try table.optionalText("model") ?? model
        guard let given = table["parameters"], !given.isNull else { return }
        let reserved = ["model", "messages", "stream", "n"] + (isStructured ? ["response_format"] : [])
        guard let pairs = given.pairs, !pairs.contains(where: { reserved.contains($0.name) }) else {
            throw .invalidTableField("parameters", "fields of a chat request, except \(reserved.joined(separator: ", "))")
        }
        let merged = pairs.reduce(requestFields) { $1.value.isNull ? $0.without([$1.name]) : $0.with($1.name, $1.value) }
        parameters = String(decoding: merged.json, as: UTF8.self)
    }

    static func names(_ table: WireValue, _ field: String, atMost limit: Int) throws(APIError) -> [String] {
        guard let value = table[field], !value.isNull else { return [] }
        let names = (value.items ?? [.null]).map { $0.text ?? "" }
        guard names.count <= limit, names.allSatisfy({ !$0.isBlank && $0.count <= maxNameCharacters }),
            Set(names.map(TableColumns.key)).count == names.count
        else { throw .invalidTableField(field, "up to \(limit) different texts of 1 to \(maxNameCharacters) characters") }
        return names
    }

    private var requestFields: WireValue { (try? WireJSON.parse(parameters)) ?? .members([:]) }

    /// The fields that all requests share.
    var commonFields: WireValue {
        let fields = requestFields.with("model", .string(model))
        guard isStructured else { return fields }
        let value: WireValue =
            choices.isEmpty
            ? .members(["type": .string("string")])
            : .members(["type": .string("string"), "enum": .list(choices.map { .string($0) })])
        let schema = WireValue.members([
            "type": .string("object"), "properties": .dictionary(valueNames.map { WirePair($0, value) }),
            "required": .list(valueNames.map { .string($0) }), "additionalProperties": .bool(false),
        ])
        let format = WireValue.members(["name": .string("row"), "strict": .bool(true), "schema": schema])
        return fields.with("response_format", .members(["type": .string("json_schema"), "json_schema": format]))
    }

    /// What follows each prompt. Servers enforce a schema, but most do not show it to the model.
    var instruction: String {
        guard isStructured else { return "" }
        func list(_ names: [String]) -> String { names.map { "\"\($0)\"" }.joined(separator: ", ") }
        let values = choices.isEmpty ? "a string, empty if it is not known" : "one of \(list(choices))"
        return "\n\nAnswer with a JSON object that has the keys \(list(valueNames)). Each value is \(values)."
    }
}

extension WireValue {
    /// A member of `table` that may be absent or empty.
    func optionalText(_ field: String) throws(APIError) -> String? {
        guard let value = self[field], !value.isNull else { return nil }
        guard let text = value.text else { throw .invalidTableField(field, "a string") }
        return text.isBlank ? nil : text
    }
}

extension APIError {
    static func invalidTableField(_ field: String, _ allowed: String) -> APIError {
        .invalidParameter("table.\(field)", "`\(field)` takes \(allowed)")
    }

    init(_ error: TableError) { self.init(400, code: error.code, parameter: "table", error.message) }
}
