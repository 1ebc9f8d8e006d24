/// Recognizes the exports of literature databases that are written for reading. Their records have several lines, and no fixed tags.
struct TextExport {
    /// A long abstract with its authors' addresses has some hundred lines.
    static let maxLines = 1000
    private static let maxLineBytes = 400
    /// The first record begins within so many lines. A search's history may stand above it.
    private static let maxPreambleLines = 200
    private static let embaseFields = ["TITLE", "AUTHOR NAMES", "SOURCE", "PUBLICATION YEAR", "ABSTRACT", "DOI"]

    /// The start of each line that is not empty, and does not begin within a quoted cell.
    private var lines: [String] = []

    init(_ text: [ArraySlice<UInt8>]) {
        var isInQuotes = false
        for line in text {
            if !isInQuotes { lines.append(String(decoding: line.prefix(Self.maxLineBytes), as: UTF8.self)) }
            if line.count(where: { $0 == UInt8(ascii: "\"") }) % 2 == 1 { isInQuotes.toggle() }
        }
    }

    /// Names the export's format and a supported one to use instead; nil if the format is not recognized.
    ///
    /// - Parameter isTable: whether it is known to have cells.
    func advice(isTable: Bool) -> String? {
        if hasFieldInEachRow {
            return "the file is Embase's CSV with a field in each row: export it with the fields by column, or as RIS"
        }
        guard !isTable, let first = lines.first, !first.contains("\t") else { return nil }
        if isPubMedText {
            return "the file is PubMed's Abstract or Summary text: save the search in the format PubMed"
        }
        return name.map { "the file is \($0): export the references as RIS" }
    }

    private var name: String? {
        if lines.prefix(3).contains(where: { $0.hasPrefix("EXPORT DATE:") }) || has("SOURCE: Scopus") {
            return "Scopus's plain text"
        }
        if hasStart(numbered: "<", ">") { return "Ovid's text" }
        if hasStart(numbered: "Record #", " of ") { return "the Cochrane Library's plain text" }
        if hasStart(numbered: "Document ", " of "), has("ProQuest document ID") { return "ProQuest's text" }
        if hasStart(numbered: "RECORD ", ""), has("TITLE") { return "Embase's plain text" }
        if hasStart(numbered: "Record: ", ""), has("Title:") { return "EBSCO's text" }
        if has("Reference Type:"), has("Record Number:") { return "EndNote's list of all fields" }
        if has("{Reference Type}:") || has("SrcDatabase-") { return "CNKI's or NoteExpress's text" }
        if isAnnotatedList { return "EndNote's annotated list" }
        return hasLabelledAbstracts ? "a list of references with several lines each" : nil
    }

    private func has(_ start: String) -> Bool { lines.contains { $0.hasPrefix(start) } }

    /// Whether a line has only a record's number, as `<1>` and `Record #1 of 20` do.
    private func hasStart(numbered opening: String, _ closing: String) -> Bool {
        lines.prefix(Self.maxPreambleLines).contains { line in
            guard line.hasPrefix(opening) else { return false }
            let rest = line.dropFirst(opening.count)
            let afterNumber = rest.drop(while: \.isNumber)
            guard afterNumber.count < rest.count, afterNumber.hasPrefix(closing) else { return false }
            return afterNumber.dropFirst(closing.count).allSatisfy { $0.isNumber || $0.isWhitespace }
        }
    }

    private var hasFieldInEachRow: Bool {
        let firstCells = lines.map { String($0.prefix { !",;\t".contains($0) }.filter { $0 != "\"" }) }
        let fields = Set(zip(firstCells, lines).filter { $0.count + 2 < $1.count }.map(\.0))
        // A codebook may list such fields too, but below a header.
        guard let first = firstCells.first, first == "TITLE" || first.hasPrefix("SEARCH") || first.hasPrefix("---") else {
            return false
        }
        return fields.contains("TITLE") && Self.embaseFields.count(where: fields.contains) > 1
    }

    /// Its records are numbered, are wrapped, and end with their PMID.
    private var isPubMedText: Bool {
        guard lines.count > 1, lines[0].first?.isNumber == true else { return false }
        let afterNumber = lines[0].drop(while: \.isNumber)
        if afterNumber.hasPrefix(". ") { return has("PMID: ") }
        let isWrapped = lines.contains { !$0.drop(while: \.isNumber).hasPrefix(": ") }
        return afterNumber.hasPrefix(": ") && isWrapped && lines.contains { $0.contains("PMID: ") }
    }

    /// A reference such as `Doe, J. (2020). "Bees."`, and its abstract on an indented line.
    private var isAnnotatedList: Bool {
        func isReference(_ line: String) -> Bool {
            line.split(separator: "(").dropFirst().contains {
                $0.prefix(4).allSatisfy(\.isNumber) && $0.dropFirst(4).hasPrefix("). ")
            }
        }
        return zip(lines, lines.dropFirst()).contains { line, next in
            isReference(line) && !line.contains("\t") && next.hasPrefix("\t")
        }
    }

    /// If nearly all lines have that label, each is a prompt.
    private var hasLabelledAbstracts: Bool {
        let labelled = lines.count { line in
            let label = line.prefix { $0 != ":" }
            return label.lowercased().split(whereSeparator: \.isWhitespace) == ["abstract"]
        }
        return labelled > 1 && 2 * labelled <= lines.count
    }
}
