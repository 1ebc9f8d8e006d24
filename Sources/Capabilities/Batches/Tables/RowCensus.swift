import API
import APITypes
import Base
import OperatingSystem

/// Limits a question to the rows that have one of some values in a column.
struct RowFilter: Codable, Sendable, Equatable {
    /// The column's name, as a prompt writes it.
    var column: String
    var values: [String]

    /// Such as `"yes" or "unclear"`.
    var valueList: String { values.map { "\"\($0)\"" }.joined(separator: " or ") }
}

extension RowFilter {
    /// Parses `where` in the member `table` of a request. Returns nil if there is none.
    init?(_ options: WireValue) throws(APIError) {
        guard let given = options["where"], !given.isNull else { return nil }
        let values = try TableTask.names(given, "values", atMost: TableTask.maxChoices)
        guard let column = given["column"]?.text, !column.isBlank, !values.isEmpty else {
            throw .invalidTableField("where", #"a column and its values, as in {"column":"answer","values":["yes"]}"#)
        }
        self.init(column: column, values: values)
    }
}

/// Decides which rows a question asks, and counts the others and the empty cells. The preview, the batch and its summary all use it.
struct RowCensus {
    enum Verdict { case asked, excluded, empty }

    struct Column {
        let index: Int
        let name: String
        /// Among the rows that the filter lets through.
        var emptyCells = 0
    }

    let filter: RowFilter?
    private let filterIndex: Int?
    private let filterKeys: Set<String>
    /// Those that the prompts name.
    private(set) var columns: [Column]
    private(set) var rows = 0
    private(set) var excludedRows = 0
    private(set) var emptyRows = 0

    init(_ table: BatchTable) {
        let all = TableColumns(header: table.header)
        filter = table.filter
        filterIndex = table.filter.flatMap { all.index(of: $0.column) }
        filterKeys = Set((table.filter?.values ?? []).map(TableColumns.key))
        columns = table.promptColumns.map { Column(index: $0, name: all.names[$0]) }
    }

    var includedRows: Int { rows - excludedRows }

    func verdict(on cells: [String]) -> Verdict {
        if let filterIndex {
            let cell = cells.dropFirst(filterIndex).first ?? ""
            guard filterKeys.contains(TableColumns.key(cell)) else { return .excluded }
        }
        return emptyColumns(in: cells).count == columns.count ? .empty : .asked
    }

    /// Indices in `columns`.
    func emptyColumns(in cells: [String]) -> [Int] {
        columns.indices.filter { cells.dropFirst(columns[$0].index).first?.isEmptyCell ?? true }
    }

    @discardableResult
    mutating func add(_ cells: [String]) -> Verdict {
        let verdict = verdict(on: cells)
        rows += 1
        switch verdict {
        case .excluded:
            excludedRows += 1
            return verdict
        case .empty: emptyRows += 1
        case .asked: break
        }
        for index in emptyColumns(in: cells) { columns[index].emptyCells += 1 }
        return verdict
    }

    /// Such as `abstract is empty in 221 of 467 rows`, for each column that has an empty cell.
    var emptyCellNotes: [String] {
        columns.filter { $0.emptyCells > 0 }.map { "\($0.name) is empty in \($0.emptyCells) of \(rowsText(includedRows))" }
    }

    var whyNoRowIsAsked: String {
        if let filter, includedRows == 0 { return "no row has \(filter.valueList) in the column \(filter.column)" }
        guard emptyRows == includedRows else { return "no row needs an answer: each has one, or cannot be asked" }
        return "no row has anything to ask: \(emptyCellNotes.joined(separator: "; ")). Name another column, "
            + "or export the file again with its text"
    }

    func writeEmptyCells(to writer: inout JSONWriter) {
        writer.objects("empty_cells", columns) {
            $0.field("column", $1.name)
            $0.field("rows", $1.emptyCells)
        }
    }

    static let emptyCellsSchema: Schema = [["column": .text, "rows": .integer]]
}

func rowsText(_ count: Int) -> String { count == 1 ? "1 row" : "\(count) rows" }

extension String {
    /// What databases write in place of a text that they lack, in small letters and without punctuation.
    private static let placeholders: Set<String> = [
        "no abstract", "no abstract available", "no abstract is available", "no abstract is available for this article",
        "abstract not available", "abstract unavailable", "no title available", "no author name available",
    ]
    private static let placeholderBytes = 11...48

    /// Whether a cell has no text, or only a note such as Scopus's `[No abstract available]`.
    var isEmptyCell: Bool {
        if isBlank { return true }
        guard Self.placeholderBytes.contains(utf8.count) else { return false }
        let words = utf8.split { $0 < 0x80 && !$0.isLetter && !$0.isDecimalDigit }
        return Self.placeholders.contains(
            words.map { String(decoding: $0, as: UTF8.self) }.joined(separator: " ").lowercased())
    }
}
