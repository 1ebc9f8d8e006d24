import Configuration

/// Merges settings into a TOML text (toml.io, 1.0), preserving comments, order and whitespace.
///
/// It only locates tables, keys and values. It does not interpret or validate the values.
struct TOMLSettings {
    /// A key with its value, or the header of a table.
    private struct Entry {
        var table: [String]
        /// Empty for a header.
        var key: [String]
        /// `[[table]]`.
        var isArrayItem = false
        var start: Int
        var value = 0..<0
        /// The offset just past the entry's line.
        var end = 0

        var path: [String] { table + key }
    }

    private let text: [UInt8]
    private var index = 0
    private var entries: [Entry] = []
    private var edits = TextEdits<UInt8>()

    /// - Throws: if the text cannot be parsed, or defines a needed table in a form that cannot be extended.
    static func merge(_ settings: [Setting], into text: [UInt8]) throws(SettingsError) -> [UInt8] {
        var merger = TOMLSettings(text: text)
        try merger.read()
        try merger.merge(settings, into: [])
        return merger.edits.apply(to: merger.text)
    }

    // MARK: Writing

    private mutating func merge(_ settings: [Setting], into table: [String]) throws(SettingsError) {
        var missing: [Setting] = []
        for setting in settings {
            let path = table + [setting.key]
            if case .object = setting.value { continue }
            if let existing = entries.first(where: { $0.path == path && !$0.key.isEmpty }) {
                edits.replace(existing.value, with: setting.value.inline.utf8)
            } else if let table = entries.first(where: { $0.path.starts(with: path) }) {
                throw failure("\(setting.key) is a table here, where a value is expected", at: table.start)
            } else {
                missing.append(setting)
            }
        }
        if !missing.isEmpty { try append(missing, to: table) }
        // Tables come last, because a key after a new table would belong to it.
        for setting in settings {
            if case .object(let inner) = setting.value { try merge(inner, into: table + [setting.key]) }
        }
    }

    private mutating func append(_ settings: [Setting], to table: [String]) throws(SettingsError) {
        let lines = settings.map { "\(Self.dottedKey([$0.key])) = \($0.value.inline)\n" }.joined()
        // Top-level keys belong to no table.
        if table.isEmpty {
            return insert(lines, at: entries.last { $0.table.isEmpty }?.end ?? 0)
        }
        if let other = entries.first(where: {
            $0.isArrayItem ? table.starts(with: $0.table) : !$0.key.isEmpty && table.starts(with: $0.path)
        })
            ?? entries.first(where: {
                $0.table.count < table.count && $0.path.count > table.count && $0.path.starts(with: table)
            })
        {
            throw failure("\(Self.dottedKey(other.path)) is written in a way that cannot be added to", at: other.start)
        }
        if let last = entries.last(where: { $0.table == table }) { return insert(lines, at: last.end) }
        insert("\n[\(Self.dottedKey(table))]\n\(lines)", at: text.count)
    }

    private mutating func insert(_ lines: String, at index: Int) {
        let needsNewline = index > 0 && text[index - 1] != UInt8(ascii: "\n")
        edits.insert(((needsNewline ? "\n" : "") + lines).utf8, at: index)
    }

    private static func dottedKey(_ path: [String]) -> String {
        path.map { $0.utf8.allSatisfy(isBare) && !$0.isEmpty ? $0 : Quoting.json($0) }.joined(separator: ".")
    }

    // MARK: Reading

    private var next: UInt8? { index < text.count ? text[index] : nil }

    private func failure(_ message: String, at index: Int) -> SettingsError {
        SettingsError(line: 1 + text[..<min(index, text.count)].count { $0 == UInt8(ascii: "\n") }, message)
    }

    private static func isBare(_ byte: UInt8) -> Bool {
        switch byte {
        case 0x30...0x39, 0x41...0x5A, 0x61...0x7A, UInt8(ascii: "_"), UInt8(ascii: "-"): true
        default: false
        }
    }

    private mutating func read() throws(SettingsError) {
        var table: [String] = []
        while true {
            skip { $0 == 0x20 || $0 == 0x09 || $0 == 0x0D || $0 == 0x0A }
            if next == UInt8(ascii: "#") {
                skip { $0 != UInt8(ascii: "\n") }
                continue
            }
            guard next != nil else { return }
            let start = index
            var entry: Entry
            if take("[") {
                let isArrayItem = take("[")
                table = try keys()
                guard take("]"), !isArrayItem || take("]") else {
                    throw failure("the name of a table is not closed", at: start)
                }
                entry = Entry(table: table, key: [], isArrayItem: isArrayItem, start: start)
            } else {
                let key = try keys()
                guard take("=") else { throw failure("no \"=\" after a key", at: start) }
                entry = Entry(table: table, key: key, start: start, value: try value())
            }
            try endLine()
            entry.end = index
            // Each item of an array of tables has the same keys.
            let isRepeated = entries.contains { $0.isArrayItem && entry.table.starts(with: $0.table) }
            if !isRepeated, entries.contains(where: { $0.path == entry.path && $0.key.isEmpty == entry.key.isEmpty }) {
                throw failure("\(Self.dottedKey(entry.path)) is given twice", at: start)
            }
            entries.append(entry)
        }
    }

    private mutating func skip(while isSkipped: (UInt8) -> Bool) {
        while let next, isSkipped(next) { index += 1 }
    }

    private mutating func take(_ character: Unicode.Scalar) -> Bool {
        skip { $0 == 0x20 || $0 == 0x09 }
        guard next == UInt8(ascii: character) else { return false }
        index += 1
        return true
    }

    /// Parses a dotted key.
    private mutating func keys() throws(SettingsError) -> [String] {
        var names: [String] = []
        repeat {
            skip { $0 == 0x20 || $0 == 0x09 }
            let start = index
            if next == UInt8(ascii: "\"") || next == UInt8(ascii: "'") {
                try string()
                names.append(String(decoding: text[start + 1..<index - 1], as: UTF8.self))
            } else {
                skip(while: Self.isBare)
                guard index > start else { throw failure("a key was expected", at: start) }
                names.append(String(decoding: text[start..<index], as: UTF8.self))
            }
        } while take(".")
        return names
    }

    /// Returns the range of a value, which may span several lines.
    private mutating func value() throws(SettingsError) -> Range<Int> {
        skip { $0 == 0x20 || $0 == 0x09 }
        let start = index
        var (end, depth) = (index, 0)
        reading: while let next {
            switch next {
            case UInt8(ascii: "\""), UInt8(ascii: "'"): try string()
            case UInt8(ascii: "["), UInt8(ascii: "{"):
                depth += 1
                index += 1
            case UInt8(ascii: "]"), UInt8(ascii: "}"):
                depth -= 1
                index += 1
            case UInt8(ascii: "#"), UInt8(ascii: "\n"):
                if depth <= 0 { break reading }
                skip { $0 != UInt8(ascii: "\n") }
                index += 1
                continue
            default: index += 1
            }
            if next != 0x20 && next != 0x09 && next != 0x0D { end = index }
        }
        guard depth == 0, end > start else { throw failure("a value is missing or not closed", at: start) }
        return start..<end
    }

    private mutating func string() throws(SettingsError) {
        let (quote, start) = (text[index], index)
        let isMultiline = text[index...].starts(with: [quote, quote, quote])
        let end = [UInt8](repeating: quote, count: isMultiline ? 3 : 1)
        index += end.count
        while let next, isMultiline || next != UInt8(ascii: "\n") {
            if text[index...].starts(with: end) {
                index += end.count
                // Up to two quotes may precede the closing ones.
                if isMultiline { skip { $0 == quote } }
                return
            }
            index += next == UInt8(ascii: "\\") && quote == UInt8(ascii: "\"") ? 2 : 1
        }
        throw failure("a string is not closed", at: start)
    }

    private mutating func endLine() throws(SettingsError) {
        skip { $0 == 0x20 || $0 == 0x09 || $0 == 0x0D }
        if next == UInt8(ascii: "#") { skip { $0 != UInt8(ascii: "\n") } }
        guard next == nil || next == UInt8(ascii: "\n") else {
            throw failure("unexpected text after a value or a table name", at: index)
        }
        if next != nil { index += 1 }
    }
}
