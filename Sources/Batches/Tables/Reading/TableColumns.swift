/// The names by which a prompt refers to a table's columns. Letter case and the kind and number of spaces do not matter.
struct TableColumns {
    /// One for each column, all different: its heading, or `column 3` if that is missing or repeated, or has braces.
    let names: [String]
    private let indices: [String: Int]
    private let indicesByHeading: [String: [Int]]

    private static let maxListedNames = 40
    private static let maxListedCharacters = 60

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

    /// The names for a message.
    var list: String { Self.list(names) }

    private static func list(_ names: [String]) -> String {
        let listed = names.prefix(maxListedNames).map { "{\($0.prefix(maxListedCharacters))}" }.joined(separator: ", ")
        return names.count > maxListedNames ? "\(listed) and \(names.count - maxListedNames) more" : listed
    }

    /// The error for a name that has no index.
    func error(for name: String) -> TableError {
        let shown = Self.list([name])
        if let repeated = indicesByHeading[Self.key(name)] {
            return TableError(
                "ambiguous_column",
                "several columns are named \(shown): write one of \(Self.list(repeated.map { names[$0] }))")
        }
        return TableError(
            "unknown_column",
            #"the table has no column \#(shown): it has \#(list). If those are not its headings, give the header's row. "#
                + #"For a brace that is only text, write \{"#)
    }
}
