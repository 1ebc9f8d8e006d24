/// Writes commented JSON5, indented by two spaces per level.
package struct ConfigurationWriter {
    /// A value on one line.
    package enum Value: Equatable {
        case text(String)
        case texts([String])
        case integer(Int)
        case number(Double)
        case boolean(Bool)
        /// Text that is written verbatim.
        case json(String)

        package var json: String {
            switch self {
            case .text(let text): Quoting.json(text)
            case .texts(let texts): "[\(texts.map(Quoting.json).joined(separator: ", "))]"
            case .integer(let integer): "\(integer)"
            case .number(let number): ConfigurationCursor.text(of: number)
            case .boolean(let boolean): "\(boolean)"
            case .json(let text): text
            }
        }
    }

    package private(set) var text = ""
    private var depth = 0

    package init() {}

    package mutating func line(_ content: String = "") {
        text += content.isEmpty ? "\n" : String(repeating: "  ", count: depth) + content + "\n"
    }

    package mutating func comment(_ commentText: String) { line("// \(commentText)") }

    /// Writes a field, unless its value is nil.
    package mutating func field(_ key: String, _ value: Value?) {
        if let value { line("\(key): \(value.json),") }
    }

    /// Writes the settings that `visit` names.
    package mutating func settings<Subject>(of subject: Subject, _ visit: (inout Subject, SettingsTable) -> Void) {
        var subject = subject
        for text in SettingsTable.lines({ visit(&subject, $0) }) { line(text) }
    }

    /// Writes an object; without a key, the top-level one.
    package mutating func object(_ key: String?, _ body: (inout ConfigurationWriter) -> Void) {
        line(key.map { "\($0): {" } ?? "{")
        depth += 1
        body(&self)
        depth -= 1
        line(key == nil ? "}" : "},")
    }

    /// Writes a list of preformatted values, one per line.
    package mutating func lines(_ key: String, _ items: [String]) {
        if items.isEmpty { return line("\(key): [],") }
        line("\(key): [")
        depth += 1
        for item in items { line(item) }
        depth -= 1
        line("],")
    }

    package mutating func list<Item>(_ key: String, _ items: [Item], _ body: (inout ConfigurationWriter, Item) -> Void) {
        if items.isEmpty { return line("\(key): [],") }
        line("\(key): [")
        depth += 1
        for item in items {
            line("{")
            depth += 1
            body(&self, item)
            depth -= 1
            line("},")
        }
        depth -= 1
        line("],")
    }
}
