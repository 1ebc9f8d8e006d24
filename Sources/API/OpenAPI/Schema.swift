import APITypes
import Base
import Gossip
import OperatingSystem
import Selection

/// A JSON schema, written like the value that it describes: `["site": .text, "models": [.text]]`.
package indirect enum Schema: Sendable {
    case anything, text, integer, number, boolean, null
    /// A non-empty string.
    case name
    /// A string of one to this many characters, without control characters.
    case line(Int)
    /// A string that matches a regular expression.
    case pattern(String)
    case amount(ClosedRange<Double>)
    /// RFC 3339 in UTC.
    case time
    case count(ClosedRange<Int>)
    case word([String])
    /// An object. Fields are required unless `optional`; additional fields are always allowed.
    case object([(String, Schema)])
    case list(Schema)
    /// The given schema or null.
    case maybe(Schema)
    /// A field that may be absent.
    case optional(Schema)
    case either([Schema])
    case all([Schema])
    /// A reference to a named schema in the document.
    case named(String)

    /// A duration. The unit is part of the field's name.
    package static func seconds(_ range: ClosedRange<some BinaryInteger>) -> Schema {
        .amount(Double(range.lowerBound)...Double(range.upperBound))
    }

    package static func enumeration<Cases: CaseIterable & RawRepresentable<String>>(_ type: Cases.Type) -> Schema {
        .word(type.allCases.map(\.rawValue))
    }
}

extension Schema: ExpressibleByDictionaryLiteral, ExpressibleByArrayLiteral {
    package init(dictionaryLiteral elements: (String, Schema)...) { self = .object(elements) }
    /// An array whose items each match one of `elements`.
    package init(arrayLiteral elements: Schema...) { self = .list(elements.count == 1 ? elements[0] : .either(elements)) }
}

extension Schema {
    /// Writes JSON Schema 2020-12, as used by OpenAPI 3.1.
    package func write(to writer: inout JSONWriter) {
        writer.object { write(into: &$0) }
    }

    private func write(into writer: inout JSONWriter) {
        switch self {
        case .anything: break
        case .text: writer.field("type", "string")
        case .name:
            writer.field("type", "string")
            writer.field("minLength", 1)
        case .line(let maxLength):
            writer.field("type", "string")
            writer.field("minLength", 1)
            writer.field("maxLength", maxLength)
            writer.field("pattern", #"^[^\u0000-\u001f\u007f-\u009f]*$"#)
        case .pattern(let expression):
            writer.field("type", "string")
            writer.field("pattern", expression)
        case .amount(let range):
            writer.field("type", "number")
            writer.field("minimum", range.lowerBound)
            writer.field("maximum", range.upperBound)
        case .integer: writer.field("type", "integer")
        case .number: writer.field("type", "number")
        case .boolean: writer.field("type", "boolean")
        case .null: writer.field("type", "null")
        case .time:
            writer.field("type", "string")
            writer.field("format", "date-time")
        case .count(let range):
            writer.field("type", "integer")
            writer.field("minimum", range.lowerBound)
            writer.field("maximum", range.upperBound)
        case .word(let words): writer.field("enum", words)
        case .object(let fields): write(fields, into: &writer)
        case .list(let item):
            writer.field("type", "array")
            writer.field("items", schema: item)
        case .maybe(let schema): write("anyOf", [schema, .null], into: &writer)
        case .optional(let schema): schema.write(into: &writer)
        case .either(let schemas): write("anyOf", schemas, into: &writer)
        case .all(let schemas): write("allOf", schemas, into: &writer)
        case .named(let name): writer.field("$ref", "#/components/schemas/\(name)")
        }
    }

    private func write(_ fields: [(String, Schema)], into writer: inout JSONWriter) {
        writer.field("type", "object")
        let required = fields.filter { !$0.1.isOptional }.map(\.0)
        if !required.isEmpty { writer.field("required", required) }
        writer.object("properties") { properties in
            for (name, schema) in fields { properties.field(name, schema: schema) }
        }
    }

    private func write(_ keyword: String, _ schemas: [Schema], into writer: inout JSONWriter) {
        writer.array(keyword) { list in for schema in schemas { schema.write(to: &list) } }
    }

    var isOptional: Bool { if case .optional = self { true } else { false } }
}

/// Response schemas. Unknown values are null, with the key present.
extension Schema {
    package static let modelState = Schema.enumeration(ModelState.self)

    package static let model: Schema = [
        "id": .text, "object": .text, "created": .integer, "owned_by": .text, "state": modelState,
        "context_tokens": .maybe(.integer), "max_model_len": .maybe(.integer), "capabilities": [.text],
        "description": .optional(.text), "endpoints": .optional([.text]), "members": .optional([.text]),
        "max_input_tokens": .maybe(.integer), "max_tokens": .maybe(.integer), "lifecycle": .word(["active", "deprecated"]),
        "retires_at": .maybe(.time), "shutdown_date": .maybe(.text), "reasoning_levels": [.enumeration(ReasoningLevel.self)],
        "default_reasoning_level": .maybe(.text),
        "retires": .maybe(.text), "successor": .maybe(.text),
        "start": .optional(["site": .text, "in_progress": .boolean, "eta_seconds": .maybe(.number), "job": .maybe(.text)]),
        "variants": [
            ["id": .text, "revision": .maybe(.text), "dtype": .maybe(.text), "sites": [.text], "default": .boolean]
        ],
        "sites": [
            [
                "maintenance": .optional(.of(AnnouncedMaintenance.self)),
                "site": .text, "state": modelState, "data_classes": [.text], "data_paths": [.enumeration(DataPath.self)],
                "retires": .maybe(.text),
                "successor": .maybe(.text),
            ]
        ],
    ]

    package static let receipt: Schema = [
        "id": .integer, "requestId": .text, "at": .time, "model": .text, "user": .text, "entry": .text,
        "site": .maybe(.text),
        "reason": .maybe(.enumeration(RouteReason.self)), "tries": .integer, "bounces": .integer, "outcome": .text,
        "candidates": [.of(Receipt.Seen.self)], "decision": .optional(.anything), "idempotency": .optional(.word(["node"])),
        "usage": .optional(.of(Receipt.Usage.self)),
    ]
}

extension JSONWriter {
    /// Writes a member whose value is a schema.
    mutating func field(_ name: String, schema: Schema) {
        key(name)
        schema.write(to: &self)
    }
}
