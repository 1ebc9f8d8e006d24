import API
import APITypes
import Base
import OperatingSystem
import Transport

/// The earlier questions about a table. Their answers are its last columns.
///
/// A batch has its own copy of them, with their label, and so does not depend on the batches that asked them.
struct QuestionChain: Codable, Sendable, Equatable {
    struct Question: Codable, Sendable, Equatable {
        /// The headings of its values and of its errors, such as `answer_1` and `error_1`.
        var columns: [String]
        /// Their headings in the question's own result, such as `answer` and `error`.
        var formerColumns: [String]
        var choices: [String]
        var methods = ""
    }

    static let maxQuestions = 20

    /// How many columns came from the user's files.
    var ownColumnCount: Int
    /// Whether none of their cells was a formula.
    var hasOnlyText: Bool
    var questions: [Question] = []

    /// The allowed answers in a column; nil unless it has an earlier question's values.
    func choices(in column: String) -> [String]? {
        questions.first { $0.columns.dropLast().map(TableColumns.key).contains(TableColumns.key(column)) }?.choices
    }
}

extension BatchTable {
    /// The number of the batch's own question, from 1.
    var questionNumber: Int { (chain?.questions.count ?? 0) + 1 }

    /// The table for the next question, in which this one's answers are columns with its number.
    func keepingAnswers() throws(APIError) -> BatchTable {
        guard questionNumber < QuestionChain.maxQuestions else {
            throw Self.chainTooLong("a table may have at most \(QuestionChain.maxQuestions) questions")
        }
        var taken = Set((header + newHeader).map(TableColumns.key))
        let columns = (task.valueNames + ["error"]).map { TableColumns.claim("\($0)_\(questionNumber)", among: &taken) }
        var longer = chain ?? QuestionChain(ownColumnCount: header.count, hasOnlyText: hasOnlyText)
        longer.questions.append(.init(columns: columns, formerColumns: newHeader, choices: task.choices))
        var next = self
        next.chain = longer
        next.header += columns
        next.filter = nil
        next.earlierSettings = nil
        next.keptVariant = nil
        // Nodes of 0.4.0 know no chain. This makes them write its answers as text, never as formulas.
        next.isFromRecords = true
        return next
    }

    static func chainTooLong(_ reason: String) -> APIError {
        APIError(400, code: "too_many_questions", "\(reason): download the table, and submit that file")
    }

    /// Sets the question. It may call an earlier answer by the heading that this had in its own result.
    mutating func ask(_ question: TableTask, where given: RowFilter?) throws(APIError) {
        let columns = TableColumns(header: header)
        let pairs = (chain?.questions ?? []).flatMap { zip($0.formerColumns.map(TableColumns.key), $0.columns) }
        let renamed = Dictionary(pairs.filter { !columns.knows($0.0) }) { _, later in later }
        task = question
        task.prompt = question.prompt.map { PromptTemplate.renaming(renamed, in: $0) }
        task.system = question.system.map { PromptTemplate.renaming(renamed, in: $0) }
        filter = nil
        guard let given else { return }
        guard let index = columns.index(of: renamed[TableColumns.key(given.column)] ?? given.column) else {
            throw .invalidTableField("where", "one of the columns \(columns.list), not \(given.column.excerpt)")
        }
        let choices = chain?.choices(in: header[index]) ?? []
        let allowed = Set(choices.map(TableColumns.key))
        if !choices.isEmpty, let other = given.values.first(where: { !allowed.contains(TableColumns.key($0)) }) {
            let list = choices.joined(separator: ", ").excerpt
            throw .invalidTableField("where", "some of the choices \(list), not \(other.excerpt)")
        }
        filter = RowFilter(column: columns.names[index], values: given.values)
    }
}

/// The rows of an earlier batch, with its answers as further cells.
final class EarlierTable: TableSource {
    let table: BatchTable
    /// The first page, which has the batch's label and metadata.
    let first: TablePage
    private let batch: WireValue
    private let read: (Int) async throws(APIError) -> TablePage
    private var position: Int? = 0
    private var summary: TableSummary

    init(_ id: StoredObjectID, _ batches: BatchesCapability, _ call: HTTPCall) async throws(APIError) {
        // The status comes first: the rows of a batch that has ended do not change.
        batch = try await batches.fetchMetadata(of: id, call)
        first = try await batches.tablePage(of: id, at: 0, call)
        table = try first.table.keepingAnswers()
        summary = TableSummary(first.table, of: batch)
        read = { (position) async throws(APIError) in try await batches.tablePage(of: id, at: position, call) }
    }

    func next() async throws(APIError) -> [TableRow]? {
        guard let from = position else { return nil }
        let page = from == 0 ? first : try await read(from)
        position = page.next
        return await offLoop(.parsing(BatchesCapability.chunkBytes)) { [self] in
            page.rows.map { row in
                summary.add(row)
                return TableRow(cells: first.table.cells(of: row) + first.table.newCellsInFile(of: row))
            }
        }
    }

    /// - Throws: if the new question depends on answers that may still come.
    func checkHasEnded(for next: BatchTable) throws(APIError) {
        let filtered = next.filter.flatMap { TableColumns(header: next.header).index(of: $0.column) }
        let usesAnswers = (next.promptColumns + [filtered ?? 0]).contains { $0 >= first.table.header.count }
        guard usesAnswers, !summary.hasEnded else { return }
        throw APIError(
            400, code: "batch_has_not_ended",
            "the question uses the answers of a batch that is still running: wait for its end, or cancel it")
    }

    /// Adds the text for the methods of the earlier question, which counts all of its rows.
    func complete(_ next: inout BatchTable) async throws(APIError) {
        while try await self.next() != nil {}
        guard let last = next.chain?.questions.indices.last, let columns = next.chain?.questions[last].columns else {
            return
        }
        next.chain?.questions[last].methods = MethodsText(summary: summary, batch: batch, headings: columns).ownText
    }
}
