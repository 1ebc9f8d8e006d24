import Configuration

/// Merges settings into a YAML text in plain block style, preserving comments, order and whitespace.
///
/// Anything other than a block mapping, or a block sequence of mappings, is rejected rather than guessed at.
struct YAMLSettings {
    private var lines: [String]

    /// Merges settings into the top-level mapping.
    static func merge(_ settings: [Setting], into text: [UInt8]) throws(SettingsError) -> [UInt8] {
        var merger = YAMLSettings(text)
        let start = try merger.start()
        try merger.merge(settings, into: start..<merger.lines.count, column: 0)
        return merger.bytes(like: text)
    }

    /// Merges settings into the item of the top-level sequence that has the same first setting, or appends a new item.
    static func mergeItem(_ settings: [Setting], into text: [UInt8]) throws(SettingsError) -> [UInt8] {
        var merger = YAMLSettings(text)
        let items = try merger.items(from: try merger.start())
        guard let first = settings.first else { return text }
        for (range, column) in items {
            let existing = try merger.keys(in: range, column: column).first { $0.name == first.key }
            guard let existing, merger.value(at: existing, column).text == first.value.inline else { continue }
            try merger.merge(settings, into: range, column: column)
            return merger.bytes(like: text)
        }
        let indentation = items.first.map { merger.indentation(of: $0.range.lowerBound) } ?? 0
        let newLines = settings.enumerated().map { number, setting in
            "\(spaces(indentation))\(number == 0 ? "- " : "  ")\(setting.key): \(setting.value.inline)"
        }
        merger.lines.insert(contentsOf: newLines, at: merger.end(of: 0..<merger.lines.count))
        return merger.bytes(like: text)
    }

    private init(_ text: [UInt8]) {
        lines = text.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false).map {
            String(decoding: $0.last == 0x0D ? $0.dropLast() : $0, as: UTF8.self)
        }
        if lines.last == "" { lines.removeLast() }
    }

    private func bytes(like text: [UInt8]) -> [UInt8] {
        let lineEnd = text.firstIndex(of: UInt8(ascii: "\n")).map { $0 > 0 && text[$0 - 1] == 0x0D } == true ? "\r\n" : "\n"
        return Array(lines.map { $0 + lineEnd }.joined().utf8)
    }

    // MARK: Lines

    private struct Key {
        var name: String
        var line: Int
        /// The index just past the last line of the key's value.
        var end: Int
    }

    private static func spaces(_ count: Int) -> String { String(repeating: " ", count: count) }

    private func indentation(of line: Int) -> Int { lines[line].prefix { $0 == " " }.count }

    /// Whether the line is empty or only a comment.
    private func isBlank(_ line: Int) -> Bool {
        let first = lines[line].first { $0 != " " && $0 != "\t" }
        return first == nil || first == "#"
    }

    private func isItem(_ line: Int, column: Int) -> Bool {
        let rest = lines[line].dropFirst(column)
        return indentation(of: line) == column && (rest == "-" || rest.hasPrefix("- "))
    }

    /// The index just past the last line that is neither empty nor a comment.
    private func end(of range: Range<Int>) -> Int { range.last { !isBlank($0) }.map { $0 + 1 } ?? range.upperBound }

    /// The first line of the document.
    private func start() throws(SettingsError) -> Int {
        var start = 0
        for line in lines.indices where !isBlank(line) {
            if lines[line] == "---", start == 0 {
                start = line + 1
            } else if lines[line].hasPrefix("---") || lines[line].hasPrefix("...") || lines[line].hasPrefix("%") {
                throw SettingsError(line: line + 1, "this is not a single plain document")
            }
        }
        return start
    }

    /// The items of a sequence of mappings: their lines, and where their keys begin.
    private func items(from start: Int) throws(SettingsError) -> [(range: Range<Int>, column: Int)] {
        guard let first = (start..<lines.count).first(where: { !isBlank($0) }) else { return [] }
        let column = indentation(of: first)
        let starts = (first..<lines.count).filter { isItem($0, column: column) }
        for line in first..<lines.count where !isBlank(line) && indentation(of: line) <= column && !starts.contains(line) {
            throw SettingsError(line: line + 1, "this is not an item of a list that begins with \"- \"")
        }
        return starts.enumerated().map { number, start in
            let dash = lines[start].dropFirst(column + 1)
            return (
                start..<(number + 1 < starts.count ? starts[number + 1] : lines.count),
                column + 1 + dash.prefix { $0 == " " }.count
            )
        }
    }

    /// The keys of a mapping at the given column. The first may follow an item's dash.
    private func keys(in range: Range<Int>, column: Int) throws(SettingsError) -> [Key] {
        var keys: [Key] = []
        for line in range where !isBlank(line) {
            let followsDash = line == range.lowerBound && column > 0
            let indentation = followsDash ? column : indentation(of: line)
            if lines[line].dropFirst(indentation).first == "\t" {
                throw SettingsError(line: line + 1, "found a tab where YAML requires spaces")
            }
            if indentation > column || isItem(line, column: column), !keys.isEmpty {
                keys[keys.count - 1].end = line + 1
                continue
            }
            guard indentation == column, let name = Self.key(of: lines[line].dropFirst(column)) else {
                throw SettingsError(line: line + 1, "this is not \"key: value\"")
            }
            guard !keys.contains(where: { $0.name == name }) else {
                throw SettingsError(line: line + 1, "\(name) is given twice")
            }
            keys.append(Key(name: name, line: line, end: line + 1))
        }
        return keys
    }

    /// The key that a text begins with.
    private static func key(of text: Substring) -> String? {
        guard let first = text.first, !"?[]{}&*!|>%@`,".contains(first) else { return nil }
        if first == "\"" || first == "'" {
            let name = text.dropFirst().prefix { $0 != first }
            return text.dropFirst(name.count + 2).hasPrefix(":") ? String(name) : nil
        }
        let characters = Array(text)
        for (index, character) in characters.enumerated() {
            let next = index + 1 < characters.count ? characters[index + 1] : " "
            if character == ":", next == " " { return String(characters[..<index]) }
            if character == " ", next == "#" { return nil }
        }
        return nil
    }

    /// The value after a key on its line, converted to JSON if it is a plain scalar, and any trailing comment.
    private func value(at key: Key, _ column: Int) -> (text: String, comment: String) {
        let line = lines[key.line].dropFirst(column)
        let colon = line.dropFirst(line.first == "\"" || line.first == "'" ? key.name.count + 2 : key.name.count)
        var (text, quote, previous) = ("", nil as Character?, " " as Character)
        var rest = colon.dropFirst()
        while let character = rest.first {
            if quote == nil, character == "#", previous == " " { break }
            if quote == nil, text.allSatisfy({ $0 == " " }), character == "\"" || character == "'" {
                quote = character
            } else if character == quote {
                quote = nil
            }
            text.append(character)
            previous = character
            rest = rest.dropFirst()
        }
        while text.last == " " { text.removeLast() }
        text = String(text.drop { $0 == " " })
        if text.first == "'", text.last == "'", text.count > 1 { text = Quoting.json(String(text.dropFirst().dropLast())) }
        if !text.hasPrefix("\"") { text = Quoting.json(text) }
        return (text, rest.isEmpty ? "" : " \(rest)")
    }

    private mutating func merge(_ settings: [Setting], into range: Range<Int>, column: Int) throws(SettingsError) {
        var range = range
        for setting in settings {
            let existing = try keys(in: range, column: column)
            let text = "\(setting.key): \(setting.value.inline)"
            if let key = existing.first(where: { $0.name == setting.key }) {
                let comment = key.end == key.line + 1 ? value(at: key, column).comment : ""
                lines.replaceSubrange(key.line..<key.end, with: [lines[key.line].prefix(column) + text + comment])
                range = range.lowerBound..<range.upperBound - (key.end - key.line - 1)
            } else {
                lines.insert(Self.spaces(column) + text, at: existing.last?.end ?? end(of: range))
                range = range.lowerBound..<range.upperBound + 1
            }
        }
    }
}
