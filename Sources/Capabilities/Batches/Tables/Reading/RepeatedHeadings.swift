import Base

/// What a row that repeats the headings is.
enum RepeatedHeadingsRule: String, CaseIterable, Sendable {
    /// The start of a further part of the table.
    case skip
    case data
}

/// Finds where a further export begins in a file that was joined from several, and puts its cells into the order of the first.
struct RepeatedHeadings {
    private let layout: TableLayout
    private let rule: RepeatedHeadingsRule
    /// The keys of the headings that the file has.
    private let headings: [String]
    private let known: Set<String>
    private let maxHeadingBytes: Int
    /// The index in the header of each cell of the current part; nil if it has the header's order.
    private var order: [Int]?
    /// How many further rows of the current part's header may still follow.
    private var subheadersLeft = 0
    private var omitted = OmittedText()
    private var firstKeptRow: Int?

    /// A row is compared only if one of its first cells is a heading, so that wide tables stay quick.
    private static let probedCells = 8
    /// Room for a byte order mark, quotes and spaces around a heading.
    private static let spareHeadingBytes = 8
    private static let maxTitleBytes = 1000
    private static let maxSeparatorLineBytes = 10

    init(_ layout: TableLayout, rule: RepeatedHeadingsRule) {
        self.layout = layout
        // In a single column, nothing tells the heading from a cell with the same word.
        self.rule = layout.header.count > 1 ? rule : .data
        headings = layout.headerRow > 0 ? layout.header.dropFirst(layout.hasRowNames ? 1 : 0).map(Self.key) : []
        known = Set(headings.filter { !$0.isEmpty && !HeaderSigns.isNumber($0) })
        maxHeadingBytes = (layout.header.map(\.utf8.count).max() ?? 0) + Self.spareHeadingBytes
    }

    /// A byte order mark at the start of a part keeps its first cell's quotes from being read as such.
    static func key(_ cell: String) -> String {
        guard cell.utf8.starts(with: TextEncoding.utf8Mark) else { return TableColumns.key(cell) }
        return TableColumns.key(String(String.UnicodeScalarView(cell.unicodeScalars.dropFirst().filter { $0 != "\"" })))
    }

    var notes: [String] {
        omitted.notes + (firstKeptRow.map { ["Row \($0) repeats the headings, and is read as data."] } ?? [])
    }

    /// Returns the record in the header's order, or nil if it is not data.
    ///
    /// - Throws: if it begins a table with other columns.
    mutating func take(_ record: TableRecord) throws(TableError) -> TableRecord? {
        guard !known.isEmpty else { return record }
        let keys = headingKeys(of: record)
        guard rule == .skip else {
            if keys != nil, firstKeptRow == nil { firstKeptRow = record.number }
            return record
        }
        if let keys {
            try beginPart(keys, at: record.number)
        } else if try !repeatsRowAboveData(record) {
            subheadersLeft = 0
            return try reordered(record)
        }
        omitted.add(record.excerpt, at: "row \(record.number), which begins a further part")
        return nil
    }

    /// Nil unless the record is a header.
    private func headingKeys(of record: TableRecord) -> [String]? {
        let mayBeHeader = record.cells.prefix(Self.probedCells).contains {
            $0.utf8.count <= maxHeadingBytes && known.contains(Self.key($0))
        }
        guard mayBeHeader else { return nil }
        let keys = record.cells.map(Self.key)
        if keys.filter({ !$0.isEmpty }).sorted() == headings.filter({ !$0.isEmpty }).sorted() { return keys }
        let shared = Set(keys).intersection(known)
        let sharesMost = shared.count > 1 && 2 * shared.count > min(record.filledCells, known.count)
        guard sharesMost, !keys.contains(where: HeaderSigns.isNumber) else { return nil }
        // In a survey, a ticked box may have its heading as its text. It stays in its column, and the row's identifier is no heading.
        let hasMovedHeading = keys.enumerated().contains { shared.contains($1) && headings.dropFirst($0).first != $1 }
        let hasFirstHeading = headings.first { !$0.isEmpty }.map(shared.contains) ?? false
        let hasNoGap = !keys.dropFirst().contains("")
        return hasMovedHeading || (hasFirstHeading && hasNoGap) ? keys : nil
    }

    private mutating func beginPart(_ keys: [String], at row: Int) throws(TableError) {
        subheadersLeft = layout.subheaders.count
        var union = HeadingUnion(headings)
        let named = keys.prefix((keys.lastIndex { !$0.isEmpty } ?? 0) + 1)
        let indices = union.add(Array(named))
        guard union.header.count == headings.count else {
            throw TableError(
                "mixed_formats",
                "row \(row) begins another table, which also has the column {\(union.header[headings.count].excerpt)}: give "
                    + "each export as a file of its own. If the row is data, set `repeated_headings` to data")
        }
        let all = layout.hasRowNames ? [0] + indices.map { $0 + 1 } : indices
        order = named.elementsEqual(headings.prefix(named.count)) ? nil : all
    }

    /// Whether it is a further part's copy of a title, of a `sep=` line or of a further row of the header.
    private mutating func repeatsRowAboveData(_ record: TableRecord) throws(TableError) -> Bool {
        if subheadersLeft > 0, layout.subheaders.map(\.excerpt).contains(try reordered(record).excerpt) {
            subheadersLeft -= 1
            return true
        }
        let maxBytes = layout.titles.isEmpty ? Self.maxSeparatorLineBytes : Self.maxTitleBytes
        guard record.cells[0].utf8.count <= maxBytes, record.filledCells < known.count else { return false }
        let key = Self.key(record.cells[0])
        if record.filledCells == 1, key.hasPrefix("sep="), key.count <= "sep=;".count { return true }
        return layout.titles.contains {
            Self.key($0.cells[0]) == key && $0.cells.dropFirst() == record.cells.dropFirst()
        }
    }

    private func reordered(_ record: TableRecord) throws(TableError) -> TableRecord {
        guard let order else { return record }
        guard record.extent <= order.count else { throw .tooManyCells(in: record, width: order.count, layout) }
        return TableRecord(number: record.number, cells: HeadingUnion.arrange(record.cells, by: order))
    }
}

/// The header of a table with several parts, whose columns are matched by their headings.
struct HeadingUnion {
    private(set) var header: [String] = []
    /// A heading may be repeated or missing. Such columns are matched in their order.
    private var indices: [String: [Int]] = [:]

    init(_ header: [String]) { _ = add(header) }

    /// Appends the headings that are new. Returns the index in `header` of each of the part's columns.
    mutating func add(_ part: [String]) -> [Int] {
        var seen: [String: Int] = [:]
        return part.map { heading in
            let key = TableColumns.key(heading)
            let occurrence = seen[key, default: 0]
            seen[key] = occurrence + 1
            if let index = indices[key]?.dropFirst(occurrence).first { return index }
            indices[key, default: []].append(header.count)
            header.append(heading)
            return header.count - 1
        }
    }

    /// - Parameter order: what `add` has returned for the row's part.
    static func arrange(_ cells: [String], by order: [Int]) -> [String] {
        let width = order.prefix(cells.count).max().map { $0 + 1 } ?? 0
        var arranged = [String](repeating: "", count: width)
        for (cell, index) in zip(cells, order) { arranged[index] = cell }
        return arranged
    }
}
