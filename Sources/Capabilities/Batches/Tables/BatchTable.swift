import API
import APITypes
import Base
import OperatingSystem

/// The table of a batch, as its manifest describes it. The rows are in `table.jsonl`.
struct BatchTable: Codable, Sendable, Equatable {
    /// The ID under which the rows count toward their owner's storage.
    var file: String
    var task: TableTask
    var format: TableFormat
    var header: [String]
    /// Further rows of the header, such as a survey's questions.
    var subheaders: [[String]]?
    /// Whether the cells were fields of references or of JSON, where none of them was a formula.
    var isFromRecords: Bool?
    var rowCount = 0
    /// Whether the cells were text in a workbook, where none of them was a formula.
    var isFromWorkbook = false
    /// The page's note on which cells of the workbook were numbers and dates. The node only stores it.
    var cellTypes: String?
    /// True if rows of the file were left out, as for a trial.
    var isPartial: Bool?
    /// The settings of the batches whose answers a retry has kept.
    var earlierSettings: [RunSettings]?
    /// The files that the rows came from. Releases before 0.5.0 recorded neither these nor the version.
    var files: [SourceFile]?
    /// The version of the program that made the batch.
    var version: String?
    var chain: QuestionChain?
    var filter: RowFilter?
    /// What has given the answers so far, and so must give the others.
    var keptVariant: KeptVariant?

    struct SourceFile: Codable, Sendable, Equatable {
        var name: String
        var rows = 0
    }

    static let maxCellTypesBytes = 32 << 10

    /// How many columns came from the user's files.
    var ownColumnCount: Int { min(chain?.ownColumnCount ?? .max, header.count) }
    /// Whether none of their cells was a formula.
    var hasOnlyText: Bool { chain?.hasOnlyText ?? (isFromWorkbook || isFromRecords == true) }

    /// The indices of the columns that the prompts name, in their order.
    var promptColumns: [Int] {
        let columns = TableColumns(header: header)
        let named = [task.prompt, task.system].compactMap(\.self).flatMap {
            (try? PromptTemplate($0, columns))?.columns ?? []
        }
        var seen: Set<Int> = []
        return named.isEmpty ? Array(header.indices.prefix(1)) : named.filter { seen.insert($0).inserted }
    }

    /// The headings of the new columns. One that is taken gets a suffix.
    var newHeader: [String] {
        var taken = Set(header.map(TableColumns.key))
        return (task.valueNames + ["error"]).map { TableColumns.claim($0, among: &taken) }
    }

    /// A row's own cells, one for each heading.
    func cells(of row: TableRow) -> [String] { Self.padded(row.cells, to: header.count) }

    /// A row's new cells, one for each of `newHeader`.
    func newCells(of row: TableRow) -> [String] {
        let answer = row.answer ?? .unfinished
        return Self.padded(answer.values, to: task.valueNames.count) + [answer.error ?? ""]
    }

    /// The same for a file. That is read far from any warning on the page, so each row says if its answer is no model's.
    func newCellsInFile(of row: TableRow) -> [String] {
        let cells = newCells(of: row)
        guard row.origin?.isSimulated == true else { return cells }
        let errors = ["simulated: this answer is random, and no model wrote it", row.answer?.error].compactMap(\.self)
        return Array(cells.dropLast()) + [errors.joined(separator: "; ")]
    }

    private static func padded(_ cells: [String], to count: Int) -> [String] {
        Array(cells.prefix(count)) + repeatElement("", count: max(0, count - cells.count))
    }
}

/// A line of `table.jsonl`. It has either the line of its request, or an answer that needed none.
struct TableRow: Codable, Sendable, Equatable {
    var cells: [String]
    /// The line number in the batch's input.
    var line: Int?
    var answer: TableAnswer?
    var origin: AnswerOrigin?
}

/// Consecutive rows of a batch with the answers that they have so far, as the node that stores it gives them to others.
struct TablePage: Codable, Sendable {
    var table: BatchTable
    /// `StoredTerms.fields` and the batch's `metadata`, which a second run keeps.
    var fields: [String: String]
    var metadata: [String: String]?
    var hasEnded: Bool
    var rows: [TableRow]
    /// The position of the next page; nil for the last.
    var next: Int?
    /// Set if pages were passed over for a `RowSearch`.
    var passed: RowSearch.Passed?

    /// The largest header, task and metadata, with room for JSON's escapes. A manifest that has them can still be read.
    private static let maxDescriptionBytes = 768 << 10
    private static let maxFieldBytes = 16 << 10

    /// Whether it is safe to use. Another node may send anything.
    var isValid: Bool {
        let counts = [passed?.rows, passed?.matches, table.chain?.ownColumnCount, table.rowCount].compactMap(\.self)
        return !rows.isEmpty && Self.canDescribe(table, metadata) && table.task.columns.count <= TableTask.maxColumns
            && table.subheaders?.count ?? 0 <= TableLayout.maxDataRow && table.task.choices.count <= TableTask.maxChoices
            && counts.allSatisfy((0...Int(Int32.max)).contains)
            && fields.values.allSatisfy { $0.isEmpty || $0.isLine(maximumBytes: Self.maxFieldBytes) }
    }

    static func canDescribe(_ table: BatchTable, _ metadata: [String: String]?) -> Bool {
        let bytes = (JSONCoding.encode(table)?.count ?? 0) + (JSONCoding.encode(metadata)?.count ?? 0)
        return bytes <= maxDescriptionBytes && table.header.count <= RecordReader.maxColumns
    }
}

/// Where the rows of a new batch come from.
protocol TableSource {
    /// The next rows, perhaps none, each with the answer that it keeps; nil at the end.
    func next() async throws(APIError) -> [TableRow]?
    /// Adds what is known only once the rows have been read.
    func complete(_ table: inout BatchTable) async throws(APIError)
}

/// Writes the two files of a table's batch: its rows, and a request for each row that needs an answer.
struct TableWriter {
    private let prompt: PromptTemplate
    private let system: PromptTemplate?
    private let instruction: String
    private let commonFields: WireValue
    private(set) var census: RowCensus
    private let maxLineBytes: Int
    /// What has not been taken yet.
    var rows: [UInt8] = []
    var requests: [UInt8] = []
    private(set) var rowCount = 0
    private(set) var requestCount = 0

    init(_ table: BatchTable, maxLineBytes: Int) throws(TableError) {
        let columns = TableColumns(header: table.header)
        let text = table.task.prompt ?? (table.ownColumnCount == 1 ? "{\(columns.names[0])}" : "")
        prompt = try PromptTemplate(text, columns)
        system = try table.task.system.map { (text) throws(TableError) in try PromptTemplate(text, columns) }
        let usedColumns = prompt.columns + (system?.columns ?? [])
        guard !text.isEmpty, !usedColumns.isEmpty else {
            throw TableError(
                "no_column", "the prompt names no column, so all rows would ask the same: use some of \(columns.list)")
        }
        census = RowCensus(table)
        instruction = table.task.instruction
        commonFields = table.task.commonFields
        self.maxLineBytes = maxLineBytes
    }

    /// - Parameter answer: one that the row has already.
    mutating func add(_ cells: [String], answer: TableAnswer? = nil, origin: AnswerOrigin? = nil) {
        rowCount += 1
        var row = TableRow(cells: cells, answer: answer, origin: origin)
        let verdict = census.add(cells)
        if answer == nil {
            switch verdict {
            case .asked: ask(&row)
            // A model would invent an answer.
            case .empty: row.answer = TableAnswer(error: "not asked: the prompt's cells are empty")
            case .excluded: row.answer = TableAnswer(error: "not asked: left out by \(census.filter?.column ?? "")")
            }
        }
        rows += JSONCoding.encode(row) ?? []
        rows.append(10)
    }

    private mutating func ask(_ row: inout TableRow) {
        var cells = row.cells
        for column in census.columns where column.index < cells.count {
            let isPlaceholder = cells[column.index].isEmptyCell && !cells[column.index].isBlank
            if isPlaceholder { cells[column.index] = "" }
        }
        guard let line = request(for: cells) else {
            row.answer = TableAnswer(error: "not asked: the prompt is too long")
            return
        }
        requests += line
        requests.append(10)
        requestCount += 1
        row.line = requestCount
    }

    /// Returns nil if it would be too long.
    private func request(for cells: [String]) -> [UInt8]? {
        guard prompt.byteCount(for: cells) + (system?.byteCount(for: cells) ?? 0) <= maxLineBytes else { return nil }
        let messages = [("system", system?.text(for: cells)), ("user", prompt.text(for: cells) + instruction)]
            .compactMap { role, text in text.map { WireValue.members(["role": .string(role), "content": .string($0)]) } }
        let line = WireValue.members([
            "custom_id": .string("row-\(rowCount)"), "method": .string("POST"), "url": .string("/v1/chat/completions"),
            "body": commonFields.with("messages", .list(messages)),
        ]).json
        return line.count <= maxLineBytes ? line : nil
    }
}
