@testable import Batches

/// Reads the input in each format whose records name their fields: RIS, PubMed, Web of Science and JSON Lines.
enum RecordsTarget {
    private struct Table: Equatable {
        var header: [String]
        var rows: [[String]]
        var notes: [String]
    }

    static func run(_ input: [UInt8]) throws {
        for format in TableFormat.allCases where format.hasNamedFields {
            let outcome = try readInAnyPieces(input) { pieces in Outcome { try read(pieces, as: format) } }
            guard let table = outcome.value else {
                try check(outcome.refusal?.contains("line ") == true, "a refusal names its line")
                continue
            }
            try check(Set(table.header).count, equals: table.header.count, "each field has one column")
            try check(table.rows.allSatisfy { $0.count <= table.header.count }, "no row is wider than the header")
            let withLineFeeds = input.map { $0 == 13 ? 10 : $0 }
            let withBoth: [UInt8] = withLineFeeds.flatMap { $0 == 10 ? [13, 10] : [$0] }
            try check(
                Outcome { try read([withBoth[...]], as: format) },
                equals: Outcome { try read([withLineFeeds[...]], as: format) }, "the kind of line end does not matter")
        }
    }

    private static func read(_ pieces: [Bytes], as format: TableFormat) throws -> Table {
        var reader = FieldReader(format)
        var records: [TableRecord] = []
        for piece in pieces { try reader.consume(piece, into: &records) }
        try reader.finish(into: &records)
        return Table(header: reader.header, rows: records.map(\.cells), notes: reader.notes)
    }
}
