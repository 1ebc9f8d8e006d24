/// A text in which `{name}` or `{{name}}` stands for a row's cell. `\{` is a brace, and so are those of JSON.
struct PromptTemplate {
    private enum Part {
        case text(String)
        case cell(Int)
    }

    private var parts: [Part] = []

    /// - Throws: if the text names a column that the table lacks.
    init(_ text: String, _ columns: TableColumns) throws(TableError) {
        for (written, name) in Self.pieces(of: text) {
            if let index = name.flatMap(columns.index) {
                parts.append(.cell(index))
            } else if let name, TableColumns.isCertainName(name) {
                throw columns.error(for: name)
            } else {
                parts.append(.text(written))
            }
        }
    }

    /// What a text may mean as names of columns: all in braces, except what begins as JSON does.
    static func names(in text: String) -> [String] {
        pieces(of: text).compactMap(\.name).filter { !$0.isBlank && !$0.drop(while: \.isWhitespace).hasPrefix("\"") }
    }

    /// The text with other names for some columns.
    ///
    /// - Parameter names: the new ones, by the `TableColumns.key` of the old.
    static func renaming(_ names: [String: String], in text: String) -> String {
        var result: [UInt8] = []
        var rest = Array(text.utf8)[...]
        while !rest.isEmpty {
            let found = placeholder(at: rest)
            let length = found?.length ?? (rest.starts(with: #"\{"#.utf8) ? 2 : 1)
            let newName = found.flatMap { names[TableColumns.key(String(decoding: $0.name, as: UTF8.self))] }
            result += newName.map { Array("{\($0)}".utf8)[...] } ?? rest.prefix(length)
            rest = rest.dropFirst(length)
        }
        return String(decoding: result, as: UTF8.self)
    }

    /// The indices of the columns that it names.
    var columns: [Int] { parts.compactMap { if case .cell(let index) = $0 { index } else { nil } } }

    /// The size of the text for a row, without making it.
    func byteCount(for cells: [String]) -> Int { texts(for: cells).reduce(0) { $0 + $1.utf8.count } }

    func text(for cells: [String]) -> String { texts(for: cells).joined() }

    private func texts(for cells: [String]) -> [String] {
        parts.map { part in
            switch part {
            case .text(let text): text
            case .cell(let index): index < cells.count ? cells[index] : ""
            }
        }
    }

    /// - Returns: each piece as it is written and, if it is in braces, what they enclose.
    private static func pieces(of text: String) -> [(written: String, name: String?)] {
        func string(_ bytes: some Collection<UInt8>) -> String { String(decoding: bytes, as: UTF8.self) }
        var pieces: [(written: String, name: String?)] = []
        var plain: [UInt8] = []
        var rest = Array(text.utf8)[...]
        while !rest.isEmpty {
            if let (length, name) = placeholder(at: rest) {
                pieces += [(string(plain), nil), (string(rest.prefix(length)), string(name))]
                plain = []
                rest = rest.dropFirst(length)
                continue
            }
            if rest.starts(with: #"\{"#.utf8) || rest.starts(with: #"\}"#.utf8) { rest = rest.dropFirst() }
            plain.append(rest.removeFirst())
        }
        return pieces + [(string(plain), nil)]
    }

    /// The braces at the start of a text, if they close within the line and enclose no others.
    private static func placeholder(at text: ArraySlice<UInt8>) -> (length: Int, name: ArraySlice<UInt8>)? {
        for (opening, closing) in [("{{", "}}"), ("{", "}")] where text.starts(with: opening.utf8) {
            let name = text.dropFirst(opening.count).prefix { !"{}\n\r".utf8.contains($0) }
            if text[name.endIndex...].starts(with: closing.utf8) { return (name.count + 2 * opening.count, name) }
        }
        return nil
    }
}
