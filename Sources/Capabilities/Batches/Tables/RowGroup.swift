/// The rows behind one count of a table's summary.
enum RowGroup: Hashable, Sendable {
    enum Outcome: String, CaseIterable, Sendable {
        case answered, failed, unfinished, excluded
        case notAsked = "not_asked"
    }

    case all
    case outcome(Outcome)
    /// The rows with an empty cell in a column of the prompt, by its index in the summary's `empty_cells`.
    case empty(Int)
    /// The rows with a certain answer, by the indices in the summary's `counts` and `choices`.
    case choice(column: Int, choice: Int)

    static let syntax = "all, \(Outcome.allCases.map(\.rawValue).joined(separator: ", ")), empty.N or choice.N.M"

    init?(_ text: String) {
        let words = text.split(separator: ".", omittingEmptySubsequences: false).map(String.init)
        let numbers = words.dropFirst().compactMap { Int($0) }
        guard numbers.count == words.count - 1 else { return nil }
        switch (words[0], numbers.count) {
        case ("all", 0): self = .all
        case ("empty", 1): self = .empty(numbers[0])
        case ("choice", 2): self = .choice(column: numbers[0], choice: numbers[1])
        default:
            guard let outcome = Outcome(rawValue: text) else { return nil }
            self = .outcome(outcome)
        }
    }

    /// The groups that a row belongs to.
    static func groups(of row: TableRow, _ census: RowCensus, choices: [String]) -> [RowGroup] {
        let outcome = Outcome(of: row, census)
        var groups: [RowGroup] = [.all, .outcome(outcome)]
        if outcome != .excluded { groups += census.emptyColumns(in: row.cells).map(RowGroup.empty) }
        guard outcome == .answered else { return groups }
        for (column, value) in (row.answer?.values ?? []).enumerated() {
            if let choice = choices.firstIndex(of: value) { groups.append(.choice(column: column, choice: choice)) }
        }
        return groups
    }
}

extension RowGroup.Outcome {
    init(of row: TableRow, _ census: RowCensus) {
        guard let answer = row.answer, answer.wasNotRun != true else {
            self = .unfinished
            return
        }
        if answer.error == nil {
            self = .answered
        } else if row.line != nil {
            self = .failed
        } else {
            self = census.verdict(on: row.cells) == .excluded ? .excluded : .notAsked
        }
    }
}

/// Asks for the rows of a group, from a certain one on. The node that stores a batch may then pass over pages without such rows.
struct RowSearch: Sendable {
    let group: RowGroup
    /// The group as it was written.
    private let groupText: String
    /// How many more rows of the group are not wanted.
    var skip: Int

    init?(group text: String, skip: Int) {
        guard let group = RowGroup(text), skip >= 0 else { return nil }
        self.group = group
        groupText = text
        self.skip = skip
    }

    /// Nil if a query of another node has none.
    init?(arguments: [String: String]) {
        guard let group = arguments["rows"], let skip = arguments["skip"].flatMap({ Int($0) }) else { return nil }
        self.init(group: group, skip: skip)
    }

    var arguments: [String: String] { ["rows": groupText, "skip": "\(skip)"] }

    /// The rows before a page that were passed over, and how many of them belong to the group.
    struct Passed: Codable, Sendable {
        var rows = 0
        var matches = 0
    }
}
