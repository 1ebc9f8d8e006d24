import CommandLine
import Configuration
import Findings
import OperatingSystem

extension Finding {
    package var text: String { text(.plain) }

    /// Formats the finding as one line, wrapped to `columns` if necessary.
    package func text(_ palette: Palette, columns: Int? = Width.columns) -> String {
        let head = "\(palette.paint(level.rawValue.padded(to: 5), TextStyle(level))) \(Quoting.cut(name).padded(to: 12)) "
        let notes = [since.map { "since \(Quoting.cut($0))" }, users.map { counted($0, "user") }].compactMap(\.self)
        let problem = Quoting.cut(what, scalars: 500) + (notes.isEmpty ? "" : " (\(notes.joined(separator: ", ")))")
        let parts = [problem] + (advice.map { ["-> \(Quoting.cut($0, scalars: 500))"] } ?? [])
        let line = parts.joined(separator: "  ")
        let indent = 19
        guard let columns, indent + line.count > columns else { return "\(head)\(line)\n" }
        return head + parts.flatMap { $0.wrapped(at: columns - indent) }.joined(separator: "\n" + "".padded(to: indent))
            + "\n"
    }
}

extension TextStyle {
    init(_ level: Finding.Level) {
        switch level {
        case .ok: self = .good
        case .warn: self = .warning
        case .fail: self = .bad
        }
    }
}
