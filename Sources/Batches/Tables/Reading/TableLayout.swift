/// How a file holds its table: the format, and where the header is.
struct TableLayout: Equatable {
    /// What is known beside the file's content.
    struct Hints {
        var format: TableFormat?
        /// 0 if the table has no header.
        var headerRow: Int?
        var fileName = ""
        /// The columns that the prompt names.
        var names: [String] = []

        fileprivate var mayBeLines: Bool {
            !fileName.contains(".") || [".txt", ".text", ".md"].contains(where: fileName.lowercased().hasSuffix)
        }
    }

    let format: TableFormat
    /// The number of the header's row; 0 if the file has none. The rows above are a title.
    let headerRow: Int
    let header: [String]
    /// The length of the byte order mark and the `sep=` line.
    private(set) var skippedBytes = 0

    /// The name of the only column of `TableFormat.lines`.
    static let lineColumn = "text"
    /// Exports of instruments and databases have dozens of lines of comments above their header.
    static let maxHeaderRow = 100
    static let maxHeaderBytes = 128 << 10

    /// Finds the likeliest layout that has the prompt's columns, or else the likeliest of all.
    ///
    /// - Parameters:
    ///   - start: the file's beginning, in UTF-8.
    ///   - isWhole: whether the file ends with it.
    static func find(in start: [UInt8], isWhole: Bool, _ hints: Hints) throws(TableError) -> TableLayout {
        var text = start.dropFirst(start.starts(with: TextEncoding.utf8Mark) ? TextEncoding.utf8Mark.count : 0)
        let declared = try takeSeparatorLine(from: &text)
        let format = hints.format ?? declared
        var samples = (format.map { [$0] } ?? TableFormat.allCases).map { TableSample(text, isWhole: isWhole, $0) }
        if format == nil, !hints.mayBeLines || hints.headerRow ?? 0 > 0 { samples.removeAll { $0.format == .lines } }

        let layouts = try likeliestFirst(samples, hints)
        var layout = hints.names.isEmpty ? layouts.first : layouts.first { $0.hasAll(hints.names) } ?? layouts.first
        layout?.skippedBytes = text.startIndex
        guard let layout else {
            let what = hints.headerRow.map { "no header in row \($0)" } ?? "no rows"
            throw samples.lazy.compactMap(\.error).first ?? TableError("empty_file", "the file has \(what)")
        }
        guard layout.header.reduce(0, { $0 + $1.utf8.count }) <= maxHeaderBytes else {
            throw TableError("row_too_long", "the header has more than \(maxHeaderBytes >> 10) KiB")
        }
        return layout
    }

    private func hasAll(_ names: [String]) -> Bool { names.allSatisfy(TableColumns(header: header).knows) }

    private static func likeliestFirst(_ samples: [TableSample], _ hints: Hints) throws(TableError) -> [TableLayout] {
        let lines = samples.filter { $0.format == .lines && !$0.records.isEmpty }.map { _ in
            TableLayout(format: .lines, headerRow: 0, header: [lineColumn])
        }
        let guesses = samples.filter { $0.format != .lines }.compactMap { $0.guess(headerRow: hints.headerRow) }
            .sorted { $0.isLikelier(than: $1) }
        let tables = guesses.map(\.layout) + guesses.flatMap(\.alternatives)
        // Excel saves tabs as .txt. Other text is a table only if the prompt says so.
        let hasTabs = guesses.first.map { $0.layout.format == .tab && $0.isRegular } ?? false
        let isText = hints.names.isEmpty && !hasTabs
        return isText ? lines + tables : tables + lines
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

/// The first records of a file, if it is read in one format.
private struct TableSample {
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

    let format: TableFormat
    private(set) var records: [TableRecord] = []
    private(set) var error: TableError?

    init(_ text: ArraySlice<UInt8>, isWhole: Bool, _ format: TableFormat) {
        self.format = format
        var reader = RecordReader(format)
        var rest = text
        do throws(TableError) {
            while !rest.isEmpty, records.count < Self.maxRecords {
                try reader.consume(rest.prefix(Self.pieceBytes), into: &records)
                rest = rest.dropFirst(Self.pieceBytes)
            }
            if isWhole, rest.isEmpty { try reader.finish(into: &records) }
        } catch { self.error = error }
    }

    /// - Parameter headerRow: the row that the user has named.
    func guess(headerRow: Int?) -> Guess? {
        let found = headerRow.map { row in records.firstIndex { row == 0 || $0.number == row } } ?? headerIndex
        guard let index = found else { return nil }
        let header = records[index]
        let below = records[(index + 1)...]
        let fitting = below.count { $0.extent <= header.cells.count && $0.cells.count >= header.extent }
        let fit = below.isEmpty ? 1 : Double(fitting) / Double(below.count)
        // Sentences in a single column also have commas, but a space follows each.
        let isProse = header.cells.dropFirst().contains { $0.hasPrefix(" ") }
        let isPlausible = header.cells.count > 1 && (index == 0 || fit >= Self.regularFit && !isProse)
        let numbered = TableLayout(format: format, headerRow: 0, header: header.cells.indices.map { "column \($0 + 1)" })
        return Guess(
            layout: headerRow == 0 ? numbered : layout(withHeader: header), fit: fit, isPlausible: isPlausible,
            alternatives: headerRow == nil ? otherHeaders(than: index).map(layout) : [])
    }

    private func layout(withHeader header: TableRecord) -> TableLayout {
        TableLayout(format: format, headerRow: header.number, header: header.cells)
    }

    /// The first record that is as wide as the usual one, and more than half as full as the fullest. A title is neither.
    private var headerIndex: Int? {
        let counts = Dictionary(records.map { ($0.extent, 1) }, uniquingKeysWith: +)
        guard let usualExtent = counts.max(by: { ($0.value, $0.key) < ($1.value, $1.key) })?.key else { return nil }
        let mostFilled = min(records.map(\.filledCells).max() ?? 0, usualExtent)
        let index = records.prefix { $0.number <= TableLayout.maxHeaderRow }.firstIndex { record in
            // pandas leaves the heading of its first column empty.
            let isFull = 2 * record.filledCells > mostFilled || record.extent == 2 && usualExtent == 2
            return record.cells.count >= usualExtent && isFull
        }
        return index ?? 0
    }

    /// Those above the guess, and those that follow an empty row. Any other could be data that has a column's name as its text.
    private func otherHeaders(than guessed: Int) -> [TableRecord] {
        records.prefix(Self.maxOtherHeaders).enumerated().filter { index, record in
            guard index != guessed else { return false }
            if format == .column { return true }
            return record.cells.count > 1 && (index < guessed || record.number > records[index - 1].number + 1)
        }.map(\.element)
    }
}
