import Base
import Storage

/// The grouped records of the requests in one report. Valid within one transaction.
///
/// Nearly always, both nodes have recorded a request once and alike, and reconciling it only clears a bit in its group. In every other case the
/// record moves to a row of `accounts`, where duplicates add up and where it can be changed or disputed.
struct GroupedMatches {
    private struct Match {
        /// An index of `groups`.
        let group: Int
        var record: AccountGroup.Record
    }

    /// IDs whose times are further apart are looked up separately, so that the groups between them are not read.
    private static let gapMilliseconds: UInt64 = 60_000

    private let me: String
    private var groups: [StoredGroup] = []
    private var changed: Set<Int> = []
    private var matches: [Match] = []
    /// Indices of `matches`.
    private var indices: [RequestNumber: [Int]] = [:]
    /// False if no row or dispute has an ID in the range of these requests, which saves a lookup for each.
    private var mayHaveRows = false

    /// - Parameter rows: requests between this node and one peer.
    init(_ rows: [AccountRow], me: String, _ database: borrowing Database) throws(StorageError) {
        self.me = me
        let numbers = rows.compactMap { RequestNumber($0.requestID) }.sorted { ($0.high, $0.low) < ($1.high, $1.low) }
        guard let first = numbers.first, let last = numbers.last,
            let parties = rows.lazy.compactMap({ AccountGroup.Parties(of: $0, me: me) }).first(where: \.isShared)
        else { return }
        indices = Dictionary(numbers.lazy.map { ($0, []) }) { empty, _ in empty }
        var visited: Set<Int64> = []
        for times in Self.runs(of: numbers) {
            try AccountGroups.read(idsIn: times, peer: parties.peer, database) {
                (group) throws(StorageError) in
                if visited.insert(group.id).inserted { try add(group, database) }
            }
        }
        var others = try database.statement(
            """
            SELECT 1 FROM accounts WHERE requestId BETWEEN ?1 AND ?2 UNION ALL SELECT 1 FROM disputes WHERE requestId BETWEEN ?1 AND ?2
            """)
        try others.bind(1, first.text)
        try others.bind(2, last.text)
        mayHaveRows = try others.step()
    }

    /// The time ranges of sorted IDs.
    private static func runs(of numbers: [RequestNumber]) -> [ClosedRange<UInt64>] {
        var runs: [ClosedRange<UInt64>] = []
        for time in numbers.lazy.map(\.milliseconds) {
            if let last = runs.last, time - last.upperBound <= gapMilliseconds {
                runs[runs.count - 1] = last.lowerBound...time
            } else {
                runs.append(time...time)
            }
        }
        return runs
    }

    private mutating func add(_ group: StoredGroup, _ database: borrowing Database) throws(StorageError) {
        let before = matches.count
        try group.read(database) { record in
            guard let index = indices.index(forKey: record.number) else { return }
            indices.values[index].append(matches.count)
            matches.append(Match(group: groups.count, record: record))
        }
        if matches.count > before { groups.append(group) }
    }

    /// The indices of the matches that are still grouped and have this row's key.
    private func find(_ row: AccountRow) -> [Int] {
        guard let number = RequestNumber(row.requestID), let found = indices[number] else { return [] }
        return found.filter {
            matches[$0].record.state != .moved && matches[$0].record.row.entry == row.entry
                && matches[$0].record.row.server == row.server
        }
    }

    private func hasRowOrDispute(_ row: AccountRow, _ database: borrowing Database) throws(StorageError) -> Bool {
        guard mayHaveRows else { return false }
        var found = try database.statement(
            """
            SELECT 1 FROM accounts WHERE requestId = ?1 AND entry = ?2 AND server = ?3
            UNION ALL SELECT 1 FROM disputes WHERE requestId = ?1 AND entry = ?2 AND server = ?3
            """)
        try AccountStore.bindPrimaryKey(of: row, &found)
        return try found.step()
    }

    func contains(_ row: AccountRow) -> Bool { !find(row).isEmpty }

    /// Whether the request has a grouped record that is not all there is about it.
    func isDuplicated(_ row: AccountRow, _ database: borrowing Database) throws(StorageError) -> Bool {
        let count = find(row).count
        return count == 1 ? try hasRowOrDispute(row, database) : count > 1
    }

    /// Marks our record as agreed, if it is the only one and the agreement leaves it as it is.
    ///
    /// - Returns: that record; otherwise nil, and nothing has changed.
    mutating func agree(with theirs: AccountRow, now: UInt64, _ database: borrowing Database) throws(StorageError)
        -> AccountRow?
    {
        let found = find(theirs)
        guard found.count == 1, try !hasRowOrDispute(theirs, database) else { return nil }
        let ours = matches[found[0]].record.row
        guard AccountAgreement(ours: ours, theirs: theirs, me: me, now: now)?.leavesUnchanged(ours) == true else {
            return nil
        }
        set(.settled, at: found[0])
        return ours.withoutKey
    }

    /// Moves the grouped records of a request, if there are any, to its row.
    mutating func moveOut(_ row: AccountRow, _ database: borrowing Database) throws(StorageError) {
        let found = find(row)
        guard !found.isEmpty else { return }
        let records = found.map { matches[$0].record }
        // A duplicate opens an agreement again.
        let staysAgreed =
            records.count == 1 && records[0].state == .settled ? try AccountStore.find(row, database) == nil : false
        try AccountStore.insert(records.map(\.entry), database, me: me)
        if staysAgreed { try AccountStore.set(.agreed, of: records[0].row, database) }
        for index in found { set(.moved, at: index) }
    }

    private mutating func set(_ state: AccountGroup.Record.State, at index: Int) {
        let (group, before) = (matches[index].group, matches[index].record.state)
        guard state != before else { return }
        if before == .open { groups[group].openCount -= 1 }
        matches[index].record.set(state, in: &groups[group].bytes)
        changed.insert(group)
    }

    /// Writes the changed groups back.
    func write(to table: inout AccountGroups, _ database: borrowing Database) throws(StorageError) {
        for index in changed { try table.update(groups[index], database) }
    }
}
