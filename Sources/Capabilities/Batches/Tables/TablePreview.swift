import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Transport

/// What a table holds, and which of its rows a question would ask.
struct TablePreview {
    private static let shownRows = 5
    /// How many rows with something to ask are drawn for trials.
    private static let drawnRows = 100
    private static let maxCellCharacters = 2000

    private let header: [String]
    private let subheaders: [[String]]
    private let chain: QuestionChain?
    private let wantedRows: Int
    private var firstRows: [[String]] = []
    private var rowCount = 0
    private var columnBytes: [Int]
    private var filledCells: [Int]
    /// Nil without a question.
    private var census: RowCensus?
    private var askedNumbers: [Int] = []

    /// - Parameters:
    ///   - asked: the table with the request's question, if that has one.
    ///   - wantedRows: how many rows count.
    init(header: [String], subheaders: [[String]], chain: QuestionChain?, asked: BatchTable?, wantedRows: Int) {
        self.header = header
        self.subheaders = subheaders
        self.chain = chain
        self.wantedRows = wantedRows
        columnBytes = header.map { _ in 0 }
        filledCells = columnBytes
        census = asked.map(RowCensus.init)
    }

    var needsMoreRows: Bool { rowCount < wantedRows }

    mutating func add(_ rows: [TableRow]) {
        for row in rows.prefix(wantedRows - rowCount) {
            rowCount += 1
            if firstRows.count < Self.shownRows { firstRows.append(row.cells) }
            for (index, cell) in zip(header.indices, row.cells) {
                columnBytes[index] += cell.utf8.count
                if !cell.isEmptyCell { filledCells[index] += 1 }
            }
            if census?.add(row.cells) == .asked { askedNumbers.append(rowCount) }
        }
    }

    static func shortened(_ cells: [String]) -> [String] {
        cells.map { $0.dropFirst(maxCellCharacters).isEmpty ? $0 : "\($0.prefix(maxCellCharacters))…" }
    }

    /// A survey's wording of a column's question. Qualtrics has a further row of JSON for its own use.
    private func label(ofColumn index: Int) -> String {
        let cells = subheaders.compactMap { $0.dropFirst(index).first }.filter { !$0.isBlank && !$0.hasPrefix("{") }
        return Self.shortened(cells).joined(separator: " ")
    }

    func write(to root: inout JSONWriter) {
        root.field("row_count", rowCount)
        let names = TableColumns(header: header).names
        root.objects("columns", Array(header.indices)) { column, index in
            column.field("name", names[index])
            column.field("bytes", columnBytes[index])
            column.field("empty", rowCount - filledCells[index])
            let label = label(ofColumn: index)
            if !label.isEmpty { column.field("label", label) }
            if let choices = chain?.choices(in: header[index]) { column.field("choices", choices) }
        }
        root.array("rows") { list in
            for row in firstRows { list.array { for cell in Self.shortened(row) { $0.value(cell) } } }
        }
        guard let census else { return }
        root.object("plan") { plan in
            plan.field("asked", askedNumbers.count)
            plan.field("excluded", census.excludedRows)
            plan.field("not_asked", census.emptyRows)
            census.writeEmptyCells(to: &plan)
            plan.array("first_rows") { for number in askedNumbers.prefix(Self.shownRows) { $0.value(number) } }
            plan.array("random_rows") { for number in askedNumbers.shuffled().prefix(Self.drawnRows) { $0.value(number) } }
            plan.field("notes", notes(on: census))
        }
    }

    private func notes(on census: RowCensus) -> [String] {
        var notes = census.emptyCellNotes.map { "\($0)." }
        if let filter = census.filter {
            notes.insert(
                "\(filter.column) is \(filter.valueList) in \(census.includedRows) of \(rowsText(rowCount)).", at: 0)
        }
        if census.emptyRows > 0 {
            notes.append("Not asked, because all of the prompt's cells are empty: \(rowsText(census.emptyRows)).")
        }
        return notes
    }
}

/// `POST /v1/tables/preview`: reads the whole table, so that its mistakes show before a prompt is written.
extension BatchesCapability {
    func registerTablePreview(in registry: inout Registry) {
        registry.route(
            "tablePreview", .post, "/v1/tables/preview", role: .user, handler: previewTable,
            .init(
                .storedData, "Check an uploaded table, and get its columns and first rows",
                text: "A column's `name` is what a prompt writes in braces. `bytes` is the size of all its cells. "
                    + "`notes` say how the file was read. "
                    + "Each of `questions` is a guess: set its `field` in `table` to the `value` of a choice. "
                    + "A batch cannot start until you answer the questions that are `required`. "
                    + "The error `invalid_encoding` may have such a `question` too. "
                    + "With `table.model`, `plan` counts the rows that the prompt would ask, and lists some of their row numbers. "
                    + "`input_file_id` may be the id of a table's batch.",
                body: .init(
                    schema: ["input_file_id": .text, "table": .optional(.object(Schema.tablePreview))],
                    example: #"{"input_file_id":"file-…"}"#),
                response: [
                    "format": .enumeration(TableFormat.self), "encoding": .encoding,
                    "header_row": .integer, "row_count": .integer, "columns": [Schema.previewColumn],
                    "rows": [[.text]], "quotes": .enumeration(QuoteStyle.self), "data_row": .integer, "notes": [.text],
                    "questions": [Schema.readingQuestion], "file_count": .integer, "plan": .optional(Schema.rowPlan),
                ]))
    }

    private func previewTable(_ call: HTTPCall) async throws(APIError) {
        let request = try CreateBatchRequest.object(try await call.body(limit: CreateBatchRequest.maxBytes))
        guard let file = request["input_file_id"]?.text else {
            throw .invalidParameter("input_file_id", "`input_file_id` takes the id of an uploaded file")
        }
        let options = request["table"] ?? .null
        guard let id = StoredObjectID(file), id.kind == .batch else { return try await previewUpload(file, options, call) }
        let earlier = try await EarlierTable(id, self, call)
        let table = earlier.table
        var preview = TablePreview(
            header: table.header, subheaders: table.subheaders ?? [], chain: table.chain,
            asked: try Self.asked(options) { _ in table }, wantedRows: try Self.wantedRows(options))
        try await Self.read(earlier, into: &preview)
        let columns = table.chain?.questions.last?.columns ?? []
        let layout = TableLayout(format: table.format, quotes: .doubled, header: table.header, headerRow: 1, dataRow: 2)
        let notes = ["The earlier answers stay, in the columns \(columns.joined(separator: ", "))."]
        await send(preview, Reading(layout: layout, encoding: .utf8, notes: notes, fileCount: table.files?.count ?? 1), call)
    }

    private func previewUpload(_ file: String, _ options: WireValue, _ call: HTTPCall) async throws(APIError) {
        let prompts = [try options.optionalText("prompt"), try options.optionalText("system")].compactMap(\.self)
        var files: [(id: StoredObjectID, metadata: WireValue)] = []
        for id in try UploadedTable.ids(file, options, self) { files.append((id, try await fetchMetadata(of: id, call))) }
        let upload = try await UploadedTable(
            files, options: options, names: prompts.flatMap(PromptTemplate.names), self, call)
        var preview = TablePreview(
            header: upload.header, subheaders: upload.subheaders, chain: nil, asked: try Self.asked(options, upload.table),
            wantedRows: try Self.wantedRows(options))
        do throws(APIError) { try await Self.read(upload, into: &preview) } catch {
            // With another row as the header, all cells may have headings.
            guard error.code == "too_many_cells", upload.questions.contains(where: { $0.field == "header_row" }) else {
                throw error
            }
        }
        let reader = upload.parts[0].reader
        let reading = Reading(
            layout: reader.layout, encoding: reader.encoding, notes: upload.notes, questions: upload.questions,
            fileCount: files.count)
        await send(preview, reading, call)
    }

    private static func wantedRows(_ options: WireValue) throws(APIError) -> Int {
        try options.optionalInteger("first_rows", in: 1...Int(Int32.max)) ?? .max
    }

    /// The table with the request's question; nil if it has none, or one that no batch can be made of.
    private static func asked(_ options: WireValue, _ makeTable: (TableTask) -> BatchTable) throws(APIError) -> BatchTable? {
        guard let task = try? TableTask(options) else { return nil }
        var table = makeTable(task)
        try table.ask(task, where: try RowFilter(options))
        return (try? TableWriter(table, maxLineBytes: 0)) == nil ? nil : table
    }

    private static func read(_ source: some TableSource, into preview: inout TablePreview) async throws(APIError) {
        var growing = preview
        defer { preview = growing }
        while growing.needsMoreRows, let rows = try await source.next() {
            await offLoop(.parsing(chunkBytes)) { growing.add(rows) }
        }
    }

    /// How a table was read. Of several files, the layout and the encoding are the first one's.
    private struct Reading {
        let layout: TableLayout
        let encoding: TextEncoding
        let notes: [String]
        var questions: [ReadingQuestion] = []
        let fileCount: Int
    }

    private func send(_ preview: TablePreview, _ reading: Reading, _ call: HTTPCall) async {
        let json = await offLoop(.parsing(Self.chunkBytes)) {
            JSONWriter.object { root in
                root.field("format", reading.layout.format.rawValue)
                root.field("encoding", reading.encoding.name)
                root.field("header_row", reading.layout.headerRow)
                root.field("data_row", reading.layout.dataRow)
                root.field("quotes", reading.layout.quotes.rawValue)
                root.field("file_count", reading.fileCount)
                root.field("notes", reading.notes)
                root.objects("questions", reading.questions) { $1.write(to: &$0) }
                preview.write(to: &root)
            }
        }
        await call.json(json)
    }
}

extension ReadingQuestion {
    func write(to object: inout JSONWriter) {
        object.field("field", field)
        object.field("text", text)
        object.field("required", isRequired)
        object.objects("choices", choices) {
            $0.field("value", $1.value)
            $0.field("text", $1.text)
        }
    }
}

extension Schema {
    /// With these, a preview reads a file as the batch will, and only as far.
    fileprivate static let tablePreview: [(String, Schema)] =
        tableLayout + [
            ("model", .optional(.text)), ("prompt", .optional(.text)), ("system", .optional(.text)),
            ("first_rows", .optional(.integer)), ("where", .optional(.rowFilter)),
        ]

    fileprivate static let previewColumn: Schema = [
        "name": .text, "bytes": .integer, "empty": .integer, "label": .optional(.text), "choices": .optional([.text]),
    ]

    fileprivate static let rowPlan: Schema = [
        "asked": .integer, "excluded": .integer, "not_asked": .integer, "empty_cells": RowCensus.emptyCellsSchema,
        "first_rows": [.integer], "random_rows": [.integer], "notes": [.text],
    ]

    fileprivate static let readingQuestion: Schema = [
        "field": .text, "text": .text, "required": .boolean, "choices": [["value": .text, "text": .text]],
    ]
}
