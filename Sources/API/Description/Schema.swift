import Base

/// The shape of a JSON value, written as its value would be: `["site": .text, "models": [.text]]`.
indirect enum Schema: Sendable {
    case anything, text, integer, number, boolean, null
    /// A text that is not empty.
    case name
    /// One to so many characters, none of them a control character.
    case line(Int)
    /// A text that a regular expression matches.
    case pattern(String)
    case amount(ClosedRange<Double>)
    /// RFC 3339 in UTC.
    case time
    case count(ClosedRange<Int>)
    case word([String])
    /// Fields may be missing where they are `optional`; there may always be others.
    case object([(String, Schema)])
    case list(Schema)
    /// Or null.
    case maybe(Schema)
    /// The field need not be there.
    case optional(Schema)
    case either([Schema])
    case all([Schema])
    /// One that the document has under this name.
    case named(String)

    /// How long something lasts, with its unit in the field's name.
    static func seconds(_ allowed: ClosedRange<some BinaryInteger>) -> Schema {
        .amount(Double(allowed.lowerBound)...Double(allowed.upperBound))
    }

    static func words<Words: CaseIterable & RawRepresentable<String>>(_ type: Words.Type) -> Schema {
        .word(type.allCases.map(\.rawValue))
    }
}

extension Schema: ExpressibleByDictionaryLiteral, ExpressibleByArrayLiteral {
    init(dictionaryLiteral elements: (String, Schema)...) { self = .object(elements) }
    /// What any of its items is.
    init(arrayLiteral elements: Schema...) { self = .list(elements.count == 1 ? elements[0] : .either(elements)) }
}

extension Schema {
    /// As JSON Schema 2020-12, which OpenAPI 3.1 has it in.
    func write(to writer: inout JSONWriter) {
        writer.object { write(into: &$0) }
    }

    private func write(into writer: inout JSONWriter) {
        switch self {
        case .anything: break
        case .text: writer.field("type", "string")
        case .name:
            writer.field("type", "string")
            writer.field("minLength", 1)
        case .line(let longest):
            writer.field("type", "string")
            writer.field("minLength", 1)
            writer.field("maxLength", longest)
            writer.field("pattern", #"^[^\u0000-\u001f\u007f-\u009f]*$"#)
        case .pattern(let expression):
            writer.field("type", "string")
            writer.field("pattern", expression)
        case .amount(let allowed):
            writer.field("type", "number")
            writer.field("minimum", allowed.lowerBound)
            writer.field("maximum", allowed.upperBound)
        case .integer: writer.field("type", "integer")
        case .number: writer.field("type", "number")
        case .boolean: writer.field("type", "boolean")
        case .null: writer.field("type", "null")
        case .time:
            writer.field("type", "string")
            writer.field("format", "date-time")
        case .count(let allowed):
            writer.field("type", "integer")
            writer.field("minimum", allowed.lowerBound)
            writer.field("maximum", allowed.upperBound)
        case .word(let words): writer.field("enum", words)
        case .object(let fields): write(fields, into: &writer)
        case .list(let item):
            writer.field("type", "array")
            writer.key("items")
            item.write(to: &writer)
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
        writer.key("properties")
        writer.object { properties in
            for (name, schema) in fields {
                properties.key(name)
                schema.write(to: &properties)
            }
        }
    }

    private func write(_ how: String, _ schemas: [Schema], into writer: inout JSONWriter) {
        writer.key(how)
        writer.array { list in for schema in schemas { schema.write(to: &list) } }
    }

    private var isOptional: Bool { if case .optional = self { true } else { false } }
}
