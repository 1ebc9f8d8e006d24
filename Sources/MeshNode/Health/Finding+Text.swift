import API

extension Finding {
    var text: String { text(.plain) }

    /// One line, or as many as `columns` make necessary.
    func text(_ palette: Palette, columns: Int? = Width.columns) -> String {
        let head = "\(palette.paint(level.rawValue.padded(to: 5), Ink(level))) \(Quoting.cut(name).padded(to: 12)) "
        let notes = [since.map { "since \(Quoting.cut($0))" }, users.map { counted($0, "user") }].compactMap(\.self)
        let found = Quoting.cut(what, scalars: 500) + (notes.isEmpty ? "" : " (\(notes.joined(separator: ", ")))")
        let parts = [found] + (advice.map { ["-> \(Quoting.cut($0, scalars: 500))"] } ?? [])
        let line = parts.joined(separator: "  ")
        let indent = 19
        guard let columns, indent + line.count > columns else { return "\(head)\(line)\n" }
        return head + parts.flatMap { $0.wrapped(at: columns - indent) }.joined(separator: "\n" + "".padded(to: indent))
            + "\n"
    }
}
