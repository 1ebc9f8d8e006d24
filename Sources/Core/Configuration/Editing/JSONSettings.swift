/// Merges settings into a JSON text, preserving comments, order and indentation.
package struct JSONSettings {
    private let scalars: [Unicode.Scalar]
    private var edits = TextEdits<Unicode.Scalar>()
    /// One level of indentation.
    private var indentUnit = "  "

    /// - Throws: if the text is not a JSON object (comments are allowed), or has a duplicate key.
    package static func merge(_ settings: [Setting], into text: [UInt8]) throws(SettingsError) -> [UInt8] {
        try edit(text) { $0.merge(settings, into: $1, $2) }
    }

    /// Gives one member of some objects a value, written in JSON5.
    ///
    /// - Parameter objects: picks them from the document.
    static func set(_ key: String, to json: String, in objects: (JSON5Value) -> [JSON5Value], of text: [UInt8])
        throws(SettingsError) -> [UInt8]
    {
        try edit(text) { editor, root, _ in
            for object in objects(root) {
                guard case .object(let members) = object.content else { continue }
                if let existing = object[key] {
                    editor.replace(existing, with: json)
                } else {
                    editor.appendIndented("\(Setting.json5(key: key)): \(json),", to: object, after: members.last?.value)
                }
            }
        }
    }

    /// Puts an element, written in JSON5, in the place of another, or at the end of a top-level list.
    static func put(_ json: String, at index: Int?, inList key: String, of text: [UInt8]) throws(SettingsError)
        -> [UInt8]
    {
        try edit(text) { editor, root, _ in
            guard let list = root[key] else { return }
            guard let index else { return editor.appendIndented("\(json),", to: list, after: list.children.last) }
            editor.replace(list.children[index], with: json)
        }
    }

    /// Removes an element of a top-level list, or a member of a top-level object. The comments around it stay.
    static func remove(at index: Int, from key: String, of text: [UInt8]) throws(SettingsError) -> [UInt8] {
        try edit(text) { editor, root, _ in
            if let container = root[key] { editor.remove(at: index, from: container) }
        }
    }

    private static func edit(_ text: [UInt8], _ change: (inout JSONSettings, _ root: JSON5Value, [JSON5Member]) -> Void)
        throws(SettingsError) -> [UInt8]
    {
        let isEmpty = text.allSatisfy { $0 == 0x20 || $0 == 0x0A || $0 == 0x0D || $0 == 0x09 }
        let text = isEmpty ? Array("{}\n".utf8) : text
        let (document, source): (JSON5Document, JSON5Source)
        do throws(JSON5Error) {
            document = try JSON5Reader.read(text)
            source = try JSON5Source(text)
        } catch { throw SettingsError(line: error.position.line, error.message) }
        if let duplicate = document.duplicateKeys.first {
            throw SettingsError(line: duplicate.position.line, duplicate.message)
        }
        guard case .object(let members) = document.root.content else {
            throw SettingsError(line: document.root.position.line, "this is not an object { … }")
        }
        var merger = JSONSettings(scalars: source.scalars)
        if let first = members.first?.value, first.position.line > document.root.position.line {
            merger.indentUnit = merger.indentation(at: first.range.lowerBound)
        }
        change(&merger, document.root, members)
        var merged = String.UnicodeScalarView()
        merged.append(contentsOf: merger.edits.apply(to: source.scalars))
        return Array(String(merged).utf8)
    }

    private mutating func merge(_ settings: [Setting], into object: JSON5Value, _ members: [JSON5Member]) {
        var missing: [String] = []
        let inner = indentation(inside: object, after: members.last?.value)
        for setting in settings {
            if let member = members.first(where: { $0.key == setting.key }) {
                merge(setting.value, into: member.value)
            } else {
                missing.append("\(Quoting.json(setting.key)): \(render(setting.value, inner))")
            }
        }
        append(missing, to: object, after: members.last?.value)
    }

    private mutating func merge(_ value: SettingValue, into existing: JSON5Value) {
        switch (value, existing.content) {
        case (.object(let settings), .object(let members)): merge(settings, into: existing, members)
        case (.items(let items), .array(let elements)):
            var missing: [String] = []
            for item in items {
                let match = elements.lazy.compactMap { element -> (JSON5Value, [JSON5Member])? in
                    guard case .object(let members) = element.content, let first = item.first,
                        let member = members.first(where: { $0.key == first.key }), member.value.json == first.value.inline
                    else { return nil }
                    return (element, members)
                }.first
                if let match {
                    merge(item, into: match.0, match.1)
                } else {
                    missing.append(render(.object(item), indentation(inside: existing, after: elements.last)))
                }
            }
            append(missing, to: existing, after: elements.last)
        default:
            edits.replace(existing.range, with: render(value, indentation(at: existing.range.lowerBound)).unicodeScalars)
        }
    }

    private mutating func replace(_ value: JSON5Value, with json: String) {
        let indented = json.replacing("\n", with: "\n" + indentation(at: value.range.lowerBound))
        edits.replace(value.range, with: indented.unicodeScalars)
    }

    private mutating func remove(at index: Int, from container: JSON5Value) {
        let values = container.children
        let separator = index == 0 ? container.range.lowerBound : nextToken(from: values[index - 1].range.upperBound)
        let start = nextToken(from: separator + 1)
        var end = values[index].range.upperBound
        if scalars[end] == "," {
            end += 1
        } else if case let comma = nextToken(from: end), scalars[comma] == "," {
            edits.replace(comma..<comma + 1, with: [])
        }
        edits.replace(wholeLines(of: start..<end) ?? start..<end, with: [])
    }

    /// Nil if something else stands on the range's first or last line.
    private func wholeLines(of range: Range<Int>) -> Range<Int>? {
        func isContent(_ scalar: Unicode.Scalar) -> Bool { !" \t\r".unicodeScalars.contains(scalar) }
        guard let before = scalars[..<range.lowerBound].lastIndex(where: isContent), scalars[before] == "\n",
            let after = scalars[range.upperBound...].firstIndex(where: isContent), scalars[after] == "\n"
        else { return nil }
        return before + 1..<after + 1
    }

    private mutating func appendIndented(_ text: String, to container: JSON5Value, after last: JSON5Value?) {
        let indented = text.replacing("\n", with: "\n" + indentation(inside: container, after: last))
        append([indented], to: container, after: last)
    }

    /// Adds members to an object, or elements to an array.
    private mutating func append(_ texts: [String], to container: JSON5Value, after last: JSON5Value?) {
        guard !texts.isEmpty else { return }
        let bracket = container.range.upperBound - 1
        let inner = indentation(inside: container, after: last)
        if let end = last?.range.upperBound, scalars[nextToken(from: end)] != "," { edits.insert([","], at: end) }
        // Insert after any comments, the last of which may run to the end of its line.
        var end = bracket
        while scalars[end - 1].properties.isWhitespace { end -= 1 }
        var text = texts.map { "\n\(inner)\($0)" }.joined(separator: ",")
        if !scalars[end..<bracket].contains("\n") { text += "\n\(indentation(at: container.range.lowerBound))" }
        edits.insert(text.unicodeScalars, at: end)
    }

    /// The indentation for a new member or element: that of the last one, if it has its own line.
    private func indentation(inside container: JSON5Value, after last: JSON5Value?) -> String {
        guard let last, last.position.line > container.position.line else {
            return indentation(at: container.range.lowerBound) + indentUnit
        }
        return indentation(at: last.range.lowerBound)
    }

    private func render(_ value: SettingValue, _ indentation: String) -> String {
        let inner = indentation + indentUnit
        let (brackets, parts): (String, [String])
        switch value {
        case .object(let settings):
            (brackets, parts) = ("{}", settings.map { "\(Quoting.json($0.key)): \(render($0.value, inner))" })
        case .items(let items): (brackets, parts) = ("[]", items.map { render(.object($0), inner) })
        default: return value.inline
        }
        return "\(brackets.prefix(1))\n" + parts.map { inner + $0 }.joined(separator: ",\n")
            + "\n\(indentation)\(brackets.suffix(1))"
    }

    /// The indentation of the line that contains `index`.
    private func indentation(at index: Int) -> String {
        var start = index
        while start > 0, !JSON5Reader.endsLine(scalars[start - 1]) { start -= 1 }
        var space = String.UnicodeScalarView()
        space.append(contentsOf: scalars[start...].prefix { $0 == " " || $0 == "\t" })
        return String(space)
    }

    /// Skips white space and comments, inside an object or a list.
    private func nextToken(from start: Int) -> Int {
        var index = start
        while scalars[index] == "/" || scalars[index] == "\u{feff}" || scalars[index].properties.isWhitespace {
            if scalars[index] == "/" {
                let isBlock = scalars[index + 1] == "*"
                index += isBlock ? 3 : 2
                while isBlock ? !(scalars[index - 1] == "*" && scalars[index] == "/") : !JSON5Reader.endsLine(scalars[index])
                { index += 1 }
            }
            index += 1
        }
        return index
    }
}
