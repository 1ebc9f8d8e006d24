import Base

/// Reads the rows below a table's header from the pieces of its text, in UTF-8. None has more cells than the header.
struct TableReader {
    /// What the text was decoded from.
    let encoding: TextEncoding
    private(set) var layout: TableLayout
    private(set) var rowCount = 0
    private let maxRows: Int
    private var records: RecordReader
    /// Takes the place of `records` if the format has named fields.
    private var fields: FieldReader?
    private var repeatedHeadings: RepeatedHeadings
    private let isFormatGuessed: Bool
    private var bytesToSkip: Int

    /// - Parameters:
    ///   - start: the file's beginning, which `consume` must get too.
    ///   - isWhole: whether the file ends with it.
    init(start: [UInt8], isWhole: Bool, encoding: TextEncoding, _ hints: TableLayout.Hints, maxRows: Int) throws(TableError)
    {
        layout = try TableLayout.find(in: start, isWhole: isWhole, hints)
        self.encoding = encoding
        self.maxRows = maxRows
        records = RecordReader(layout.format, quotes: layout.quotes)
        fields = layout.format.hasNamedFields ? FieldReader(layout.format) : nil
        isFormatGuessed = hints.format == nil
        repeatedHeadings = RepeatedHeadings(layout, rule: hints.repeatedHeadings ?? (isFormatGuessed ? .skip : .data))
        bytesToSkip = layout.skippedBytes
    }

    /// How the file was read so far. The first note has its format and its encoding.
    var notes: [String] {
        let quotes =
            switch layout.quotes {
            case .backslash: " A quote within a cell follows a backslash."
            case .text where layout.format.separator != nil: " Quotes are text."
            default: ""
            }
        return ["Read as \(layout.format.title), in \(encoding.name).\(quotes)"] + layout.notes + repeatedHeadings.notes
            + (fields?.notes ?? [])
    }

    /// Records that name their fields have their whole header only at the file's end. This takes it from a reader that has got there.
    mutating func takeHeader(from finished: TableReader) { layout.header = finished.layout.header }

    /// Returns the rows that a piece completes.
    mutating func consume(_ text: [UInt8], isLast: Bool) throws(TableError) -> [[String]] {
        var found: [TableRecord] = []
        var failure: TableError?
        do throws(TableError) {
            if fields == nil {
                try records.consume(text.dropFirst(bytesToSkip), into: &found)
                if isLast { try records.finish(into: &found) }
            } else {
                try fields?.consume(text[...], into: &found)
                if isLast { try fields?.finish(into: &found) }
            }
        } catch { failure = error }
        if let header = fields?.header, header.count > layout.header.count { layout.header = header }
        bytesToSkip = max(0, bytesToSkip - text.count)
        // An earlier row's error comes first.
        var rows: [[String]] = []
        for record in found where record.number >= layout.dataRow {
            if let data = try repeatedHeadings.take(record) { rows.append(try row(of: data)) }
        }
        if let failure { throw failure }
        if isLast, rowCount == 0 || layout.header.isEmpty {
            let what =
                fields == nil ? "the table has no row below its header" : "the file has no record in \(layout.format.title)"
            throw TableError("empty_file", what)
        }
        return rows
    }

    /// A row may lack its last cells. They are added when the result is written, so that short rows of a wide table stay small.
    private mutating func row(of record: TableRecord) throws(TableError) -> [String] {
        if isFormatGuessed, fields == nil, record.cells.count == 1, !record.beginsWithQuote,
            ["TY  - ", "PMID- ", "FN Clarivate", "FN Thomson"].contains(where: record.cells[0].hasPrefix)
        {
            throw .mixed(layout.format, with: "an export of references", at: "row \(record.number)")
        }
        let width = layout.header.count
        guard record.extent <= width else { throw .tooManyCells(in: record, width: width, layout) }
        rowCount += 1
        guard rowCount <= maxRows else { throw .tooManyRows(limit: maxRows) }
        return Array(record.cells.prefix(width))
    }
}
