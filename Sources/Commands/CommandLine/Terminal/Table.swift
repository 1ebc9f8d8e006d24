import Base

/// A text table with aligned columns.
package struct Table {
    private var rows: [[String]]
    /// Cell styles for each row, by column index.
    private var cellStyles: [[Int: TextStyle]] = [[:]]

    /// Whether columns that do not fit are left out. Otherwise they follow below their row.
    package var mayOmitColumns = false

    package init(_ header: [String]) { rows = [header] }

    package mutating func add(_ row: [String], _ cellStyles: [Int: TextStyle?] = [:]) {
        rows.append(row)
        self.cellStyles.append(cellStyles.compactMapValues { $0 })
    }

    /// Moves these columns to the end, so that they are the first to be omitted.
    package mutating func moveToEnd(_ columns: ClosedRange<Int>) {
        let order = Array(rows[0].indices).movingToFront { !columns.contains($0) }
        rows = rows.map { row in order.map { row[$0] } }
        cellStyles = cellStyles.map { row in order.enumerated().reduce(into: [:]) { $0[$1.offset] = row[$1.element] } }
    }

    package var isEmpty: Bool { rows.count == 1 }
    package var text: String { text(.plain) }

    /// Renders the table. Control characters are removed, so that text from a peer cannot move the cursor.
    ///
    /// - Parameter columns: the available width. To fit it, long cells are wrapped, and then the last columns are moved below their row or
    ///   omitted.
    package func text(_ palette: Palette, columns: Int? = Width.columns) -> String {
        let clean = rows.map { $0.map(Self.clean) }
        let widths = Self.widths(clean, within: columns ?? .max)
        var out = ""
        for (number, row) in clean.enumerated() {
            let cells = zip(row, widths).map { $0.wrapped(at: $1) }
            for line in 0..<(cells.map(\.count).max() ?? 1) {
                let parts = cells.map { line < $0.count ? $0[line] : "" }
                // No trailing whitespace.
                let last = parts.lastIndex { !$0.isEmpty } ?? 0
                for (column, cell) in parts.prefix(last + 1).enumerated() {
                    out += palette.paint(cell, number == 0 ? .faint : cellStyles[number][column])
                    if column < last { out += "".padded(to: widths[column] - cell.count + 2) }
                }
                out += "\n"
            }
            guard number > 0, !mayOmitColumns, row.count > widths.count else { continue }
            let rest = zip(clean[0], row).dropFirst(widths.count).map { "\($0.lowercased()): \($1)" }.joined(separator: "; ")
            out += rest.wrapped(at: columns.map { $0 - 4 }).map { "    \($0)\n" }.joined()
        }
        let missing = clean[0].dropFirst(widths.count).joined(separator: ", ")
        return missing.isEmpty || !mayOmitColumns ? out : out + palette.paint("--wide adds \(missing)", .faint) + "\n"
    }

    /// The widths of as many columns as fit.
    private static func widths(_ rows: [[String]], within limit: Int) -> [Int] {
        func total(_ widths: [Int]) -> Int { widths.reduce(-2) { $0 + $1 + 2 } }
        func longest(_ texts: some Sequence<some StringProtocol>) -> Int { texts.map(\.count).max() ?? 0 }
        let columns = (0..<(rows.map(\.count).max() ?? 0)).map { column in rows.map { column < $0.count ? $0[column] : "" } }
        var widths = columns.map(longest)
        guard total(widths) > limit else { return widths }
        // Short cells such as `5.0 ms` stay whole.
        var minWidths = columns.map {
            max(longest($0.flatMap { $0.split(separator: " ") }), min(longest($0.dropFirst()), 20))
        }
        while minWidths.count > 1, total(minWidths) > limit { minWidths.removeLast() }
        widths.removeLast(widths.count - minWidths.count)
        while total(widths) > limit,
            let widest = widths.indices.filter({ widths[$0] > minWidths[$0] }).max(by: { widths[$0] < widths[$1] })
        {
            widths[widest] -= 1
        }
        return widths
    }

    private static func clean(_ cell: String) -> String {
        var clean = cell.withoutControlCharacters
        while clean.hasSuffix(" ") { clean.removeLast() }
        return clean
    }
}

extension Array {
    /// Returns a stable partition: the elements that satisfy `isFirst`, then the rest.
    package func movingToFront(_ isFirst: (Element) -> Bool) -> [Element] { filter(isFirst) + filter { !isFirst($0) } }
}
