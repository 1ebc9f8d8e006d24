import Base

@testable import Batches

/// Reads the input as a table, and writes and reads its rows again.
enum TableTarget {
    static func run(_ input: [UInt8]) throws {
        guard let text = try readInAnyPieces(input, decode).value else { return }
        var hints = TableLayout.Hints()
        hints.quoteSurvey.consume(text)
        guard let reader = try? TableReader(start: text, isWhole: true, encoding: .utf8, hints, maxRows: 1000) else {
            return
        }
        let names = TableColumns(header: reader.layout.header).names
        try check(Set(names.map(TableColumns.key)).count, equals: names.count, "each column has a name of its own")

        let outcome = try readInAnyPieces(text) { pieces in Outcome { try read(pieces, with: reader) } }
        // `RecordsTarget` has the rules for records whose header grows as they are read.
        guard let rows = outcome.value, !rows.isEmpty, !reader.layout.format.hasNamedFields else { return }
        try check(rows.allSatisfy { $0.count <= names.count }, "no row is wider than the header")
        var again = RecordReader(.semicolon)
        var records: [TableRecord] = []
        try again.consume(rows.flatMap(quoted), into: &records)
        try check(records.map(\.cells), equals: rows, "rows in quotes read as they were")
    }

    private static func decode(_ pieces: [Bytes]) -> Outcome<[UInt8]> {
        let decoder = TextDecoder()
        return Outcome {
            try pieces.flatMap { try decoder.decode(Array($0), isLast: false) } + decoder.decode([], isLast: true)
        }
    }

    private static func read(_ pieces: [Bytes], with start: TableReader) throws -> [[String]] {
        var reader = start
        let rows = try pieces.flatMap { try reader.consume(Array($0), isLast: false) }
        return rows + (try reader.consume([], isLast: true))
    }

    private static func quoted(_ row: [String]) -> [UInt8] {
        let quote = UInt8(ascii: "\"")
        let cells = row.map { [quote] + $0.utf8.flatMap { $0 == quote ? [$0, $0] : [$0] } + [quote] }
        return Array(cells.joined(separator: ";".utf8)) + [13, 10]
    }
}
