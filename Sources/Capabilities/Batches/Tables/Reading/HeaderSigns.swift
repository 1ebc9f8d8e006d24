/// Tells titles, headings and data apart among the first records of a table.
struct HeaderSigns {
    /// How many records below one are compared with it.
    private static let comparedRecords = 20
    private static let minRowsBelowUnits = 3

    let records: [TableRecord]

    /// The indices of the records that may be the header, the likeliest first. There are two if the file does not settle it.
    var headerIndices: [Int] {
        guard let full = firstFullIndex else { return [] }
        guard full > 0 else { return [full] }
        // Of two joined exports, the second may be the wider one.
        if let first = (0..<full).first(where: mayBeHeader), sharesHeadings(first, with: full) { return [first] }
        let narrow = narrowHeader(above: full)
        guard !followsEmptyRow(full) else { return [narrow, full].compactMap(\.self) }
        let above = full - 1
        if let survey = (0..<full).first(where: { surveyHeaderCount(below: $0) > 0 }) { return [survey] }
        if hasRowNames(below: above), !looksLikeHeader(full) {
            let isSettled = records[above].beginsWithQuote && records[above].extent > 1 || records[full].cells[0] == "1"
            if isSettled { return [above] }
            if mayBeHeader(above) { return [above, full] }
        }
        if let narrow { return [narrow, full] }
        let blockStart = (1..<full).last(where: followsEmptyRow) ?? 0
        guard let rival = (blockStart..<full).first(where: mayBeHeader) else {
            return looksLikeData(full) ? [full, above] : [full]
        }
        let isWideEnough = records[rival].cells.count >= records[full].extent
        return looksLikeData(full) || isWideEnough && !looksLikeHeader(full) ? [rival, full] : [full, rival]
    }

    /// The first record that is as wide as the usual one, and more than half as full as the fullest. A title is neither.
    var firstFullIndex: Int? {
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

    func followsEmptyRow(_ index: Int) -> Bool { records[index].number > records[index - 1].number + 1 }

    private func mayBeHeader(_ index: Int) -> Bool { hasSeveralNames(index) && !records[index].isProse }

    private func hasSeveralNames(_ index: Int) -> Bool {
        let record = records[index]
        return record.filledCells > 1 && !record.cells[0].hasPrefix("#") && !record.cells[0].hasSuffix(":")
    }

    private func sharesHeadings(_ index: Int, with other: Int) -> Bool {
        let headings = Set(records[other].cells.map(RepeatedHeadings.key))
        let shared = records[index].cells.count { !$0.isBlank && headings.contains(RepeatedHeadings.key($0)) }
        return shared > 1 && 2 * shared > records[index].filledCells
    }

    /// The header, if the first full record is only a row of data with a cell too many, as from a comma without quotes.
    private func narrowHeader(above full: Int) -> Int? {
        guard !looksLikeHeader(full) else { return nil }
        let isSpaced = records[full].cells.dropFirst().allSatisfy { $0.hasPrefix(" ") }
        return (0..<full).first { index in
            let isNearlyAsWide = records[index].extent + 1 >= records[full].extent
            let hasNumber = records[index].cells.contains(where: Self.isNumber)
            return isNearlyAsWide && !hasNumber && hasSeveralNames(index) && (isSpaced || !records[index].isProse)
        }
    }

    private func compared(with index: Int) -> ArraySlice<TableRecord> {
        records[(index + 1)...].prefix(Self.comparedRecords)
    }

    static func isNumber(_ cell: String) -> Bool {
        cell.utf8.allSatisfy { $0.isDecimalDigit || "+-.,:/% ".utf8.contains($0) }
            && cell.utf8.contains(where: \.isDecimalDigit)
    }

    /// Whether it has a word above a column of numbers.
    private func looksLikeHeader(_ index: Int) -> Bool {
        records[index].cells.enumerated().contains { column, cell in
            guard !cell.isBlank, cell != "NA", !Self.isNumber(cell) else { return false }
            let below = compared(with: index).compactMap { $0.cells.dropFirst(column).first }.filter { !$0.isBlank }
            return !below.isEmpty && below.allSatisfy(Self.isNumber)
        }
    }

    func looksLikeData(_ index: Int) -> Bool {
        let cells = records[index].cells
        let isSentence = cells.count == 1 && [".", "?", "!"].contains(where: cells[0].hasSuffix)
        return isSentence || cells.contains(where: Self.isNumber) && !looksLikeHeader(index)
    }

    /// Whether each row begins with a name of its own that has no heading, as R writes it.
    func hasRowNames(below index: Int) -> Bool {
        let width = records[index].cells.count + 1
        let rows = records[(index + 1)...]
        return rows.allSatisfy { $0.cells.count == width && ($0.beginsWithQuote || !$0.isProse) }
            && 2 * rows.count { $0.extent == width } > rows.count && Set(rows.map { $0.cells[0] }).count == rows.count
    }

    /// The number of further header rows that Qualtrics or SurveyMonkey has written.
    func surveyHeaderCount(below index: Int) -> Int {
        let header = records[index].cells
        let next = records[(index + 1)...].prefix(2)
        let importIDs = next.firstIndex { $0.cells[0].hasPrefix("{") && $0.cells[0].dropFirst(2).hasPrefix("ImportId") }
        if let importIDs { return importIDs - index }
        guard let second = next.first?.cells else { return 0 }
        let qualtricsLabels = ["ResponseId": "Response ID", "StartDate": "Start Date", "V1": "ResponseID"]
        if zip(header, second).contains(where: { qualtricsLabels[$0] == $1 }) { return 1 }
        let isSurveyMonkey =
            ["Respondent ID", "RespondentID", "respondent_id"].contains(header[0]) && header.contains(where: \.isBlank)
            || second.contains { ["Response", "Open-Ended Response"].contains($0) }
        return isSurveyMonkey && records[index].filledCells > 1 && !header[0].isBlank && second[0].isBlank ? 1 : 0
    }

    /// Whether the record may have units or further headings.
    func mayContinueHeader(_ index: Int) -> Bool {
        guard index + Self.minRowsBelowUnits < records.count else { return false }
        let cells = records[index].cells
        let lacksIdentifier = cells[0].isBlank && compared(with: index).allSatisfy { !$0.cells[0].isBlank }
        return !cells.contains(where: Self.isNumber) && (lacksIdentifier || looksLikeHeader(index))
    }
}
