import Base

/// Why a table cannot be read, or does not suit its prompt.
struct TableError: Error, Equatable {
    let code: String
    let message: String

    init(_ code: String, _ message: String) {
        self.code = code
        self.message = message
    }

    init(_ error: TextError) {
        let naming = ", or name its encoding with --encoding (`encoding` in a request), such as Windows-1252 or GBK"
        self.init("invalid_encoding", "\(error.problem): save the file as \"CSV UTF-8\"\(error.hasMark ? "" : naming)")
    }

    static func tooManyCells(in record: TableRecord, width: Int, _ layout: TableLayout) -> TableError {
        TableError(
            "too_many_cells",
            "row \(record.number) has \(record.extent) cells, but the header has \(width): put quotes around a text that has a "
                + "\(layout.format.rawValue), give each column a heading, or name the header's row")
    }

    static let tooManyColumnsCode = "too_many_columns"

    static func tooManyColumns(inRow number: Int) -> TableError {
        TableError(
            tooManyColumnsCode,
            "row \(number) has more than \(RecordReader.maxColumns) cells: remove the columns that the prompt does not need. "
                + "If the file has one text a row, give its format as `column` or `lines`")
    }

    static func tooManyRows(limit: Int) -> TableError {
        TableError("too_many_requests", "a table may have at most \(limit) rows here: split it")
    }

    /// - Parameter place: such as `line 3`.
    static func mixed(_ format: TableFormat, with other: String, at place: String) -> TableError {
        TableError(
            "mixed_formats",
            "the file is read as \(format.title), but \(other) begins at \(place): give each format a file of its own")
    }
}
