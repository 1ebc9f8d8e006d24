import API
import APITypes
import Base

/// The rows of a table that a batch takes: all, the first ones, or those with certain numbers.
struct RowSelection {
    private static let maxNumbers = 1000

    private var numbers: Set<Int>?
    private var lastNumber = Int.max
    private var rowsSeen = 0
    private var rowsTaken = 0

    /// Selects all rows.
    init() {}

    /// - Parameter options: the request's member `table`.
    init(_ options: WireValue) throws(APIError) {
        let firstRows = try options.optionalInteger("first_rows", in: 1...Int(Int32.max))
        lastNumber = firstRows ?? .max
        guard let list = options["row_numbers"], !list.isNull else { return }
        let given = (list.items ?? []).map { $0.integer ?? 0 }
        guard firstRows == nil, let last = given.max(), given.count <= Self.maxNumbers, given.allSatisfy({ $0 > 0 }) else {
            throw .invalidTableField("row_numbers", "1 to \(Self.maxNumbers) positive numbers, in place of `first_rows`")
        }
        numbers = Set(given)
        lastNumber = last
    }

    /// One row beyond the last shows whether any is left out.
    var needsMoreRows: Bool { rowsSeen <= lastNumber }
    var leavesRowsOut: Bool { rowsTaken < rowsSeen }

    /// Returns those of the table's next rows that are selected.
    mutating func select(from rows: [TableRow]) -> [TableRow] {
        var selected: [TableRow] = []
        for row in rows {
            rowsSeen += 1
            if numbers?.contains(rowsSeen) ?? (rowsSeen <= lastNumber) { selected.append(row) }
        }
        rowsTaken += selected.count
        return selected
    }

    func checkAllWereFound() throws(APIError) {
        guard numbers != nil, rowsSeen < lastNumber else { return }
        throw .invalidTableField("row_numbers", "numbers up to \(rowsSeen) for this table, not \(lastNumber)")
    }
}
