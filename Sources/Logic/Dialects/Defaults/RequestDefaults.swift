import Base
import Transport

/// The defaults of a group's name. They are written as for chat completions, and fill in what a request in any API leaves out.
package struct RequestDefaults: Sendable {
    package enum API { case chat, completions, messages, responses }

    /// The objects that are filled member by member.
    private static let containers: Set<String> = ["chat_template_kwargs", "reasoning", "text"]
    /// A request that has one of these gets no default for the field.
    private static let equivalents = [
        "max_tokens": ["max_completion_tokens"], "max_completion_tokens": ["max_tokens"], "stop_sequences": ["stop"],
        "response_format": ["output_format", "structured_outputs", "json_schema", "grammar"],
    ]
    private static let chatOnlyFields: Set<String> = ["chat_template_kwargs", "reasoning_effort", "verbosity"]
    private static let thinkingFields = [
        "chat_template_kwargs", "reasoning", "reasoning_effort", "thinking", "output_config",
    ]

    private let fields: WireValue

    /// Nil unless the text is a JSON object.
    package init?(json: String) {
        guard let fields = try? WireJSON.parse(json), fields.isObject else { return nil }
        self.fields = fields
    }

    /// The edits for a valid body; nil if it leaves nothing out.
    package func edits(for body: UnsafeRawBufferPointer, in api: API) -> (splices: [BodySplice], filled: FilledFields)? {
        let names =
            (Self.written(fields, for: api).pairs ?? []).map(\.name) + Self.equivalents.values.joined() + Self.thinkingFields
        var given = GivenFields(body: body, names: Set(names))
        guard (try? JSONScanner.object(body, visitor: &given)) != nil, let end = body.lastIndex(of: UInt8(ascii: "}")) else {
            return nil
        }
        let request = given.values
        var splices: [BodySplice] = []
        var added: [UInt8] = []
        var paths: [String] = []
        for field in Self.written(fields(agreeingWith: request), for: api).pairs ?? [] {
            let hasEquivalent = Self.equivalents[field.name]?.contains { request[$0]?.isNull == false } == true
            guard !hasEquivalent, let value = Self.fill(request[field.name], with: field.value, at: field.name, &paths)
            else { continue }
            if let range = given.ranges[field.name] {
                splices.append(BodySplice(range, value.json))
            } else {
                added += Array(",\(jsonQuoted(field.name)):".utf8) + value.json
            }
        }
        return FilledFields(paths.joined(separator: ",")).map { (splices.inOrder + [BodySplice(end..<end, added)], $0) }
    }

    /// The defaults that were filled into a chat completion, as a JSON object with their paths as names.
    package func json(of filled: FilledFields) -> String {
        let pairs = filled.paths.compactMap { path in
            path.split(separator: ".").reduce(fields as WireValue?) { $0?[String($1)] }.map { WirePair(path, $0) }
        }
        return String(decoding: WireValue.dictionary(pairs).json, as: UTF8.self)
    }

    /// The new value of a field; nil if the request's own stays.
    private static func fill(_ own: WireValue?, with value: WireValue, at path: String, _ paths: inout [String])
        -> WireValue?
    {
        guard let own, !own.isNull else {
            paths.append(own == nil ? path : path + FilledFields.nullMark)
            return value
        }
        guard containers.contains(path), own.isObject else { return nil }
        var merged: WireValue?
        for member in value.pairs ?? [] {
            guard let filled = fill(own[member.name], with: member.value, at: "\(path).\(member.name)", &paths) else {
                continue
            }
            merged = (merged ?? own).with(member.name, filled)
        }
        return merged
    }

    /// The defaults without those that the request has overruled in other words.
    private func fields(agreeingWith request: WireValue) -> WireValue {
        var kept = fields
        if request["output_config"]?["format"]?.isNull == false { kept = kept.without(["response_format"]) }
        let wish = ThinkingWish(request)
        let disagrees = wish.isOn != nil && wish.isOn != ThinkingWish(fields).isOn
        if disagrees || wish.effort != nil { kept = kept.without(["reasoning_effort"]) }
        guard disagrees, let options = kept["chat_template_kwargs"]?.without(Set(ThinkingWish.templateSwitches)) else {
            return kept
        }
        return options.pairs?.isEmpty == false
            ? kept.with("chat_template_kwargs", options) : kept.without(["chat_template_kwargs"])
    }

    /// Gives fields the names that an API has for them. All others reach the server through the translation as they are.
    private static func written(_ fields: WireValue, for api: API) -> WireValue {
        (fields.pairs ?? []).reduce(.members([:])) { all, field in
            func nesting(_ value: WireValue, as name: String, in outer: String) -> WireValue {
                all.with(outer, (all[outer] ?? .members([:])).with(name, value))
            }
            let value = field.value
            switch (api, field.name) {
            case (.completions, _) where chatOnlyFields.contains(field.name): return all
            case (.completions, "max_completion_tokens"): return all.with("max_tokens", value)
            // A message must have its own limit.
            case (.messages, "max_tokens"), (.messages, "max_completion_tokens"): return all
            case (.messages, "stop"): return all.with("stop_sequences", value.isText ? .list([value]) : value)
            case (.responses, "max_tokens"), (.responses, "max_completion_tokens"):
                return all.with("max_output_tokens", value)
            case (.responses, "reasoning_effort"): return nesting(value, as: "effort", in: "reasoning")
            case (.responses, "verbosity"): return nesting(value, as: "verbosity", in: "text")
            case (.responses, "response_format"):
                return nesting(value["json_schema"]?.with("type", .string("json_schema")) ?? value, as: "format", in: "text")
            default: return all.with(field.name, value)
            }
        }
    }
}

/// Some top-level fields of a body. Only objects, texts and null are read: any other value counts as true.
private struct GivenFields: JSONFieldVisitor {
    /// A larger value counts as given, and is left alone.
    private static let maxReadBytes = 1 << 20

    let body: UnsafeRawBufferPointer
    let names: Set<String>
    var values = WireValue.members([:])
    var ranges: [String: Range<Int>] = [:]

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
        let name = JSONScanner.text(body, in: key)
        guard names.contains(name) else { return }
        ranges[name] = value
        values = values.with(name, read(value, kind) ?? .bool(true))
    }

    private func read(_ range: Range<Int>, _ kind: JSONKind) -> WireValue? {
        guard range.count <= Self.maxReadBytes else { return nil }
        switch kind {
        case .null: return .null
        case .string, .object: return try? WireJSON.parse(Array(body[range]))
        default: return nil
        }
    }
}
