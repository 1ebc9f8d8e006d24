/// How a text is divided into rows and cells.
enum TableFormat: String, CaseIterable, Codable, Sendable {
    case tab, semicolon, comma, pipe
    /// One column, whose cells may be quoted.
    case column
    /// One cell a line, without quotes and without a header.
    case lines
    case space
    case ris, pubmed, wos, jsonl

    /// The formats that are tried on any file. If several separators suit it equally, the first has it: the later ones are more common
    /// within cells.
    static let common: [TableFormat] = [.tab, .semicolon, .comma, .pipe, .column, .lines]

    var separator: UInt8? {
        switch self {
        case .tab: 9
        case .semicolon: UInt8(ascii: ";")
        case .comma: UInt8(ascii: ",")
        case .pipe: UInt8(ascii: "|")
        case .space: UInt8(ascii: " ")
        case .column, .lines, .ris, .pubmed, .wos, .jsonl: nil
        }
    }

    /// Whether each record names its own fields, so that the file has no header.
    var hasNamedFields: Bool { [.ris, .pubmed, .wos, .jsonl].contains(self) }

    /// The format that a batch stores, and writes its result in. Nodes of 0.3.0 read only the common ones.
    var resultFormat: TableFormat { Self.common.contains(self) ? self : .comma }

    /// Completes "read as".
    var title: String {
        switch self {
        case .tab, .semicolon, .comma, .space: "a table with \(rawValue)s"
        case .pipe: "a table with vertical bars"
        case .column: "one column"
        case .lines: "one prompt a line"
        case .ris: "RIS"
        case .pubmed: "PubMed's format"
        case .wos: "Web of Science's plain text"
        case .jsonl: "JSON Lines"
        }
    }
}

/// How a quote is written within a quoted cell.
enum QuoteStyle: String, CaseIterable, Sendable {
    case doubled, backslash
    /// No cell is quoted: all quotes are text.
    case text
}
