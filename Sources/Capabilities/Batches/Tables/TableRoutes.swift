import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

/// Reading a table back with its answers.
extension BatchesCapability {
    private static let maxPreviewRows = 100
    /// A preview has answers and the prompt's cells whole, until its rows have this size.
    private static let maxWholePreviewBytes = 2 << 20

    func registerTables(in registry: inout Registry) {
        registerTablePreview(in: &registry)
        registry.route(
            "batchTable", .get, "/v1/batches/{id}/table", role: .user, handler: sendTable,
            .init(
                .storedData, "Download a batch's table, with the answers that it has so far",
                query: [
                    .init(name: "preview", text: "only this many rows, as JSON", schema: .count(1...Self.maxPreviewRows)),
                    .init(
                        name: "rows",
                        text: "with `preview`, only the rows behind a count of the summary: \(RowGroup.syntax). "
                            + "N is an index in `empty_cells` or `counts`, and M one in `choices`", schema: .text),
                    .init(name: "skip", text: "with `preview`, how many of those rows to pass over", schema: .integer),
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
                            "header": [.text], "new_header": [.text],
                            "rows": [["number": .integer, "cells": [.text], "new_cells": [.text]]],
                            "cell_types": .optional(.text),
                            "names": [.text], "prompt_columns": [.integer], "own_columns": .integer, "has_more": .boolean,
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

    /// The page at `position` of the batch that the path names, from the node that stores it.
    func tablePage(at position: Int, _ call: HTTPCall) async throws(APIError) -> TablePage {
        try await tablePage(of: try batchID(inPathOf: call), at: position, call)
    }

    func tablePage(of batch: StoredObjectID, at position: Int, for search: RowSearch? = nil, _ call: HTTPCall)
        async throws(APIError) -> TablePage
    {
        var arguments = search?.arguments ?? [:]
        arguments["from"] = "\(position)"
        let response = try await api.ask(.table, batch, arguments: arguments, call)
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
            let search = RowSearch(arguments: query.arguments)
            if let page = try await store.encodedTablePage(of: job.manifest, from: position, for: search) {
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
        var summary = TableSummary(page.table, of: batch)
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
        let group = call.exchange.query("rows") ?? "all"
        guard let skip = Int(call.exchange.query("skip") ?? "0"), skip >= 0 else {
            throw .invalidParameter("skip", "`skip` takes a number from 0")
        }
        guard let search = RowSearch(group: group, skip: skip) else {
            throw .invalidParameter("rows", "`rows` takes \(RowGroup.syntax), not \(group.excerpt)")
        }
        // One row more shows whether there is a further page.
        let (table, found) = try await findRows(count + 1, search, call)
        await call.json(
            JSONWriter.object { root in
                if let cellTypes = table.cellTypes { root.field("cell_types", cellTypes) }
                root.field("header", table.header)
                root.field("new_header", table.newHeader)
                root.field("names", TableColumns(header: table.header).names)
                root.array("prompt_columns") { for index in table.promptColumns { $0.value(index) } }
                root.field("own_columns", table.ownColumnCount)
                root.field("has_more", found.count > count)
                root.objects("rows", Array(found.prefix(count))) {
                    $0.field("number", $1.number)
                    $0.field("cells", $1.cells)
                    $0.field("new_cells", $1.newCells)
                }
            })
    }

    private struct ShownRow {
        let number: Int
        let cells: [String]
        let newCells: [String]

        /// - Parameter isWhole: whether its answers and the cells of `promptColumns` keep their length.
        init(_ row: TableRow, number: Int, of table: BatchTable, promptColumns: [Int], isWhole: Bool) {
            let own = table.cells(of: row)
            var shown = TablePreview.shortened(own)
            for index in promptColumns where isWhole { shown[index] = own[index] }
            self.number = number
            cells = shown
            newCells = isWhole ? table.newCells(of: row) : TablePreview.shortened(table.newCells(of: row))
        }

        var bytes: Int { (cells + newCells).reduce(0) { $0 + $1.utf8.count } }
    }

    private func findRows(_ count: Int, _ wanted: RowSearch, _ call: HTTPCall) async throws(APIError) -> (
        BatchTable, [ShownRow]
    ) {
        let batch = try batchID(inPathOf: call)
        var search = wanted
        var page = try await tablePage(of: batch, at: 0, for: search, call)
        let table = page.table
        let census = RowCensus(table)
        let promptColumns = census.columns.map(\.index)
        var found: [ShownRow] = []
        var number = 0
        var bytes = 0
        while true {
            number += page.passed?.rows ?? 0
            search.skip = max(0, search.skip - (page.passed?.matches ?? 0))
            await offLoop(.parsing(Self.chunkBytes)) { [rows = page.rows] in
                for row in rows where found.count < count {
                    number += 1
                    guard RowGroup.groups(of: row, census, choices: table.task.choices).contains(search.group) else {
                        continue
                    }
                    guard search.skip == 0 else {
                        search.skip -= 1
                        continue
                    }
                    let isWhole = bytes < Self.maxWholePreviewBytes
                    let shown = ShownRow(row, number: number, of: table, promptColumns: promptColumns, isWhole: isWhole)
                    found.append(shown)
                    bytes += shown.bytes
                }
            }
            guard found.count < count, let next = page.next else { return (table, found) }
            page = try await tablePage(of: batch, at: next, for: search, call)
        }
    }
}

extension Schema {
    /// Any name that `iconv` knows is allowed.
    static let encoding = Schema.either([.word(TextEncoding.common.map(\.name)), .text])

    static let tableLayout: [(String, Schema)] = [
        ("format", .optional(.enumeration(TableFormat.self))), ("header_row", .optional(.integer)),
        ("data_row", .optional(.integer)), ("encoding", .optional(.encoding)),
        ("quotes", .optional(.enumeration(QuoteStyle.self))),
        ("repeated_headings", .optional(.enumeration(RepeatedHeadingsRule.self))), ("more_file_ids", .optional([.text])),
    ]

    static let rowFilter: Schema = ["column": .text, "values": [.text]]

    static let table = Schema.object(
        [
            ("model", .text), ("prompt", .optional(.text)), ("system", .optional(.text)), ("choices", .optional([.text])),
            ("columns", .optional([.text])), ("parameters", .optional(.object([]))), ("first_rows", .optional(.integer)),
            ("from_workbook", .optional(.boolean)), ("cell_types", .optional(.text)),
            ("row_numbers", .optional([.integer])), ("where", .optional(.rowFilter)),
        ] + tableLayout)
}
