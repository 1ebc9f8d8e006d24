/// Reads the rows below a table's header from the pieces of its file. None has more cells than the header.
struct TableReader {
    let encoding: TextEncoding
    let layout: TableLayout
    private(set) var rowCount = 0
    private let maxRows: Int
    private var decoder: TextDecoder
    private var records: RecordReader
    private var bytesToSkip: Int

    /// - Parameters:
    ///   - start: the file's beginning, which `consume` must get too.
    ///   - isWhole: whether the file ends with it.
    init(start: [UInt8], isWhole: Bool, encoding: TextEncoding, _ hints: TableLayout.Hints, maxRows: Int) throws(TableError)
    {
        var sampling = TextDecoder(encoding)
        layout = try TableLayout.find(in: sampling.decode(start), isWhole: isWhole, hints)
        self.encoding = encoding
        self.maxRows = maxRows
        decoder = TextDecoder(encoding)
        records = RecordReader(layout.format)
        bytesToSkip = layout.skippedBytes
    }

    /// Returns the rows that a piece completes.
    mutating func consume(_ piece: [UInt8], isLast: Bool) throws(TableError) -> [[String]] {
        let text = decoder.decode(piece)
        var found: [TableRecord] = []
        var failure: TableError?
        do throws(TableError) {
            try records.consume(text.dropFirst(bytesToSkip), into: &found)
            if isLast { try records.finish(into: &found) }
        } catch { failure = error }
        bytesToSkip = max(0, bytesToSkip - text.count)
        // An earlier row's error comes first.
        var rows: [[String]] = []
        for record in found where record.number > layout.headerRow { rows.append(try row(of: record)) }
        if let failure { throw failure }
        if isLast, rowCount == 0 { throw TableError("empty_file", "the table has no row below its header") }
        return rows
    }

    /// A row may lack its last cells. They are added when the result is written, so that short rows of a wide table stay small.
    private mutating func row(of record: TableRecord) throws(TableError) -> [String] {
        let width = layout.header.count
        guard record.extent <= width else {
            throw TableError(
                "too_many_cells",
                "row \(record.number) has \(record.extent) cells, but the header has \(width): put quotes around a text that has a "
                    + "\(layout.format.rawValue), or give each column a heading")
        }
        rowCount += 1
        guard rowCount <= maxRows else {
            throw TableError("too_many_requests", "a table may have at most \(maxRows) rows here: split it")
        }
        return Array(record.cells.prefix(width))
    }
}
