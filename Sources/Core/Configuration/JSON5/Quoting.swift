/// Quotes configuration strings: in full for files, truncated for messages.
package enum Quoting {
    /// A JSON string with its quotes, readable by every JSON reader.
    package static func json(_ text: String) -> String {
        var quoted = "\""
        for scalar in text.unicodeScalars { quoted += escaped(scalar) }
        return quoted + "\""
    }

    /// Maximum number of scalars shown in a message.
    static let maxExcerptScalars = 60

    /// A quoted string for a message: one line, truncated, with terminal control characters escaped.
    package static func excerpt(_ text: String) -> String { "\"\(cut(text))\"" }

    /// Like `excerpt`, without the quotes.
    package static func cut(_ text: String, scalars: Int = maxExcerptScalars) -> String {
        var excerpt = ""
        for scalar in text.unicodeScalars.prefix(scalars) { excerpt += escaped(scalar) }
        return text.unicodeScalars.count > scalars ? excerpt + "…" : excerpt
    }

    private static let maxMessageScalars = 4000

    /// Another program's message, safe for a terminal. Quotes and backslashes stay, so that its advice can be typed as it is printed.
    package static func message(_ text: String) -> String {
        let start = text.unicodeScalars.prefix(maxMessageScalars).map { $0 == "\"" || $0 == "\\" ? String($0) : escaped($0) }
        return start.joined() + (text.unicodeScalars.count > maxMessageScalars ? "…" : "")
    }

    /// Text of several lines for a terminal. Quotes, backslashes and the joiners of scripts such as Persian stay as they are.
    package static func paragraphs(_ text: String) -> String {
        text.unicodeScalars.map { "\"\\\n\t\u{200c}\u{200d}".unicodeScalars.contains($0) ? String($0) : escaped($0) }
            .joined()
    }

    /// Formats names as a list for a message.
    package static func list(_ names: [String]) -> String {
        names.isEmpty ? "none is defined" : names.map { json($0) }.joined(separator: ", ")
    }

    private static func escaped(_ scalar: Unicode.Scalar) -> String {
        switch scalar {
        case "\"": return "\\\""
        case "\\": return "\\\\"
        case "\n": return "\\n"
        case "\r": return "\\r"
        case "\t": return "\\t"
        default: break
        }
        switch scalar.properties.generalCategory {
        case .control, .format, .lineSeparator, .paragraphSeparator, .privateUse, .unassigned:
            return String(scalar).utf16.map(hexadecimal).joined()
        default:
            return String(scalar)
        }
    }

    private static func hexadecimal(_ unit: UInt16) -> String {
        let digits = String(unit, radix: 16)
        return "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
    }
}
