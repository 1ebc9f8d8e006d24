import Base

/// The fields of an object. Reading a key marks it as known; keys that are never read are errors.
package final class ConfigurationFields {
    /// The object itself.
    package let cursor: ConfigurationCursor
    private let members: [JSON5Member]
    private let indices: [String: Int]
    private var known: [String] = []

    init(_ members: [JSON5Member], of cursor: ConfigurationCursor) {
        self.cursor = cursor
        self.members = members
        indices = Dictionary(members.enumerated().map { ($1.key, $0) }, uniquingKeysWith: { first, _ in first })
    }

    package subscript(key: String) -> ConfigurationCursor {
        if !known.contains(key) { known.append(key) }
        let path = cursor.path.key(key)
        cursor.decoding.survey?.recordAccess(for: path)
        var value = indices[key].map { members[$0].value }
        if case .null = value?.content { value = nil }
        return ConfigurationCursor(
            value: value, position: value?.position ?? cursor.position, path: path,
            decoding: cursor.decoding, isMuted: cursor.isMuted)
    }

    /// Whether the object has a key, without marking it as known.
    package func holds(_ key: String) -> Bool { indices[key] != nil }

    /// All keys and values of an object with user-defined keys. Marks them all as known.
    package func entries() -> [(key: String, value: ConfigurationCursor, keyPosition: SourcePosition)] {
        guard cursor.decoding.survey == nil else {
            var value = self["NAME"]
            value.isOptional = true
            return [("NAME", value, cursor.position)]
        }
        return members.map { ($0.key, self[$0.key], $0.keyPosition) }
    }

    /// Records an error about the value as a whole if there is one, even if it is not an object.
    func failIfPresent(_ message: String) {
        if cursor.isPresent { cursor.decoding.record(message, field: cursor.path.description, at: cursor.position) }
    }

    /// Accepts every key, for when the valid ones cannot be determined.
    package func ignoreUnknown() { known = members.map(\.key) }

    /// Reports the keys that were never read, with suggestions.
    func reportUnknown() {
        guard !cursor.isMuted else { return }
        let names = Set(known)
        for (order, member) in members.filter({ !names.contains($0.key) }).enumerated() {
            // Errors past the limit are only counted, so skip suggestions for a hostile file's thousands of keys.
            let isReported = order < ConfigurationErrors.maxReportedErrors
            var suggestion = isReported ? Suggestions.question(member.key, among: known) : ""
            if suggestion.isEmpty { suggestion = "; allowed: \(known.joined(separator: ", "))" }
            cursor.decoding.record(
                "unknown key\(suggestion)", field: cursor.path.key(member.key).description, at: member.keyPosition)
        }
    }
}

extension ConfigurationCursor {
    static let objectDescription = "an object { … }"

    /// Reads a required object.
    package func object<Value>(_ body: (ConfigurationFields) -> Value) -> Value {
        guard case .object(let members) = value?.content else {
            refuse(allowed: Self.objectDescription)
            return emptyObject(muted: true, body)
        }
        let fields = ConfigurationFields(members, of: self)
        let result = body(fields)
        fields.reportUnknown()
        return result
    }

    /// Reads an object that may be omitted because all its fields have defaults.
    package func objectOrDefaults<Value>(_ body: (ConfigurationFields) -> Value) -> Value {
        value != nil ? object(body) : emptyObject(muted: isMuted, body)
    }

    private func emptyObject<Value>(muted: Bool, _ body: (ConfigurationFields) -> Value) -> Value {
        let cursor = ConfigurationCursor(value: value, position: position, path: path, decoding: decoding, isMuted: muted)
        return body(ConfigurationFields([], of: cursor))
    }

    /// Reads a list. An omitted list is empty, which is an error if `atLeast` is positive.
    package func list<Value>(atLeast: Int = 0, atMost: Int, _ item: (ConfigurationCursor) -> Value) -> [Value] {
        let allowed = atLeast > 0 ? "a list of \(atLeast) to \(atMost)" : "a list of at most \(atMost)"
        if let survey = decoding.survey {
            var cursor = self
            cursor.isOptional = isOptional || atLeast == 0
            survey.note(cursor, allowed)
            _ = item(
                ConfigurationCursor(value: nil, position: position, path: path.item(0), decoding: decoding, isMuted: isMuted)
            )
            return []
        }
        if value == nil && atLeast == 0 { return [] }
        guard case .array(let values) = value?.content else {
            refuse(allowed: allowed)
            return []
        }
        guard (atLeast...atMost).contains(values.count) else {
            fail("found a list of \(values.count); allowed: \(allowed)")
            return []
        }
        return values.enumerated().map { index, value in
            item(
                ConfigurationCursor(
                    value: value, position: value.position, path: path.item(index), decoding: decoding, isMuted: isMuted))
        }
    }
}

/// Enforces unique names within a part of a file.
package final class UniqueNames {
    private var lines: [String: Int] = [:]

    package init() {}

    /// Claims a name for the field at `cursor`, or records an error if it is taken. Empty placeholders are ignored.
    package func claim(_ name: String, by cursor: ConfigurationCursor) {
        guard !name.isEmpty else { return }
        if let line = lines[name] {
            cursor.fail("found \(cursor.found), which line \(line) has already; allowed: each once")
        } else {
            lines[name] = cursor.position.line
        }
    }
}

/// Suggests corrections for an unknown word.
package enum Suggestions {
    /// Longer words are not compared, which bounds the cost.
    static let maxComparedScalars = 64

    /// Up to three candidates, closest first. Matches a different spelling, a typo, or a prefix (`timeout` for `timeoutSeconds`).
    static func of(_ word: String, among candidates: [String]) -> [String] {
        let typed = Array(word.lowercased().unicodeScalars)
        guard !typed.isEmpty, typed.count <= maxComparedScalars else { return [] }
        var ranked: [(distance: Int, order: Int, name: String)] = []
        for (order, candidate) in candidates.enumerated() {
            let name = Array(candidate.lowercased().unicodeScalars.prefix(maxComparedScalars))
            var distance = editDistance(typed, name)
            let isPrefix = typed.count >= 3 && (name.starts(with: typed) || typed.starts(with: name) && name.count >= 3)
            if isPrefix { distance = min(distance, 2) }
            if distance <= max(1, min(typed.count, name.count) / 3) || isPrefix {
                ranked.append((distance, order, candidate))
            }
        }
        ranked.sort { ($0.distance, $0.order) < ($1.distance, $1.order) }
        return ranked.prefix(3).map(\.name)
    }

    /// `; did you mean …?`, or an empty string if nothing is close.
    package static func question(_ word: String, among candidates: [String], quote: String = "`") -> String {
        let names = of(word, among: candidates).map { quote + $0 + quote }
        return names.isEmpty ? "" : "; did you mean \(names.joined(separator: " or "))?"
    }
}
