import Base

/// What the first lines of a text show of its kind, whatever the file's name.
struct TextShape {
    private let text: ArraySlice<UInt8>
    private let lines: [ArraySlice<UInt8>]

    init(_ text: ArraySlice<UInt8>) {
        self.text = text
        lines = Self.lines(of: text, atMost: TaggedReader.maxLinesBetweenRecords + 1)
    }

    private static func lines(of text: ArraySlice<UInt8>, atMost count: Int) -> [ArraySlice<UInt8>] {
        text.split(maxSplits: count, whereSeparator: \.isLineEnd).prefix(count).filter { !$0.withoutOuterSpaces.isEmpty }
    }

    /// The format that the text announces, if any.
    ///
    /// - Throws: if that format cannot be read.
    func format(_ hints: TableLayout.Hints) throws(TableError) -> TableFormat? {
        guard let first = lines.first?.withoutOuterSpaces else { return nil }
        if first.first == UInt8(ascii: "{"), let object = try? WireJSON.parse(Array(first)) {
            // A prompt may mean the whole line of a text file.
            let meansLine = hints.names.allSatisfy { TableColumns.key($0) == TableLayout.lineColumn && object[$0] == nil }
            return hints.mayBeLines && hints.hasTask && meansLine ? nil : .jsonl
        }
        if let advice = ForeignFormat.advice(forFirstLines: lines) { throw TableError("unsupported_file", advice) }
        if hints.hasSuffix(".jsonl", ".ndjson", ".json"), first.first == UInt8(ascii: "{") { return .jsonl }
        if Self.hasQuotedHeadingsWithSpaces(first) { return .space }
        for (line, next) in zip(lines, lines.dropFirst() + [[]]) {
            let format = TagDialect.format(beginningWith: line)
            if TagDialect.all.contains(where: { $0.format == format && $0.split(next) != nil }) { return format }
            if let advice = ForeignFormat.advice(forLine: line, before: next) {
                throw TableError("unsupported_file", advice)
            }
            // A table may have a reference within a cell.
            if beginsAsTable || line.count(where: { $0 == UInt8(ascii: "\"") }) % 2 == 1 { break }
        }
        let export = TextExport(Self.lines(of: text, atMost: TextExport.maxLines))
        // Two sentences may have the same number of commas by chance.
        let hasCells = beginsAsTable && first.firstRange(of: ", ".utf8) == nil
        if let advice = export.advice(isTable: hasCells || hints.hasSuffix(".csv", ".tsv")) {
            throw TableError("unsupported_file", advice)
        }
        return nil
    }

    private var beginsAsTable: Bool {
        lines.count > 1 && lines[0].first != UInt8(ascii: "%")
            && ",;\t".utf8.contains { separator in
                lines[0].contains(separator) && lines[0].count { $0 == separator } == lines[1].count { $0 == separator }
            }
    }

    /// `"id" "note"`, as R writes it.
    private static func hasQuotedHeadingsWithSpaces(_ line: ArraySlice<UInt8>) -> Bool {
        let parts = line.split(separator: UInt8(ascii: "\""), omittingEmptySubsequences: false)
        let outside = stride(from: 0, to: parts.count, by: 2).map { parts[$0] }
        return outside.count > 2 && outside.first == [] && outside.last == []
            && outside.dropFirst().dropLast().allSatisfy { $0 == [32] }
    }
}

/// Looks for signs that the lines of a text belong together, and so are not one prompt each.
struct LineGrouping {
    /// The widths at which programs wrap text, and how far short of it a wrapped line may end.
    private static let wrapWidths = 50...130
    private static let maxWordBytes = 20
    private static let maxLabelBytes = 30
    /// A sign counts if one line in this many has it.
    private static let linesPerSign = 4

    private let lines: [[UInt8]]
    /// The indices of the first line, and of those that follow an empty one.
    private let blockStarts: [Int]

    init(_ records: [TableRecord]) {
        lines = records.map { Array($0.cells[0].utf8) }
        blockStarts = records.indices.filter { $0 == 0 || records[$0].number > records[$0 - 1].number + 1 }
    }

    var sign: (text: String, isStrong: Bool)? {
        if isWrapped { return ("its sentences run over several lines", true) }
        let hasBlocks = blockStarts.count > 1 && lines.count >= 2 * blockStarts.count
        let labels = lines.map(Self.label)
        let repeated = Dictionary(grouping: labels.compactMap(\.self), by: \.self).values.filter { $0.count > 1 }
        if repeated.count > 1, isFrequent(repeated.joined().count) {
            let blocksBeginAlike = Set(blockStarts.map { labels[$0] }).count == 1
            return ("its lines have labels, as records and transcripts do", hasBlocks && blocksBeginAlike)
        }
        return hasBlocks ? ("it has paragraphs of several lines", false) : nil
    }

    private func isFrequent(_ count: Int) -> Bool { count > 1 && count * Self.linesPerSign >= lines.count }

    private var isWrapped: Bool {
        guard let width = lines.map(\.count).max(), Self.wrapWidths.contains(width), lines[0].first?.isSmallLetter == false,
            lines.contains(where: { $0.first?.isSmallLetter == true && $0.last == UInt8(ascii: ".") })
        else { return false }
        let continued = zip(lines, lines.dropFirst()).count { line, next in
            line.count >= width - Self.maxWordBytes && !".?!".utf8.contains(line.last ?? 0)
                && next.first?.isSmallLetter == true
        }
        return isFrequent(continued)
    }

    /// `Title` of `Title: Bees`, or `TI` of `TI  - Bees`.
    private static func label(of line: [UInt8]) -> ArraySlice<UInt8>? {
        let end = line.indices.prefix(maxLabelBytes).first {
            line[$0...].starts(with: ": ".utf8) || line[$0...].starts(with: " - ".utf8)
        }
        return end.map { line[..<$0] }
    }
}
