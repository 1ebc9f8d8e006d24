import Base

/// The names by which a prompt refers to a table's columns. Letter case and the kind and number of spaces do not matter.
struct TableColumns {
    /// One for each column, all different: its heading, or `column 3` if that is missing or repeated, or has braces.
    let names: [String]
    private let indices: [String: Int]
    private let indicesByHeading: [String: [Int]]

    private static let maxListedNames = 40
    private static let maxListedCharacters = 60
    /// A mistyped name differs from its heading in at most one of this many bytes.
    private static let bytesPerTypo = 5
    private static let maxComparedBytes = 200

    init(header: [String]) {
        let byHeading = Dictionary(grouping: header.indices) { Self.key(header[$0]) }
        var taken = Set(byHeading.keys)
        names = header.enumerated().map { index, heading in
            let isUsable = !heading.isBlank && !heading.utf8.contains { "{}".utf8.contains($0) }
            if isUsable, byHeading[Self.key(heading)]?.count == 1 { return Self.withSingleSpaces(heading) }
            return Self.claim("column \(index + 1)", among: &taken)
        }
        indices = Dictionary(zip(names.map(Self.key), names.indices)) { first, _ in first }
        indicesByHeading = byHeading
    }

    private static func withSingleSpaces(_ text: String) -> String {
        text.split(whereSeparator: \.isWhitespace).joined(separator: " ")
    }

    static func key(_ name: String) -> String { withSingleSpaces(name).lowercased() }

    /// Returns the name, with a suffix such as `_2` if it is taken, and adds the result's key to `taken`.
    static func claim(_ name: String, among taken: inout Set<String>) -> String {
        var claimed = name
        var number = 1
        while !taken.insert(key(claimed)).inserted {
            number += 1
            claimed = "\(name)_\(number)"
        }
        return claimed
    }

    func index(of name: String) -> Int? { indices[Self.key(name)] }

    /// Whether some column has this name or heading.
    func knows(_ name: String) -> Bool { index(of: name) != nil || indicesByHeading[Self.key(name)] != nil }

    /// Whether a text in braces can only be meant as a name. With a colon or a quote it may be JSON.
    static func isCertainName(_ text: String) -> Bool { !text.isBlank && !text.utf8.contains { "\":".utf8.contains($0) } }

    /// Whether a heading differs from the text only by typing errors, or only after its colon.
    func hasHeading(resembling text: String) -> Bool {
        let typed = Array(Self.key(text).utf8)
        let label = typed.firstIndex(of: UInt8(ascii: ":")).map { typed[...$0] }
        if let label, indicesByHeading.keys.contains(where: { $0.utf8.starts(with: label) }) { return true }
        func sharedEnds(_ heading: String) -> Int {
            zip(heading.utf8, typed).prefix { $0 == $1 }.count
                + zip(heading.utf8.reversed(), typed.reversed()).prefix { $0 == $1 }.count
        }
        guard let nearest = indicesByHeading.keys.map({ (sharedEnds($0), $0) }).max(by: <)?.1 else { return false }
        let start = Array(typed.prefix(Self.maxComparedBytes))
        return editDistance(start, Array(nearest.utf8.prefix(Self.maxComparedBytes))) * Self.bytesPerTypo <= start.count
    }

    /// The names for a message.
    var list: String { Self.list(names) }

    private static func list(_ names: [String]) -> String {
        let listed = names.prefix(maxListedNames).map { "{\($0.prefix(maxListedCharacters))}" }.joined(separator: ", ")
        return names.count > maxListedNames ? "\(listed) and \(names.count - maxListedNames) more" : listed
    }

    /// The error for a name that has no index.
    func error(for name: String, readAs format: TableFormat? = nil) -> TableError {
        let shown = Self.list([name])
        if let repeated = indicesByHeading[Self.key(name)] {
            return TableError(
                "ambiguous_column",
                "several columns are named \(shown): write one of \(Self.list(repeated.map { names[$0] }))")
        }
        let reading = format.map { "The file was read as \($0.title). " } ?? ""
        let advice =
            format?.hasNamedFields == true ? "" : "If those are not its headings, give the format or the header's row. "
        return TableError(
            "unknown_column",
            #"the table has no column \#(shown): it has \#(list). \#(reading)\#(advice)For a brace that is only text, write \{"#
        )
    }
}
