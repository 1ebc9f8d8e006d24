import Base
import Configuration

/// Merges variables into a text of `NAME=value` lines, as read by shells, python-dotenv and `docker --env-file`. Other lines are preserved.
package enum VariableSettings {
    /// - Parameter exported: new lines begin with `export`, so that a shell passes the variables on.
    static func merge(_ settings: [Setting], into text: [UInt8], exported: Bool = false) -> [UInt8] {
        var lines = text.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false).map {
            String(decoding: $0, as: UTF8.self)
        }
        if lines.last == "" { lines.removeLast() }
        for setting in settings {
            let line = "\(exported ? "export " : "")\(setting.key)=\(formatted(setting.value))"
            if let index = lines.lastIndex(where: { name(of: $0) == setting.key }) {
                lines[index] = line
            } else {
                lines.append(line)
            }
        }
        return Array(lines.map { $0 + "\n" }.joined().utf8)
    }

    /// The value of a variable, as this type writes it.
    package static func value(of name: String, in text: [UInt8]) -> String? {
        let lines = String(decoding: text, as: UTF8.self).split(separator: "\n")
        guard let line = lines.last(where: { self.name(of: String($0)) == name }), let start = line.firstIndex(of: "=")
        else { return nil }
        return String(line[line.index(after: start)...].filter { $0 != "'" && $0 != "\"" && !$0.isWhitespace })
    }

    private static func name(of line: String) -> String? {
        var rest = line.drop { $0 == " " }
        if rest.hasPrefix("export ") { rest = rest.dropFirst(7).drop { $0 == " " } }
        return rest.firstIndex(of: "=").map { String(rest[..<$0]) }
    }

    /// Quotes a value only if a shell needs it, because Docker treats quotes as part of the value.
    private static func formatted(_ value: SettingValue) -> String {
        guard case .text(let text) = value else { return value.inline }
        return shellWord(text)
    }
}
