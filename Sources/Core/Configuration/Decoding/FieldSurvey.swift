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
        /// What it allows instead under a condition, by that condition.
        package var exceptions: [String: String] = [:]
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
        for choice in known.sorted() {
            addConditions(on: choice, to: &fields, from: runs)
            addExceptions(on: choice, to: &fields, from: runs)
        }
        let requestedPaths = runs.reduce(into: Set<String>()) { $0.formUnion($1.requestedPaths) }
        let unexplained = requestedPaths.subtracting(fields.keys).subtracting(fields.keys.flatMap(parents))
        return (folded(fields).sorted { $0.path < $1.path }, unexplained.sorted())
    }

    /// The objects and lists that contain a field: `a` and `a[]` for `a[].b`.
    private static func parents(of path: String) -> [String] {
        path.indices.filter { path[$0] == "." || path[$0] == "[" }.map { String(path[..<$0]) }
    }

    /// Adds a condition to each field that exists only with some values of the field `choice`.
    private static func addConditions(on choice: String, to fields: inout [String: Field], from runs: [FieldSurvey]) {
        var allValues: Set<String> = []
        var valuesByField: [String: Set<String>] = [:]
        for run in runs {
            guard let value = run.assumed[choice] else { continue }
            allValues.insert(value)
            for path in run.found.keys { valuesByField[path, default: []].insert(value) }
        }
        for (path, values) in valuesByField where values != allValues {
            // The field may also belong to objects that do not have this choice.
            let isElsewhere = runs.contains { $0.found[path] != nil && $0.choices[choice] == nil }
            fields[path]?.conditions.append(condition(choice, values) + (isElsewhere ? " or none" : ""))
        }
    }

    /// Adds an exception to each field that allows something else with some values of the field `choice`.
    private static func addExceptions(on choice: String, to fields: inout [String: Field], from runs: [FieldSurvey]) {
        for (path, field) in fields {
            var valuesByAllowed: [String: Set<String>] = [:]
            for run in runs {
                guard let value = run.assumed[choice], let allowed = run.found[path]?.allowed else { continue }
                valuesByAllowed[allowed, default: []].insert(value)
            }
            guard let usualValues = valuesByAllowed.removeValue(forKey: field.allowed) else { continue }
            // If a value has both descriptions, another choice makes the difference.
            for (allowed, values) in valuesByAllowed where values.isDisjoint(with: usualValues) {
                fields[path]?.exceptions[condition(choice, values)] = allowed
            }
        }
    }

    private static func condition(_ choice: String, _ values: Set<String>) -> String {
        let name = choice.split(separator: ".").last.map(String.init) ?? choice
        let list = values.sorted().map { Quoting.json($0) }.joined(separator: ", ")
        return "\(name): \(list)"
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
