import API
import APITypes
import Base
import OperatingSystem
import Transport

/// One or more uploaded files, read as one table. Their columns are matched by their headings.
final class UploadedTable: TableSource {
    /// Databases export a search in parts of some hundred records.
    static let maxFiles = 100
    /// So many texts in braces are compared with the headings for typing errors.
    private static let maxComparedNames = 100
    private static let maxListedColumns = 5

    private(set) var parts: [TableUpload] = []
    /// For each part, the index in `header` of each of its columns.
    private var orders: [[Int]] = []
    private var union = HeadingUnion([])
    private var current = 0
    private let hasSeveralParts: Bool
    private let names: [String]
    private let maxRows: Int

    var header: [String] { union.header }

    /// The IDs of all files that a request names.
    ///
    /// - Parameter options: the request's member `table`.
    static func ids(_ first: String, _ options: WireValue, _ batches: BatchesCapability) throws(APIError) -> [StoredObjectID]
    {
        let more = options["more_file_ids"].flatMap { $0.isNull ? nil : $0 } ?? .list([])
        let names = [first] + (more.items ?? [.null]).map { $0.text ?? "" }
        guard names.count <= maxFiles, Set(names).count == names.count, !names.dropFirst().contains("") else {
            throw .invalidTableField("more_file_ids", "the ids of up to \(maxFiles - 1) further files, each once")
        }
        return try names.map { (name) throws(APIError) in try batches.fileID(name) }
    }

    /// - Parameters:
    ///   - files: each with its object.
    ///   - names: the columns that the prompt names.
    init(
        _ files: [(id: StoredObjectID, metadata: WireValue)], options: WireValue, names: [String],
        _ batches: BatchesCapability, _ call: HTTPCall
    ) async throws(APIError) {
        let manager = try batches.requireManager()
        self.names = names
        hasSeveralParts = files.count > 1
        maxRows = manager.settings.lines
        for (id, metadata) in files {
            do throws(APIError) {
                try append(
                    try await TableUpload(
                        id, metadata: metadata, options: options, names: names, isOneOfSeveral: hasSeveralParts, batches,
                        call))
            } catch { throw about(metadata["filename"]?.text ?? "", error) }
            guard parts.reduce(0, { $0 + $1.bytes }) <= manager.files.limits.fileBytes else {
                throw APIError(
                    413, code: "file_too_large",
                    "the files of a table may have at most \(manager.files.limits.fileBytes) bytes together: split the table"
                )
            }
        }
    }

    private func append(_ part: TableUpload) throws(APIError) {
        let width = header.count
        let order = union.add(part.reader.layout.header)
        let sharesHeading = order.contains { $0 < width && !header[$0].isBlank }
        let isSettled = part.questions.isEmpty && questions.isEmpty
        if let first = parts.first, !sharesHeading, isSettled {
            throw APIError(
                TableError(
                    "mixed_formats",
                    "it shares no heading with \(first.name.excerpt): export all parts in the same way, or ask each by itself"
                ))
        }
        guard header.count <= RecordReader.maxColumns, header.reduce(0, { $0 + $1.utf8.count }) <= TableLayout.maxHeaderBytes
        else {
            throw APIError(TableError("too_many_columns", "the files have too many different headings: ask each by itself"))
        }
        parts.append(part)
        orders.append(order)
    }

    private func about(_ name: String, _ text: String) -> String { hasSeveralParts ? "\(name.excerpt): \(text)" : text }

    private func about(_ name: String, _ error: APIError) -> APIError {
        guard hasSeveralParts, error.status == 400 else { return error }
        var named = APIError(400, code: error.code, parameter: "table", about(name, error.message))
        named.members = error.members
        return named
    }

    /// What the files and the options leave open. An answer applies to all files.
    var questions: [ReadingQuestion] {
        let all = parts.flatMap { part in
            part.questions.map {
                ReadingQuestion(
                    field: $0.field, text: about(part.name, $0.text), choices: $0.choices, isRequired: $0.isRequired)
            }
        }
        var fields: Set<String> = []
        return all.filter { question in
            let yields = !question.isRequired && all.contains { $0.field == question.field && $0.isRequired }
            return !yields && fields.insert(question.field).inserted
        }
    }

    /// How the files were read so far. What holds for all of them is said once.
    var notes: [String] {
        guard hasSeveralParts else { return parts[0].reader.notes }
        let all = parts.map(\.reader.notes)
        let common = all[0].filter { note in all.allSatisfy { $0.contains(note) } }
        let names = TableColumns(header: header).names
        return common
            + parts.indices.flatMap { index in
                let present = Set(orders[index])
                let missing = names.indices.filter { !present.contains($0) }.map { names[$0].excerpt }
                let more = missing.count > Self.maxListedColumns ? " and \(missing.count - Self.maxListedColumns) more" : ""
                let lack =
                    missing.isEmpty ? "" : ", without \(missing.prefix(Self.maxListedColumns).joined(separator: ", "))"
                let size = "\(rowsText(parts[index].reader.rowCount))\(lack)\(more)."
                return ([size] + all[index].filter { !common.contains($0) }).map { about(parts[index].name, $0) }
            }
    }

    /// The further rows of the header. Of each cell, the first file that has one counts.
    var subheaders: [[String]] {
        var rows: [[String]] = []
        for (part, order) in zip(parts, orders) {
            for (index, record) in part.reader.layout.subheaders.enumerated() {
                if index == rows.count { rows.append(header.map { _ in "" }) }
                for (cell, column) in zip(record.cells, order) where rows[index][column].isEmpty {
                    rows[index][column] = cell
                }
            }
        }
        return rows
    }

    /// The table, for a task whose columns it may lack.
    func table(for task: TableTask) -> BatchTable {
        var table = BatchTable(file: "", task: task, format: parts[0].reader.layout.format.resultFormat, header: header)
        if !subheaders.isEmpty { table.subheaders = subheaders }
        if parts.contains(where: \.reader.layout.format.hasNamedFields) { table.isFromRecords = true }
        return table
    }

    /// - Throws: if a file is probably misread, or the table lacks a column that the prompt means.
    func checkForBatch() async throws(APIError) {
        if let question = questions.first(where: \.isRequired) { throw APIError(question.refusal) }
        let columns = TableColumns(header: header)
        let unknown = names.filter { columns.index(of: $0) == nil }
        let meant = await offLoop(.parsing(unknown.count * TableLayout.maxHeaderBytes)) {
            unknown.prefix(Self.maxComparedNames).first {
                TableColumns.isCertainName($0) || columns.hasHeading(resembling: $0)
            }
        }
        if let meant { throw APIError(columns.error(for: meant, readAs: parts[0].reader.layout.format)) }
    }

    func next() async throws(APIError) -> [TableRow]? {
        while current < parts.count {
            var part = parts[current]
            let rows: [[String]]?
            do throws(APIError) { rows = try await part.next() } catch { throw about(part.name, error) }
            parts[current] = part
            guard let rows else {
                current += 1
                continue
            }
            guard parts.reduce(0, { $0 + $1.reader.rowCount }) <= maxRows else {
                throw APIError(TableError.tooManyRows(limit: maxRows))
            }
            guard current > 0 else { return rows.map { TableRow(cells: $0) } }
            return await offLoop(.parsing(rows.count * header.count)) { [order = orders[current]] in
                rows.map { TableRow(cells: HeadingUnion.arrange($0, by: order)) }
            }
        }
        return nil
    }

    func complete(_ table: inout BatchTable) {
        table.files = parts.map { BatchTable.SourceFile(name: $0.name, rows: $0.reader.rowCount) }
    }
}
