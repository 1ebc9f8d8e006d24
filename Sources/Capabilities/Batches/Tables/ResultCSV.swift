import Base
import OperatingSystem

/// Writes a table with its answers, as CSV that Excel opens (RFC 4180, in UTF-8 with a byte order mark).
struct ResultCSV {
    let table: BatchTable
    /// Writes each row as a JSON array instead. No spreadsheet runs that, so its cells need no apostrophes.
    var isJSONLines = false

    private static let quote = UInt8(ascii: "\"")
    private var separator: UInt8 { table.format.separator ?? UInt8(ascii: ",") }

    var start: [UInt8] {
        let subheaders = (table.subheaders ?? []).map { TableRow(cells: $0, answer: TableAnswer()) }
        let mark = isJSONLines ? [] : TextEncoding.utf8Mark
        return mark + line(own: table.header, new: table.newHeader) + lines(subheaders)
    }

    func lines(_ rows: [TableRow]) -> [UInt8] {
        rows.flatMap { line(own: table.cells(of: $0), new: table.newCellsInFile(of: $0)) }
    }

    private func line(own: [String], new: [String]) -> [UInt8] {
        if isJSONLines { return (JSONCoding.encode(own + new) ?? []) + [10] }
        // A spreadsheet may be set to split at several separators.
        let allSeparators = TableFormat.common.compactMap(\.separator)
        let formulas = FormulaGuard(separator: separator)
        let ownFields = own.prefix(table.ownColumnCount).map {
            Self.field(table.hasOnlyText ? formulas.asText($0) : $0, quotedFor: [separator])
        }
        let answers = Array(own.dropFirst(table.ownColumnCount)) + new
        let newFields = answers.map { Self.field(formulas.asText($0), quotedFor: allSeparators) }
        return Array((ownFields + newFields).joined(separator: [separator])) + [13, 10]
    }

    private static func field(_ text: String, quotedFor separators: [UInt8]) -> [UInt8] {
        guard text.utf8.contains(where: { $0 == quote || $0 == 10 || $0 == 13 || separators.contains($0) }) else {
            return Array(text.utf8)
        }
        return [quote] + text.utf8.flatMap { $0 == quote ? [$0, $0] : [$0] } + [quote]
    }
}
