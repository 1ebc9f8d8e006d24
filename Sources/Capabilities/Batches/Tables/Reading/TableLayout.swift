/// How a file holds its table: the format, and where the header is.
struct TableLayout: Equatable {
    /// What is known beside the file's content.
    struct Hints {
        var format: TableFormat?
        /// 0 if the table has no header.
        var headerRow: Int?
        var dataRow: Int?
        var quotes: QuoteStyle?
        var repeatedHeadings: RepeatedHeadingsRule?
        var quoteSurvey = QuoteSurvey()
        var fileName = ""
        /// What the prompt may mean as names of columns.
        var names: [String] = []
        /// False while the user has only opened the file.
        var hasTask = false

        var mayBeLines: Bool { !fileName.contains(".") || hasSuffix(".txt", ".text", ".md") }

        func hasSuffix(_ suffixes: String...) -> Bool { suffixes.contains(where: fileName.lowercased().hasSuffix) }
    }

    let format: TableFormat
    let quotes: QuoteStyle
    var header: [String]
    /// The number of the header's row; 0 if the file has none. The rows above are a title.
    var headerRow = 0
    /// The number of the first row that is asked.
    var dataRow = 1
    /// The rows between the header and the data, which the result keeps.
    var subheaders: [TableRecord] = []
    /// The rows above the header.
    var titles: [TableRecord] = []
    /// Whether the file's header lacks the first column, for which `header` has an empty heading.
    var hasRowNames = false
    var omitted = OmittedText()
    var questions: [ReadingQuestion] = []
    /// The length of the byte order mark and the `sep=` line.
    var skippedBytes = 0

    /// The name of the only column of `TableFormat.lines`.
    static let lineColumn = "text"
    /// Exports of instruments and databases have dozens of lines of comments above their header.
    static let maxHeaderRow = 100
    static let maxDataRow = 200
    static let maxHeaderBytes = 128 << 10

    /// Finds the likeliest layout that has the prompt's columns, or else the likeliest of all.
    ///
    /// - Parameters:
    ///   - start: the file's beginning, in UTF-8.
    ///   - isWhole: whether the file ends with it.
    static func find(in start: [UInt8], isWhole: Bool, _ hints: Hints) throws(TableError) -> TableLayout {
        var text = start[...].withoutByteOrderMark
        let declared = try takeSeparatorLine(from: &text)
        var format = hints.format ?? declared
        if format == nil { format = try TextShape(text).format(hints) }
        if let format, format.hasNamedFields {
            guard hints.headerRow ?? 0 == 0, hints.dataRow ?? 1 == 1 else {
                throw TableError("invalid_parameter", "\(format.title) has no header: give no row for it or for the data")
            }
            return TableLayout(format: format, quotes: .text, header: [])
        }
        var samples = (format.map { [$0] } ?? TableFormat.common).map { TableSample(text, isWhole: isWhole, $0, hints) }
        if format == nil, !hints.mayBeLines || hints.headerRow ?? 0 > 0 { samples.removeAll { $0.format == .lines } }

        let lines = samples.filter { $0.format == .lines && !$0.records.isEmpty }.map { $0.layout(withNames: [lineColumn]) }
        let guesses = samples.filter { $0.format != .lines }.compactMap(\.guess).sorted { $0.isLikelier(than: $1) }
        guard var layout = choose(among: guesses, or: lines, names: hints.names),
            let sample = samples.first(where: { $0.format == layout.format })
        else {
            let what = hints.headerRow.map { "no header in row \($0)" } ?? "no rows"
            throw samples.lazy.compactMap(\.error).first ?? TableError("empty_file", "the file has \(what)")
        }
        // A separator that gives too many cells has yielded no guess, and the others would take its rows for long texts.
        if let error = samples.compactMap(\.error).first(where: { $0.code == TableError.tooManyColumnsCode }) {
            guard guesses.contains(where: { $0.isRegular && $0.layout.format == layout.format }) else { throw error }
        }
        guard layout.header.reduce(0, { $0 + $1.utf8.count }) <= maxHeaderBytes else {
            throw TableError("row_too_long", "the header has more than \(maxHeaderBytes >> 10) KiB")
        }
        layout.skippedBytes = text.startIndex
        if format == nil, let question = formatQuestion(about: sample, guesses, hints) { layout.questions.append(question) }
        try sample.complete(&layout)
        return layout
    }

    /// What the user should know of the header and the rows around it.
    var notes: [String] {
        var notes: [String] = []
        if headerRow > 0 {
            notes.append("Headings, row \(headerRow): \(TableRecord(number: headerRow, cells: header).excerpt)")
        } else if format != .lines, !format.hasNamedFields {
            notes.append("No row has headings.")
        }
        if hasRowNames { notes.append("Each row begins with a cell that has no heading: {column 1}.") }
        return notes + subheaders.map { "Kept with the headings and not asked, row \($0.number): \($0.excerpt)" }
            + omitted.notes
    }

    private func suits(_ names: [String]) -> Bool {
        let columns = TableColumns(header: header)
        return names.contains(where: columns.knows) && names.filter(TableColumns.isCertainName).allSatisfy(columns.knows)
    }

    private static func choose(among guesses: [TableSample.Guess], or lines: [TableLayout], names: [String]) -> TableLayout?
    {
        let tables = guesses.map(\.layout) + guesses.flatMap(\.alternatives)
        if !names.isEmpty, let layout = (tables + lines).first(where: { $0.suits(names) }) { return layout }
        // Excel saves tabs as .txt. Other text is a table only if the prompt says so.
        let hasTabs = guesses.first.map { $0.layout.format == .tab && $0.isRegular } ?? false
        let isText = !names.contains(where: TableColumns.isCertainName) && !hasTabs
        return (isText ? lines + tables : tables + lines).first
    }

    private static func formatQuestion(about sample: TableSample, _ guesses: [TableSample.Guess], _ hints: Hints)
        -> ReadingQuestion?
    {
        func choice(_ format: TableFormat) -> ReadingQuestion.Choice { .init(value: format.rawValue, text: format.title) }
        let rivals = guesses.filter { guess in
            guess.isRegular && guess.layout.format != sample.format
                && !TableRecord(number: 0, cells: guess.layout.header).isProse
                && (sample.format == .lines || hints.names.isEmpty && guess.layout.headerRow <= guesses[0].layout.headerRow)
        }
        let choices = ([sample.format] + rivals.map(\.layout.format)).map(choice)
        if sample.format.separator == nil, !hints.hasSuffix(".csv", ".tsv"), let sign = LineGrouping(sample.records).sign {
            let text =
                "The file may not have one prompt a line: \(sign.text). To keep lines together, put each text into a cell "
                + "of a table, or export references as RIS. Should each line be asked alone?"
            return ReadingQuestion(field: "format", text: text, choices: choices, isRequired: sign.isStrong)
        }
        return rivals.isEmpty
            ? nil : ReadingQuestion(field: "format", text: "Several formats suit the file. Which is it?", choices: choices)
    }

    /// Removes Excel's first line `sep=;`, and returns its format.
    private static func takeSeparatorLine(from text: inout ArraySlice<UInt8>) throws(TableError) -> TableFormat? {
        let line = text.prefix { $0 != 10 && $0 != 13 }
        let declaration = Array(line.drop { $0 == UInt8(ascii: "\"") })
        let word = "sep="
        guard declaration.count > word.utf8.count,
            String(decoding: declaration.prefix(word.utf8.count), as: UTF8.self).lowercased() == word
        else { return nil }
        guard let format = TableFormat.allCases.first(where: { $0.separator == declaration[word.utf8.count] }) else {
            throw TableError(
                "unsupported_file", "the line sep= names an unusual separator: save the file with commas, semicolons or tabs"
            )
        }
        text = text[line.endIndex...]
        text = text.dropFirst(text.starts(with: [13, 10]) ? 2 : 1)
        return format
    }
}
