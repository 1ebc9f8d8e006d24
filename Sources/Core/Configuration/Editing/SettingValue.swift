import Base

/// A value in the configuration of a client or a node, before it is written as JSON, TOML or YAML.
package enum SettingValue: Equatable, Sendable {
    case text(String)
    case integer(Int)
    case number(Double)
    case boolean(Bool)
    case texts([String])
    case object([Setting])
    /// A list of objects. Each is identified by its first setting: it is merged into the item with the same value, or appended.
    case items([[Setting]])

    /// The value as one line of JSON. Scalars are written the same way in TOML and YAML.
    package var inline: String {
        switch self {
        case .text(let text): Quoting.json(text)
        case .integer(let number): "\(number)"
        case .number(let number): ConfigurationWriter.Value.number(number).json
        case .boolean(let flag): "\(flag)"
        case .texts(let texts): "[" + texts.map { Quoting.json($0) }.joined(separator: ", ") + "]"
        case .object(let settings):
            "{" + settings.map { "\(Quoting.json($0.key)): \($0.value.inline)" }.joined(separator: ", ") + "}"
        case .items(let items): "[" + items.map { SettingValue.object($0).inline }.joined(separator: ", ") + "]"
        }
    }
}

/// One setting of a client's configuration. An object is merged into the existing one; any other value replaces it.
package struct Setting: Equatable, Sendable {
    package var key: String
    package var value: SettingValue

    package init(_ key: String, _ value: SettingValue) {
        self.key = key
        self.value = value
    }
}

extension SettingValue: ExpressibleByStringLiteral, ExpressibleByDictionaryLiteral {
    package init(stringLiteral value: String) { self = .text(value) }
    package init(dictionaryLiteral elements: (String, SettingValue)...) {
        self = .object(elements.map { Setting($0, $1) })
    }
}

/// Why settings cannot be merged into a file without risking its content.
package struct SettingsError: Error, Equatable, Sendable {
    package var message: String

    package init(line: Int, _ message: String) { self.message = "line \(line): \(message)" }

    package init(_ error: TextError) { message = error.description }
}

/// Replacements in a text. They are applied all at once, so positions stay valid until then.
package struct TextEdits<Element> {
    private var edits: [(range: Range<Int>, text: [Element])] = []

    package init() {}

    package mutating func replace(_ range: Range<Int>, with text: some Sequence<Element>) {
        edits.append((range, Array(text)))
    }
    package mutating func insert(_ text: some Sequence<Element>, at index: Int) { replace(index..<index, with: text) }

    /// Applies the edits. Edits at the same position keep their order.
    package func apply(to text: [Element]) -> [Element] {
        var result: [Element] = []
        var index = 0
        for edit in edits.enumerated().sorted(by: {
            ($0.element.range.lowerBound, $0.offset) < ($1.element.range.lowerBound, $1.offset)
        }) {
            result += text[index..<edit.element.range.lowerBound]
            result += edit.element.text
            index = edit.element.range.upperBound
        }
        return result + text[index...]
    }
}
