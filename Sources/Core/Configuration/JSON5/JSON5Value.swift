/// A position in a text file. Line and column are 1-based; columns count Unicode scalars, and a tab is one.
package struct SourcePosition: Hashable, Sendable {
    package var line: Int
    var column: Int
}

/// A JSON5 value and its position.
package struct JSON5Value: Sendable {
    package var position: SourcePosition
    package var content: JSON5Content
    /// The value's range in `JSON5Source.scalars`.
    package var range: Range<Int>
}

/// The content of a JSON5 value. Members are in source order, and keys are unique.
package enum JSON5Content: Sendable {
    case null
    case boolean(Bool)
    case number(JSON5Number)
    case string(String)
    case array([JSON5Value])
    case object([JSON5Member])
}

/// One `key: value` of an object.
package struct JSON5Member: Sendable {
    package var key: String
    var keyPosition: SourcePosition
    package var value: JSON5Value
}

/// A number as written and as read. `Infinity` and `NaN` are numbers too: fields that need finite ones refuse them.
package struct JSON5Number: Sendable {
    /// The number's source text.
    var text: String
    package var value: Double
    /// The exact value where it is a whole number that an `Int` holds.
    var integer: Int?
}

/// A JSON5 syntax error and its position.
package struct JSON5Error: Error, Equatable, Sendable {
    package var position: SourcePosition
    /// The field being read, such as `models[1].backend.url`; empty at the top.
    package var field: String
    /// What was found and what is allowed there.
    package var message: String
}

/// A parsed JSON5 document. Duplicate keys do not stop the parser; they are listed.
package struct JSON5Document: Sendable {
    package var root: JSON5Value
    package var duplicateKeys: [JSON5Error]
}

extension JSON5Value {
    /// The value of an object's member.
    package subscript(key: String) -> JSON5Value? {
        guard case .object(let members) = content else { return nil }
        return members.first { $0.key == key }?.value
    }

    /// The elements of a list, or the values of an object's members.
    package var children: [JSON5Value] {
        switch content {
        case .array(let items): items
        case .object(let members): members.map(\.value)
        default: []
        }
    }

    package var number: Double? { if case .number(let number) = content { number.value } else { nil } }

    package var text: String? { if case .string(let text) = content { text } else { nil } }

    /// The value as single-line JSON (RFC 8259), for settings that are passed through. `NaN` and `Infinity` become null.
    package var json: String {
        switch content {
        case .null: return "null"
        case .boolean(let truth): return truth ? "true" : "false"
        case .number(let number):
            if let integer = number.integer { return "\(integer)" }
            return number.value.isFinite ? "\(number.value)" : "null"
        case .string(let text): return Quoting.json(text)
        case .array(let items): return "[" + items.map(\.json).joined(separator: ", ") + "]"
        case .object(let members):
            return "{" + members.map { Quoting.json($0.key) + ": " + $0.value.json }.joined(separator: ", ") + "}"
        }
    }
}

/// The path from a document's root to a value, printed as `models[1].backend.url`.
package struct FieldPath: Equatable, Sendable, CustomStringConvertible {
    /// One path component.
    enum Step: Equatable, Sendable {
        case key(String)
        case item(Int)
    }

    var steps: [Step] = []

    func key(_ key: String) -> FieldPath { FieldPath(steps: steps + [.key(key)]) }
    func item(_ index: Int) -> FieldPath { FieldPath(steps: steps + [.item(index)]) }

    package var description: String {
        var text = ""
        for step in steps {
            switch step {
            case .item(let index):
                text += "[\(index)]"
            case .key(let key) where Self.isPlain(key):
                text += text.isEmpty ? key : ".\(key)"
            case .key(let key):
                text += "[\(Quoting.excerpt(key))]"
            }
        }
        return text
    }

    private static func isPlain(_ key: String) -> Bool {
        let plain = key.unicodeScalars.allSatisfy {
            $0.isASCII && ($0.properties.isAlphabetic || ("0"..."9").contains($0) || $0 == "_" || $0 == "$" || $0 == "-")
        }
        return plain && !key.isEmpty && key.utf8.count <= 64
    }
}
