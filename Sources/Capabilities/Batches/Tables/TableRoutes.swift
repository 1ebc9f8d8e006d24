import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

/// Reading a table before it is a batch, and reading it back with its answers.
extension BatchesCapability {
    private static let previewRows = 5
    private static let maxPreviewRows = 100
    private static let maxPreviewCharacters = 2000
    /// A preview has answers and the prompt's cells whole, until its rows have this size.
    private static let maxWholePreviewBytes = 2 << 20

    func registerTables(in registry: inout Registry) {
        registry.route(
            "tablePreview", .post, "/v1/tables/preview", role: .user, handler: previewTable,
            .init(
                .storedData, "Check an uploaded table, and get its columns and first rows",
                text: "A column's `name` is what a prompt writes in braces. `bytes` is the size of all its cells. "
                    + "`notes` say how the file was read. "
                    + "Each of `questions` is a guess: set its `field` in `table` to the `value` of a choice. "
                    + "A batch needs that for those that are `required`.",
                body: .init(
                    schema: ["input_file_id": .text, "table": .optional(.object(Schema.tablePreview))],
                    example: #"{"input_file_id":"file-…"}"#),
                response: [
                    "format": .enumeration(TableFormat.self), "encoding": .enumeration(TextEncoding.self),
                    "header_row": .integer, "row_count": .integer, "columns": [["name": .text, "bytes": .integer]],
                    "rows": [[.text]], "quotes": .enumeration(QuoteStyle.self), "data_row": .integer, "notes": [.text],
                    "questions": [Schema.readingQuestion],
                ]))
        registry.route(
            "batchTable", .get, "/v1/batches/{id}/table", role: .user, handler: sendTable,
            .init(
                .storedData, "Download a batch's table, with the answers that it has so far",
                query: [
                    .init(name: "preview", text: "only this many rows, as JSON", schema: .count(1...Self.maxPreviewRows)),
                    .init(
                        name: "format", text: "`jsonl`: each row as an array of its unchanged cells",
                        schema: .word(["csv", "jsonl"])),
                ],
                responses: [
                    .init(type: "text/csv", schema: .text),
                    .init(type: "application/jsonl", schema: .text),
                    .init(
                        type: "application/json",
                        schema: [
                            "header": [.text], "new_header": [.text], "rows": [["cells": [.text], "new_cells": [.text]]],
                            "cell_types": .optional(.text),
                            "names": [.text], "prompt_columns": [.integer],
                        ]),
                ]))
        registry.route(
            "batchSummary", .get, "/v1/batches/{id}/summary", role: .user, handler: sendSummary,
            .init(
                .storedData, "Get what a table's batch asked, who answered, and a text for a paper's methods",
                text: "Rows are counted once the batch has ended. `counts` has a number for each of `choices`.",
                response: TableSummary.schema))
        registry.route(
            "batchRetry", .post, "/v1/batches/{id}/retry", role: .user, handler: retryTable,
            .init(
                .storedData, "Run a table's failed rows again, as a new batch that keeps the other answers",
                body: .init(
                    schema: ["model": .optional(.text), "parameters": .optional(.object([]))],
                    example: #"{"parameters":{"max_tokens":2000}}"#),
                response: .batch))
    }

    /// `POST /v1/tables/preview`: reads the whole table, so that its mistakes show before a prompt is written.
    private func previewTable(_ call: HTTPCall) async throws(APIError) {
        let request = try CreateBatchRequest.object(try await call.body(limit: CreateBatchRequest.maxBytes))
        guard let file = request["input_file_id"]?.text else {
            throw .invalidParameter("input_file_id", "`input_file_id` takes the id of an uploaded file")
        }
        let options = request["table"] ?? .null
        let prompts = [try options.optionalText("prompt"), try options.optionalText("system")].compactMap(\.self)
        let wantedRows = try options.optionalInteger("first_rows", in: 1...Int(Int32.max)) ?? .max
        var upload = try await TableUpload(file, options: options, names: prompts.flatMap(PromptTemplate.names), self, call)
        let layout = upload.reader.layout
        var first: [[String]] = []
        var columnBytes = layout.header.map { _ in 0 }
        while upload.reader.rowCount < wantedRows, let rows = try await upload.next() {
            first += rows.prefix(Self.previewRows - first.count)
            for row in rows { for (index, cell) in row.enumerated() { columnBytes[index] += cell.utf8.count } }
        }
        await call.json(
            JSONWriter.object { root in
                root.field("format", layout.format.rawValue)
                root.field("encoding", upload.reader.encoding.rawValue)
                root.field("header_row", layout.headerRow)
                root.field("data_row", layout.dataRow)
                root.field("quotes", layout.quotes.rawValue)
                root.field("notes", upload.reader.notes)
                root.objects("questions", upload.questions) { Self.write($1, to: &$0) }
                root.field("row_count", upload.reader.rowCount)
                root.objects("columns", Array(zip(TableColumns(header: layout.header).names, columnBytes))) {
                    $0.field("name", $1.0)
                    $0.field("bytes", $1.1)
                }
                root.array("rows") { list in
                    for row in first { list.array { for cell in Self.shortened(row) { $0.value(cell) } } }
                }
            })
    }

    private static func write(_ question: ReadingQuestion, to object: inout JSONWriter) {
        object.field("field", question.field)
        object.field("text", question.text)
        object.field("required", question.isRequired)
        object.objects("choices", question.choices) {
            $0.field("value", $1.value)
            $0.field("text", $1.text)
        }
    }

    private static func shortened(_ cells: [String]) -> [String] {
        cells.map { $0.dropFirst(maxPreviewCharacters).isEmpty ? $0 : "\($0.prefix(maxPreviewCharacters))…" }
    }

    // MARK: Results

    /// The page at `position` of the batch that the path names, from the node that stores it.
    func tablePage(at position: Int, _ call: HTTPCall) async throws(APIError) -> TablePage {
        try await tablePage(of: try batchID(inPathOf: call), at: position, call)
    }

    func tablePage(of batch: StoredObjectID, at position: Int, _ call: HTTPCall) async throws(APIError) -> TablePage {
        let response = try await api.ask(.table, batch, arguments: ["from": "\(position)"], call)
        guard response.status == 200 else { throw Self.remoteError(response, try? WireJSON.parse(response.body)) }
        let page = await offLoop(.parsing(4 * response.body.count)) { JSONCoding.decode(TablePage.self, response.body) }
        guard let page, page.isValid, page.next ?? .max > position else { throw Self.remoteError(response, nil) }
        return page
    }

    func batchID(inPathOf call: HTTPCall) throws(APIError) -> StoredObjectID {
        try batchID(call.route?.argument(in: call.path) ?? "")
    }

    /// Answers the query of `tablePage`.
    func tablePage(of job: BatchJob, _ query: StoredObjectQuery) async -> MeshResponse {
        guard job.manifest.table != nil, let store = manager?.store else {
            return .refusal(400, "not_a_table", "\(job.id) was not made from a table: download its output file")
        }
        guard let position = query.arguments["from"].flatMap({ Int($0) }), position >= 0 else {
            return .refusal(400, "bad_question", "invalid position in `from`")
        }
        do throws(StorageError) {
            if let page = try await store.encodedTablePage(of: job.manifest, from: position) {
                return MeshResponse(200, "application/json", page)
            }
        } catch {
            log.info("the table of \(job.id) cannot be read: \(error.message)")
            if job.state.status.isFinal {
                return .refusal(404, "file_not_found", "the results of \(job.id) were deleted, or have expired")
            }
        }
        return .refusal(503, "storage_unavailable", "the results of \(job.id) are not available now: try again in a moment")
    }

    /// `GET /v1/batches/{id}/summary`.
    private func sendSummary(_ call: HTTPCall) async throws(APIError) {
        let batch = try await fetchMetadata(of: try batchID(inPathOf: call), call)
        var page = try await tablePage(at: 0, call)
        var summary = TableSummary(
            page.table, hasEnded: BatchStatus(rawValue: batch["status"]?.text ?? "")?.isFinal ?? false)
        while summary.hasEnded {
            await offLoop(.parsing(Self.chunkBytes)) { [rows = page.rows] in for row in rows { summary.add(row) } }
            guard let next = page.next else { break }
            page = try await tablePage(at: next, call)
        }
        await call.json(await offLoop(.parsing(Self.chunkBytes)) { [summary] in summary.json(of: batch) })
    }

    /// `GET /v1/batches/{id}/table`.
    private func sendTable(_ call: HTTPCall) async throws(APIError) {
        if let count = call.exchange.query("preview") { return try await sendPreview(ofRows: count, call) }
        let format = call.exchange.query("format") ?? "csv"
        guard ["csv", "jsonl"].contains(format) else { throw .invalidParameter("format", "`format` takes csv or jsonl") }
        var page = try await tablePage(at: 0, call)
        let csv = ResultCSV(table: page.table, isJSONLines: format == "jsonl")
        let exchange = call.exchange
        exchange.startResponse(200)
        exchange.field("Content-Type", csv.isJSONLines ? "application/jsonl" : "text/csv; charset=utf-8")
        exchange.field("Cache-Control", "no-store")
        call.fields(exchange)
        exchange.endFields(.streamed)
        // After a failure the response stays unfinished: closing the connection signals the truncation.
        do {
            try await exchange.write(array: csv.start)
            while true {
                try await write(page.rows, as: csv, to: exchange)
                guard let next = page.next else { return try await exchange.finishResponse() }
                page = try await tablePage(at: next, call)
            }
        } catch let error as APIError {
            log.warning("the download of a table was interrupted: \(error.message)")
        } catch {}
    }

    private func write(_ rows: [TableRow], as csv: ResultCSV, to exchange: HTTPExchange) async throws(TransportError) {
        // Short rows of a wide table grow when they are written.
        let groupSize = max(1, Self.chunkBytes / (csv.table.header.count + TableTask.maxColumns))
        for start in stride(from: 0, to: rows.count, by: groupSize) {
            let lines = await offLoop(.parsing(Self.chunkBytes)) { csv.lines(Array(rows[start...].prefix(groupSize))) }
            try await exchange.write(array: lines)
        }
    }

    private func sendPreview(ofRows text: String, _ call: HTTPCall) async throws(APIError) {
        guard let count = Int(text), (1...Self.maxPreviewRows).contains(count) else {
            throw .invalidParameter("preview", "`preview` takes a number from 1 to \(Self.maxPreviewRows)")
        }
        var page = try await tablePage(at: 0, call)
        let table = page.table
        var rows: [(cells: [String], newCells: [String])] = []
        let promptColumns = table.promptColumns
        var bytes = 0
        while true {
            for row in page.rows.prefix(count - rows.count) {
                let isWhole = bytes < Self.maxWholePreviewBytes
                let cells = table.cells(of: row)
                let newCells = table.newCells(of: row)
                var shown = Self.shortened(cells)
                for index in promptColumns where isWhole { shown[index] = cells[index] }
                rows.append((shown, isWhole ? newCells : Self.shortened(newCells)))
                bytes += (shown + newCells).reduce(0) { $0 + $1.utf8.count }
            }
            guard rows.count < count, let next = page.next else { break }
            page = try await tablePage(at: next, call)
        }
        await call.json(
            JSONWriter.object { root in
                if let cellTypes = table.cellTypes { root.field("cell_types", cellTypes) }
                root.field("header", table.header)
                root.field("new_header", table.newHeader)
                root.field("names", TableColumns(header: table.header).names)
                root.array("prompt_columns") { for index in promptColumns { $0.value(index) } }
                root.objects("rows", rows) {
                    $0.field("cells", $1.cells)
                    $0.field("new_cells", $1.newCells)
                }
            })
    }
}

extension Schema {
    static let tableLayout: [(String, Schema)] = [
        ("format", .optional(.enumeration(TableFormat.self))), ("header_row", .optional(.integer)),
        ("data_row", .optional(.integer)), ("encoding", .optional(.enumeration(TextEncoding.self))),
        ("quotes", .optional(.enumeration(QuoteStyle.self))),
    ]

    /// With these, a preview reads a file as the batch will, and only as far.
    fileprivate static let tablePreview: [(String, Schema)] =
        tableLayout + [
            ("model", .optional(.text)), ("prompt", .optional(.text)), ("system", .optional(.text)),
            ("first_rows", .optional(.integer)),
        ]

    fileprivate static let readingQuestion: Schema = [
        "field": .text, "text": .text, "required": .boolean, "choices": [["value": .text, "text": .text]],
    ]

    static let table = Schema.object(
        [
            ("model", .text), ("prompt", .optional(.text)), ("system", .optional(.text)), ("choices", .optional([.text])),
            ("columns", .optional([.text])), ("parameters", .optional(.object([]))), ("first_rows", .optional(.integer)),
            ("from_workbook", .optional(.boolean)), ("cell_types", .optional(.text)),
            ("row_numbers", .optional([.integer])),
        ] + tableLayout)
}
