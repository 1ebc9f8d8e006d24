/// Values as a person would write them into a node's file.
extension SettingValue {
    /// A value that is wider is written on several lines. This leaves room for its key and its indentation.
    private static let maxColumns = 90

    /// - Parameter comment: a line for the top of an object.
    package func json5(comment: String? = nil) -> String {
        switch self {
        case .object(let settings):
            let members = settings.map { "\(Setting.json5(key: $0.key)): \($0.value.json5())" }
            let line = "{ \(members.joined(separator: ", ")) }"
            if comment == nil, line.count <= Self.maxColumns { return line }
            let heading = comment.map { ["// \($0)"] } ?? []
            return "{\(Self.indented(heading + members.map { "\($0)," }))}"
        case .items(let items): return "[\(Self.indented(items.map { "\(Self.object($0).json5())," }))]"
        case .texts(let texts) where inline.count > Self.maxColumns: return "[\(Self.indented(Self.fill(texts)))]"
        default: return inline
        }
    }

    private static func indented(_ parts: [String]) -> String {
        parts.map { "\n\($0)" }.joined().replacing("\n", with: "\n  ") + "\n"
    }

    /// Fills lines with strings. An option stays with its value.
    private static func fill(_ texts: [String]) -> [String] {
        var lines: [String] = []
        for (previous, text) in zip([""] + texts, texts) {
            let word = "\(Quoting.json(text)),"
            let isValue = previous.hasPrefix("-") && !text.hasPrefix("-")
            if let last = lines.last, isValue || last.count + word.count < maxColumns {
                lines[lines.count - 1] += " \(word)"
            } else {
                lines.append(word)
            }
        }
        return lines
    }
}

extension Setting {
    /// A key, in quotes if it needs them.
    package static func json5(key: String) -> String {
        !key.isEmpty && key.utf8.allSatisfy(Names.isLetter) ? key : Quoting.json(key)
    }
}
