import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Making a batch of a table: from an upload, or from the rows of an earlier batch.
extension BatchesCapability {
    /// - Parameter options: the request's member `table`.
    func createBatch(ofTable options: WireValue, _ request: CreateBatchRequest, _ call: HTTPCall) async throws(APIError)
        -> BatchJob
    {
        let ids = try UploadedTable.ids(request.file, options, self)
        var terms = try api.terms(of: call)
        var files: [(id: StoredObjectID, metadata: WireValue)] = []
        for id in ids { files.append((id, try await takeLabel(of: id, into: &terms, call))) }
        let task = try TableTask(options)
        let selection = try RowSelection(options)
        let upload = try await UploadedTable(files, options: options, names: task.namedColumns, self, call)
        try await upload.checkForBatch()
        var table = upload.table(for: task)
        try table.ask(task, where: try RowFilter(options))
        table.isFromWorkbook = options["from_workbook"]?.truth ?? false
        table.cellTypes = try options.optionalText("cell_types")
        guard JSONCoding.encode(table.cellTypes)?.count ?? 0 <= BatchTable.maxCellTypesBytes else {
            throw .invalidTableField("cell_types", "a string of at most \(BatchTable.maxCellTypesBytes) bytes")
        }
        return try await createBatch(
            of: table, selection, try manifest(of: request, terms, call), terms, call, source: upload)
    }

    /// Asks a new question about the rows of an earlier batch, which keep their answers and their label.
    func createBatch(ofTable options: WireValue, in id: StoredObjectID, _ request: CreateBatchRequest, _ call: HTTPCall)
        async throws(APIError) -> BatchJob
    {
        var terms = try api.terms(of: call)
        let earlier = try await EarlierTable(id, self, call)
        terms.narrow(by: RequestConditions.label(in: earlier.first.fields))
        try api.checkMove(of: "the table", terms.conditions.label, from: id.storingNode.site, to: meshState.me.site)
        guard options["more_file_ids"]?.items?.isEmpty ?? true else {
            throw .invalidTableField("more_file_ids", "no files in a new question about a batch")
        }
        var table = earlier.table
        try table.ask(try TableTask(options), where: try RowFilter(options))
        try earlier.checkHasEnded(for: table)
        var manifest = try manifest(of: request, terms, call)
        manifest.metadata = request.metadata ?? earlier.first.metadata
        return try await createBatch(of: table, try RowSelection(options), manifest, terms, call, source: earlier)
    }

    /// `POST /v1/batches/{id}/retry`.
    func retryTable(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: CreateBatchRequest.maxBytes)
        var terms = try api.terms(of: call)
        let allowsAnyVariant = terms.conditions.mayChangeVariant
        let first = try await tablePage(at: 0, call)
        try terms.narrow(by: try RequestConditions(fields: first.fields))
        let source = try batchID(inPathOf: call).storingNode
        try api.checkMove(of: "the table", terms.conditions.label, from: source.site, to: meshState.me.site)
        guard first.hasEnded else {
            throw APIError(400, code: "batch_has_not_ended", "the batch is still running: wait for its end, or cancel it")
        }
        var table = first.table
        let settingsIndex = table.keepSettings()
        if !body.isEmpty { try table.task.change(by: try CreateBatchRequest.object(body)) }
        if allowsAnyVariant || table.task.model != first.table.task.model { table.keptVariant = nil }
        var manifest = try manifest(of: CreateBatchRequest(.chat, in: StoredObjectID(.file, at: meshState.me)), terms, call)
        manifest.metadata = first.metadata
        let rows = RetriedTable(settingsIndex: settingsIndex) { (position) async throws(APIError) in
            try await self.tablePage(at: position, call)
        }
        let job = try await createBatch(of: table, RowSelection(), manifest, terms, call, source: rows)
        await call.respond(job.object)
    }

    private func createBatch(
        of table: BatchTable, _ wanted: RowSelection, _ manifest: BatchManifest, _ terms: RequestTerms, _ call: HTTPCall,
        source: some TableSource
    )
        async throws(APIError) -> BatchJob
    {
        let manager = try requireManager()
        var selection = wanted
        var writer: TableWriter
        do throws(TableError) { writer = try TableWriter(table, maxLineBytes: manager.settings.lineBytes) } catch {
            throw APIError(error)
        }
        try checkModel(of: table.task, terms, call)
        let rowsID = StoredObjectID(.file, at: meshState.me)
        let inputID = StoredObjectID(.file, at: meshState.me)
        let outcome: Result<BatchJob, APIError>
        do throws(APIError) {
            try await storeTemporaryFile(rowsID, for: manifest.owner, manager) { (rows) throws(APIError) in
                try await self.storeTemporaryFile(inputID, for: manifest.owner, manager) { (input) throws(APIError) in
                    writer = try await self.write(source, &selection, by: writer, to: (rows, input), call)
                }
            }
            var written = table
            try await source.complete(&written)
            if selection.leavesRowsOut { written.isPartial = true }
            written.file = "\(StoredObjectID(.file, at: meshState.me))"
            written.rowCount = writer.rowCount
            written.version = Version.text
            guard TablePage.canDescribe(written, manifest.metadata) else {
                throw BatchTable.chainTooLong("the table's headings and questions are too long to be stored together")
            }
            var complete = manifest
            complete.requests = writer.requestCount
            complete.table = written
            let job = try await createBatch(complete, manager) { (manifest) throws(APIError) in
                do throws(StorageError) {
                    try await manager.store.create(manifest, of: "\(inputID)", table: "\(rowsID)")
                } catch { throw APIError(error) }
            }
            outcome = .success(job)
        } catch { outcome = .failure(error) }
        for id in [rowsID, inputID] { await manager.files.delete("\(id)") }
        return try outcome.get()
    }

    /// Rejects now what would otherwise fail every row.
    private func checkModel(of task: TableTask, _ terms: RequestTerms, _ call: HTTPCall) throws(APIError) {
        let (routes, _) = try api.usableModel(task.model, for: call, try api.needs(under: terms))
        let needed: [(Capabilities, String)] =
            [(.chat, "chat: choose a model that has it")]
            + (task.isStructured
                ? [(.structuredOutput, "structured output: leave out choices and columns, or choose another model")] : [])
        for (capability, advice) in needed where !routes.candidates.contains(where: { $0.mayHave(capability) }) {
            throw APIError(400, code: "unsupported_by_model", parameter: "model", "\(routes.id) lacks \(advice)")
        }
    }

    /// Writes all rows and their requests, and returns the writer with their numbers.
    private func write(
        _ source: some TableSource, _ selection: inout RowSelection, by first: TableWriter,
        to files: (rows: StoredFile, input: StoredFile), _ call: HTTPCall
    ) async throws(APIError) -> TableWriter {
        let manager = try requireManager()
        var writer = first
        var inputBytes = 0
        while selection.needsMoreRows, let rows = try await source.next() {
            var rest = selection.select(from: rows)[...]
            while !rest.isEmpty {
                await offLoop(.parsing(Self.chunkBytes)) {
                    while writer.requests.count < Self.chunkBytes, let row = rest.popFirst() {
                        writer.add(row.cells, answer: row.answer, origin: row.origin)
                    }
                }
                if inputBytes == 0 { try Self.checkFirstRequest(in: writer.requests) }
                inputBytes += writer.requests.count
                guard inputBytes <= manager.files.limits.fileBytes else {
                    throw APIError(
                        413, code: "file_too_large",
                        "the prompts of all rows may have at most \(manager.files.limits.fileBytes) bytes here: split the table"
                    )
                }
                try await write(writer.rows, to: files.rows, manager, call)
                try await write(writer.requests, to: files.input, manager, call)
                writer.rows = []
                writer.requests = []
            }
        }
        try selection.checkAllWereFound()
        guard writer.requestCount > 0 else { throw APIError(400, code: "no_rows_to_run", writer.census.whyNoRowIsAsked) }
        return writer
    }

    /// The requests differ only in their messages, so one shows whether the parameters are valid.
    private static func checkFirstRequest(in lines: [UInt8]) throws(APIError) {
        guard let end = lines.firstIndex(of: 10) else { return }
        do throws(BatchFault) { _ = try BatchLine(Array(lines[..<end])) } catch {
            throw APIError(400, code: error.code, parameter: "table.parameters", error.message)
        }
    }
}

/// The rows of a batch, of which only those with a good answer keep it.
private final class RetriedTable: TableSource {
    private let settingsIndex: Int?
    private let read: (Int) async throws(APIError) -> TablePage
    private var position: Int? = 0

    init(settingsIndex: Int?, read: @escaping (Int) async throws(APIError) -> TablePage) {
        self.settingsIndex = settingsIndex
        self.read = read
    }

    func next() async throws(APIError) -> [TableRow]? {
        guard let from = position else { return nil }
        let page = try await read(from)
        position = page.next
        return page.rows.map { $0.forRetry(settingsIndex: settingsIndex) }
    }

    func complete(_: inout BatchTable) {}
}
