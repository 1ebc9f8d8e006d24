/// Writes JSON5 with comments, two spaces a level.
struct ConfigurationWriter {
    /// A value on one line.
    enum Value: Equatable {
        case text(String)
        case texts([String])
        case integer(Int)
        case number(Double)
        case boolean(Bool)
        /// Written as it is.
        case json(String)

        var json: String {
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

    private(set) var text = ""
    private var depth = 0

    mutating func line(_ content: String = "") {
        text += content.isEmpty ? "\n" : String(repeating: "  ", count: depth) + content + "\n"
    }

    mutating func comment(_ words: String) { line("// \(words)") }

    /// Writes a field; nil is left out.
    mutating func field(_ key: String, _ value: Value?) {
        if let value { line("\(key): \(value.json),") }
    }

    /// Writes the settings that `visit` names.
    mutating func settings<Subject>(of subject: Subject, _ visit: (inout Subject, SettingsTable) -> Void) {
        var subject = subject
        for text in SettingsTable.lines({ visit(&subject, $0) }) { line(text) }
    }

    /// Writes an object; without a key, the top one.
    mutating func object(_ key: String?, _ body: (inout ConfigurationWriter) -> Void) {
        line(key.map { "\($0): {" } ?? "{")
        depth += 1
        body(&self)
        depth -= 1
        line(key == nil ? "}" : "},")
    }

    /// Writes a list of values that are text already, one a line.
    mutating func lines(_ key: String, _ items: [String]) {
        if items.isEmpty { return line("\(key): [],") }
        line("\(key): [")
        depth += 1
        for item in items { line(item) }
        depth -= 1
        line("],")
    }

    mutating func list<Item>(_ key: String, _ items: [Item], _ body: (inout ConfigurationWriter, Item) -> Void) {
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
