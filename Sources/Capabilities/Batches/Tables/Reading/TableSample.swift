import Base

/// The first records of a file, if it is read in one format.
struct TableSample {
    /// A layout, and how well the records below its header suit it.
    struct Guess {
        let layout: TableLayout
        /// The share of those records that have the header's cells.
        let fit: Double
        /// Whether the separator is likelier to divide cells than to be part of a text.
        let isPlausible: Bool
        /// Other rows that could be the header. Only a prompt that names their cells chooses them.
        let alternatives: [TableLayout]

        var isRegular: Bool { isPlausible && fit >= TableSample.regularFit }

        /// A single column comes after the plausible separators, and before the others.
        private var rank: Int { layout.format == .column ? 1 : isPlausible ? 0 : 2 }

        func isLikelier(than other: Guess) -> Bool {
            (rank, -fit, layout.headerRow) < (other.rank, -other.fit, other.layout.headerRow)
        }
    }

    private static let maxRecords = 200
    private static let maxOtherHeaders = 20
    private static let regularFit = 0.9
    private static let pieceBytes = 4096
    /// All header rows, as JSON. A batch's manifest holds them.
    private static let maxKeptHeaderBytes = 384 << 10

    let format: TableFormat
    private let quotes: QuoteStyle
    private let hints: TableLayout.Hints
    private(set) var records: [TableRecord] = []
    private(set) var error: TableError?

    private var signs: HeaderSigns { HeaderSigns(records: records) }

    init(_ text: ArraySlice<UInt8>, isWhole: Bool, _ format: TableFormat, _ hints: TableLayout.Hints) {
        self.format = format
        self.hints = hints
        quotes = format == .lines ? .text : hints.quotes ?? hints.quoteSurvey.style(for: format)
        var reader = RecordReader(format, quotes: quotes)
        var rest = text
        do throws(TableError) {
            while !rest.isEmpty, records.count < Self.maxRecords {
                try reader.consume(rest.prefix(Self.pieceBytes), into: &records)
                rest = rest.dropFirst(Self.pieceBytes)
            }
            if isWhole, rest.isEmpty { try reader.finish(into: &records) }
        } catch { self.error = error }
    }

    var guess: Guess? {
        let named = hints.headerRow.map { row in
            records.firstIndex { row == 0 ? $0.number >= hints.dataRow ?? 0 : $0.number == row }
        }
        guard let index = named ?? signs.headerIndices.first else { return nil }
        let header = records[index]
        let numbered = header.cells.indices.map { "column \($0 + 1)" }
        let layout = hints.headerRow == 0 ? layout(withNames: numbered) : layout(withHeaderAt: index)
        let below = records[(index + 1)...]
        let fitting = below.count { $0.extent <= layout.header.count && $0.cells.count >= header.extent }
        let fit = below.isEmpty ? 1 : Double(fitting) / Double(below.count)
        let hasColumns = header.cells.count > 1 || layout.hasRowNames && hasCertainCells(below: index)
        let isPlausible = hasColumns && (index == 0 || fit >= Self.regularFit && !header.isProse)
        let others = hints.headerRow == nil ? otherHeaders(than: index) : []
        return Guess(
            layout: layout, fit: fit, isPlausible: isPlausible, alternatives: others.map(self.layout(withHeaderAt:)))
    }

    /// The layout of a file without a header.
    func layout(withNames names: [String]) -> TableLayout { TableLayout(format: format, quotes: quotes, header: names) }

    private func layout(withHeaderAt index: Int) -> TableLayout {
        var layout = layout(withNames: records[index].cells)
        layout.headerRow = records[index].number
        layout.hasRowNames = signs.hasRowNames(below: index) && (layout.header.count > 1 || hasCertainCells(below: index))
        if layout.hasRowNames { layout.header.insert("", at: 0) }
        return layout
    }

    /// Whether a surplus cell cannot come from a decimal comma or from punctuation.
    private func hasCertainCells(below index: Int) -> Bool {
        format == .tab || records[index...].allSatisfy(\.beginsWithQuote)
    }

    /// Those up to the first full row, and those that follow an empty row. Any other could be data that has a column's name as its text.
    private func otherHeaders(than guessed: Int) -> [Int] {
        let full = signs.firstFullIndex ?? 0
        let others = records.indices.prefix(Self.maxOtherHeaders).filter { index in
            guard index != full else { return false }
            return format == .column || records[index].cells.count > 1 && (index < full || signs.followsEmptyRow(index))
        }
        return ([full] + others).filter { $0 != guessed }
    }

    // MARK: The chosen layout

    /// Adds where the data begins, what becomes of the rows above it, and what the user should be asked.
    func complete(_ layout: inout TableLayout) throws(TableError) {
        let index = records.firstIndex { $0.number == layout.headerRow }
        let lastHeaderRow = index.map { records[$0 + signs.surveyHeaderCount(below: $0)].number } ?? 0
        layout.dataRow = hints.dataRow ?? lastHeaderRow + 1
        guard layout.dataRow > layout.headerRow else {
            throw TableError(
                "invalid_parameter",
                "the data cannot begin in row \(layout.dataRow): give a row below the header, which is row \(layout.headerRow)"
            )
        }
        var keptBytes = 0
        for record in records where record.number < layout.dataRow {
            let isHeader = index != nil && record.number >= layout.headerRow && record.extent <= layout.header.count
            if isHeader { keptBytes += record.cells.reduce(0) { $0 + jsonQuoted($1).utf8.count + 1 } }
            guard record.number != layout.headerRow else { continue }
            if record.number < layout.headerRow { layout.titles.append(record) }
            if isHeader, keptBytes <= Self.maxKeptHeaderBytes {
                layout.subheaders.append(record)
            } else {
                layout.omitted.add(record.excerpt, at: "row \(record.number)")
            }
        }
        if let quotesQuestion { layout.questions.append(quotesQuestion) }
        guard let index else { return }
        if hints.headerRow == nil, let question = headerQuestion(about: index, layout) { layout.questions.append(question) }
        if hints.dataRow == nil, lastHeaderRow == layout.headerRow, signs.mayContinueHeader(index + 1) {
            let text = "Row \(records[index + 1].number) may belong to the header. In which row does the data begin?"
            layout.questions.append(
                ReadingQuestion(field: "data_row", text: text, choices: [index + 1, index + 2].map(choice)))
        }
    }

    private func choice(ofRecord index: Int) -> ReadingQuestion.Choice {
        .init(value: "\(records[index].number)", text: records[index].excerpt)
    }

    private var quotesQuestion: ReadingQuestion? {
        guard format == .tab, quotes == .text, hints.quotes == nil else { return nil }
        return ReadingQuestion(
            field: "quotes", text: "A cell begins with a quote that it does not close. What are the quotes in this file?",
            choices: [
                .init(value: QuoteStyle.text.rawValue, text: "part of the text, and each line is a row"),
                .init(value: QuoteStyle.doubled.rawValue, text: "they enclose cells, which may have several lines"),
            ])
    }

    private func headerQuestion(about index: Int, _ layout: TableLayout) -> ReadingQuestion? {
        let question = "Which row has the headings?"
        if layout.hasRowNames, !hasCertainCells(below: index) {
            let row = records[index].number
            let text =
                "Each row has one cell more than row \(row). If its first cell is not the row's name, put quotes around "
                + "each text that has a \(format.rawValue). \(question)"
            return ReadingQuestion(
                field: "header_row", text: text, choices: [index, index + 1].map(choice), isRequired: true)
        }
        // A prompt that names a heading has settled it.
        guard Set(layout.header.map(TableColumns.key)).isDisjoint(with: hints.names.map(TableColumns.key)) else {
            return nil
        }
        var choices = ([index] + signs.headerIndices.filter { $0 != index }).map(choice)
        if signs.looksLikeData(index) { choices.append(.init(value: "0", text: "none, all rows are data")) }
        return choices.count > 1 ? ReadingQuestion(field: "header_row", text: question, choices: choices) : nil
    }
}
