/// Derives every field of a kind of file, with its allowed values and default, from the code that decodes it.
///
/// It runs the decoder with every field present but without a value, and records what the decoder would accept. If fields depend on another
/// field's value, it runs again for each choice.
package final class FieldSurvey {
    package struct Field: Equatable {
        /// Such as `models[].backend.url`; `NAME` stands for a user-defined key.
        package var path: String
        /// A description of the allowed values.
        package var allowed: String
        /// The default, if there is one.
        package var fallback: String?
        /// Whether the field is required when its parent is present.
        package var isRequired: Bool
        /// The values of other fields that this field depends on, such as `kind: "openai"`.
        package var conditions: [String] = []
    }

    /// The choices that this run assumes, by field path.
    private let assumed: [String: String]
    private var found: [String: Field] = [:]
    private var choices: [String: [String]] = [:]
    private var requestedPaths: Set<String> = []
    /// The fields that the decoder treats as optional.
    private var optionalPaths: Set<String> = []

    private init(assuming assumed: [String: String]) { self.assumed = assumed }

    // MARK: During a run

    /// Records that the decoder accesses a field.
    func recordAccess(for path: FieldPath) { requestedPaths.insert(Self.name(path)) }

    /// Records that the decoder checks whether a field is present.
    func recordOptionalAccess(_ path: FieldPath) { optionalPaths.insert(Self.name(path)) }

    /// Records the values that the decoder accepts for a field.
    package func note(_ cursor: ConfigurationCursor, _ allowed: String, default fallback: String? = nil) {
        let path = Self.name(cursor.path)
        guard found[path] == nil else { return }
        found[path] = Field(
            path: path, allowed: allowed, fallback: fallback,
            isRequired: fallback == nil && !cursor.isOptional && !optionalPaths.contains(path))
    }

    /// Records that the decoder branches on a field's value.
    ///
    /// - Returns: whether this run assumes that value.
    func assumes(_ text: String, at path: FieldPath) -> Bool {
        let name = Self.name(path)
        if choices[name]?.contains(text) != true { choices[name, default: []].append(text) }
        return assumed[name] == text
    }

    private static func name(_ path: FieldPath) -> String {
        var text = ""
        for step in path.steps {
            switch step {
            case .item: text += "[]"
            case .key(let key): text += text.isEmpty ? key : ".\(key)"
            }
        }
        return text
    }

    // MARK: Combining runs

    /// - Returns: the fields sorted by path, and the paths that the decoder accesses without describing their values.
    package static func fields<Value>(_ read: (ConfigurationFields) -> Value) -> (fields: [Field], unexplained: [String]) {
        var runs: [FieldSurvey] = []
        var pending: [[String: String]] = [[:]]
        var known: Set<String> = []
        while let assumed = pending.popLast() {
            let survey = FieldSurvey(assuming: assumed)
            Decoding.survey(survey, read)
            runs.append(survey)
            for (path, texts) in survey.choices where known.insert(path).inserted {
                for text in texts { pending.append(assumed.merging([path: text]) { $1 }) }
            }
        }
        var fields: [String: Field] = [:]
        for run in runs { fields.merge(run.found) { first, _ in first } }
        for path in fields.keys { fields[path]?.conditions = conditions(of: path, in: runs) }
        let requestedPaths = runs.reduce(into: Set<String>()) { $0.formUnion($1.requestedPaths) }
        let unexplained = requestedPaths.filter { path in
            fields[path] == nil && !fields.keys.contains { $0.hasPrefix("\(path).") || $0.hasPrefix("\(path)[]") }
        }
        return (folded(fields).sorted { $0.path < $1.path }, unexplained.sorted())
    }

    private static func conditions(of path: String, in runs: [FieldSurvey]) -> [String] {
        var conditions: [String] = []
        for choice in Set(runs.flatMap(\.choices.keys)).sorted() {
            let matching = runs.filter { $0.assumed[choice] != nil }
            let values = Set(matching.filter { $0.found[path] != nil }.compactMap { $0.assumed[choice] })
            guard !values.isEmpty, values != Set(matching.compactMap { $0.assumed[choice] }) else { continue }
            let name = choice.split(separator: ".").last.map(String.init) ?? choice
            // The field may also belong to objects that do not have this choice.
            let isElsewhere = runs.contains { $0.found[path] != nil && $0.choices[choice] == nil }
            let list = values.sorted().map { Quoting.json($0) }.joined(separator: ", ")
            conditions.append("\(name): \(list)\(isElsewhere ? " or none" : "")")
        }
        return conditions
    }

    /// Merges each list's item description into the list, and drops required objects, which add no information.
    private static func folded(_ fields: [String: Field]) -> [Field] {
        fields.values.compactMap { field in
            var field = field
            if field.path.hasSuffix("[]") { return nil }
            if let item = fields["\(field.path)[]"] { field.allowed += ", each \(item.allowed)" }
            return field.allowed == ConfigurationCursor.objectDescription && field.isRequired ? nil : field
        }
    }
}
