import Base
import Transport

/// The `modelGroups` section: names that stand for the first of some models that can answer.
package struct ModelGroups: Equatable, Sendable {
    package static let maxGroups = 64
    package static let maxMembers = 16

    /// The IDs or aliases of each group's members, the preferred first.
    package var members: [String: [String]] = [:]
    /// For some groups, the fields that requests get unless they have them, as a JSON object.
    package var defaults: [String: String] = [:]
}

extension ModelGroups: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Names that fall back from one model to the next. See \(ManualPage.models)."

    package mutating func visit(_ table: SettingsTable) {
        let names = table.keys(members.keys.sorted(), atMost: Self.maxGroups, "groups") { name in
            (1...256).contains(name.utf8.count) && Names.isModel(name)
                ? nil : "has an invalid name; allowed: a name like a model's"
        }
        for name in names {
            let cursor = table.reading?[name]
            // The field reference describes both forms.
            let isSurvey = cursor?.decoding.survey != nil
            let isObject = if case .object = cursor?.value?.content { true } else { cursor == nil && defaults[name] != nil }
            if !isObject { visitMembers(of: name, under: name, in: table, groups: names) }
            guard isObject || isSurvey else { continue }
            table.object(name, .required) { group in
                visitMembers(of: name, under: "members", in: group, groups: names)
                group.json("defaults", &defaults[name])
                if let json = defaults[name], let problem = DefaultsRules.problem(in: json) {
                    group.reading?["defaults"].fail(problem)
                }
            }
        }
    }

    private mutating func visitMembers(of name: String, under key: String, in table: SettingsTable, groups: [String]) {
        table.list(key, &members[name, default: []], atLeast: 1, atMost: Self.maxMembers, unique: true) { item in
            let member = item.modelName()
            if groups.contains(member) { item.fail("found the model group \(member); allowed: models") }
            return member
        }
    }

    /// Reports the groups that have one of these names, which would hide them.
    package func check(against taken: some Sequence<String>, by fields: ConfigurationFields) {
        for name in taken where members[name] != nil {
            fields["modelGroups"].fail(
                "\(name) is the name of a model or an alias, which never falls back; allowed: a name of its own"
            )
        }
    }
}

/// What the `defaults` of a group may have.
private enum DefaultsRules {
    /// These two keep the names of all filled fields within one header. The options of a template count as fields.
    private static let maxFields = 32
    private static let maxNameBytes = 64

    /// Fields that change the shape of an answer or whose cache it uses, or that fit only some requests.
    private static let clientsFields = InferenceBody.nonParameterKeys.union([
        "n", "tool_choice", "function_call", "cache_salt", "logprobs", "top_logprobs", "include",
    ])
    /// The names that chat completions have for the fields of the other APIs.
    private static let chatNames = [
        "thinking": "reasoning_effort", "reasoning": "reasoning_effort", "output_config": "reasoning_effort",
        "max_output_tokens": "max_tokens", "stop_sequences": "stop", "text": "response_format",
        "output_format": "response_format",
    ]
    private static let numbers: Set<String> = [
        "temperature", "top_p", "top_k", "min_p", "seed", "presence_penalty", "frequency_penalty", "repetition_penalty",
    ]

    static func problem(in json: String) -> String? {
        guard let root = try? WireJSON.parse(json), let fields = root.pairs else {
            return "is not JSON; allowed: finite numbers"
        }
        let names = (fields + (root["chat_template_kwargs"]?.pairs ?? [])).map(\.name)
        if names.count > maxFields { return "found \(names.count) fields; allowed: at most \(maxFields)" }
        if let name = names.first(where: { !isName($0) }) {
            return
                "found the field \(Quoting.excerpt(name)); allowed: names of at most \(maxNameBytes) letters, digits and _"
        }
        return fields.lazy.compactMap(problem(with:)).first
    }

    private static func isName(_ name: String) -> Bool {
        (1...maxNameBytes).contains(name.utf8.count)
            && name.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || $0 == UInt8(ascii: "_") }
    }

    private static func problem(with field: WirePair) -> String? {
        let name = field.name
        if clientsFields.contains(name.lowercased()) {
            return
                "found \(name), which only a request may set; allowed: parameters such as temperature and reasoning_effort"
        }
        if let chatName = chatNames[name] {
            return "found \(name); allowed: the fields of chat completions, here \(chatName)"
        }
        let found = "found \(name): \(Quoting.cut(String(decoding: field.value.json, as: UTF8.self)))"
        if field.value.isNull { return "\(found); allowed: a value, or no such field" }
        if numbers.contains(name), field.value.number == nil { return "\(found); allowed: a number" }
        if name == "reasoning_effort", !field.value.isText {
            return "\(found); allowed: a text such as \"none\" or \"high\""
        }
        if name == "chat_template_kwargs", !field.value.isObject { return "\(found); allowed: an object" }
        return WireValue.dictionary([field]).json.withUnsafeBytes { body in
            do throws(JSONSyntaxError) {
                return try InferenceBody.scan(body).removals.isEmpty
                    ? nil : "\(found), which no server gets; allowed: other fields"
            } catch { return "\(found), which no request may have: \(error.reason)" }
        }
    }
}
