import Base
import Storage

/// What a node asks a peer for after it has lost its records.
struct LostUsageQuery: Codable, Sendable {
    /// The requests that were in flight at some time between these, in milliseconds since 1970.
    var since: UInt64
    var until: UInt64
    /// Asks for the records after this ID. Nil asks for daily sums instead.
    var after: Int64?
    /// The days to sum up, besides those for which the peer has no single records left.
    var days: [UInt64] = []

    static let maxDays = 2000
    /// A request that began longer than this before the period is not looked for.
    private static let longestRequestMilliseconds = AccountTables.dayMilliseconds

    var isValid: Bool {
        since <= until && until < 1 << 50 && days.count <= Self.maxDays && days.allSatisfy(dayRange.contains)
    }
    var dayRange: ClosedRange<UInt64> { since / AccountTables.dayMilliseconds...until / AccountTables.dayMilliseconds }
    var earliestArrival: UInt64 { since - min(since, Self.longestRequestMilliseconds) }

    func covers(_ row: AccountRow) -> Bool {
        row.at >= earliestArrival && row.at < until && row.at + UInt64(row.milliseconds) >= since
    }
}

struct LostUsagePage: Codable, Sendable {
    var rows: [AccountRow] = []
    /// The `after` of the next query; nil on the last page.
    var next: Int64?
    var sums: [DailyUsage] = []
}

/// The usage between two nodes on one day, in one direction.
struct DailyUsage: Codable, Sendable, Equatable {
    /// Days since 1970.
    var day: UInt64
    /// Whether the requests ran at the node that gives this sum.
    var isServed: Bool
    var inputTokens = 0
    var outputTokens = 0

    fileprivate mutating func add(input: Int, output: Int) {
        inputTokens += input
        outputTokens += output
    }
}

/// Restoring lost records: the side that still has them.
extension AccountStore {
    func page(for query: LostUsageQuery, of peer: String, limit: Int) throws(StorageError) -> LostUsagePage {
        guard let after = query.after else {
            let days = Set(try rolledUpDays(in: query.dayRange, with: peer) + query.days).sorted().suffix(
                LostUsageQuery.maxDays)
            return LostUsagePage(
                sums: try days.map { (day) throws(StorageError) in try sums(of: day, with: peer) }.flatMap(\.self))
        }
        let parts =
            try singleRows(query, peer, after: after, limit: limit) + groupedRows(query, peer, after: after, limit: limit)
        var page = LostUsagePage()
        var count = 0
        for part in parts.sorted(by: { $0.id < $1.id }) where count < limit {
            count += max(part.rows.count, 1)
            page.rows += part.rows.filter(query.covers)
            page.next = part.id
        }
        return page
    }

    /// A row, or the records of a group. Both take their IDs from one sequence.
    private typealias Part = (id: Int64, rows: [AccountRow])

    private func statement(_ sql: String, _ query: LostUsageQuery, _ peer: String, after: Int64) throws(StorageError)
        -> Statement
    {
        var statement = try database.statement(sql)
        try statement.bind(1, peer)
        try statement.bind(2, after)
        try statement.bind(3, Int64(clamping: query.earliestArrival))
        try statement.bind(4, Int64(clamping: query.until))
        return statement
    }

    private func singleRows(_ query: LostUsageQuery, _ peer: String, after: Int64, limit: Int) throws(StorageError) -> [Part]
    {
        var rows = try statement(
            """
            SELECT id, \(Self.reportedColumns) FROM accounts
            WHERE peer = ?1 AND id > ?2 AND +at BETWEEN ?3 AND ?4 AND state IS NOT NULL ORDER BY id
            """, query, peer, after: after)
        var found: [Part] = []
        while found.count < limit, try rows.step() { found.append((rows.integer(0), [Self.row(rows, from: 1)])) }
        return found
    }

    private func groupedRows(_ query: LostUsageQuery, _ peer: String, after: Int64, limit: Int) throws(StorageError)
        -> [Part]
    {
        var groups = try statement(
            "SELECT \(StoredGroup.columns) FROM accountGroups WHERE peer = ?1 AND id > ?2 AND +until >= ?3 AND since <= ?4 ORDER BY id",
            query, peer, after: after)
        var found: [Part] = []
        var count = 0
        while count < limit, try groups.step() {
            let group = StoredGroup(groups)
            var rows: [AccountRow] = []
            try group.read(database) { rows.append($0.row.withoutKey) }
            found.append((group.id, rows))
            count += max(rows.count, 1)
        }
        return found
    }

    private func rolledUpDays(in days: ClosedRange<UInt64>, with peer: String) throws(StorageError) -> [UInt64] {
        var rows = try database.statement("SELECT DISTINCT day FROM totals WHERE day BETWEEN ?1 AND ?2 AND peer = ?3")
        try rows.bind(1, Int64(clamping: days.lowerBound))
        try rows.bind(2, Int64(clamping: days.upperBound))
        try rows.bind(3, peer)
        var found: [UInt64] = []
        while try rows.step() { found.append(UInt64(clamping: rows.integer(0))) }
        return found
    }

    /// What this node has received from a peer on a day, and what it has served for it.
    private func sums(of day: UInt64, with peer: String) throws(StorageError) -> [DailyUsage] {
        var sums = [false, true].map { DailyUsage(day: day, isServed: $0) }
        let times = day * AccountTables.dayMilliseconds...(day + 1) * AccountTables.dayMilliseconds - 1
        var rows = try database.statement(
            """
            SELECT scope = 2, sum(inputTokens), sum(outputTokens) FROM (
                SELECT scope, inputTokens, outputTokens FROM totals WHERE day = ?2 AND peer = ?1 UNION ALL
                SELECT scope, inputTokens, outputTokens FROM accounts WHERE at BETWEEN ?3 AND ?4 AND peer = ?1) GROUP BY 1
            """)
        try rows.bind(1, peer)
        for (index, number) in [day, times.lowerBound, times.upperBound].enumerated() {
            try rows.bind(index + 2, Int64(clamping: number))
        }
        while try rows.step() { sums[Int(rows.integer(0))].add(input: Int(rows.integer(1)), output: Int(rows.integer(2))) }
        try AccountGroups.read(arrivedIn: times, user: nil, database) { (group) throws(StorageError) in
            guard group.parties.peer == peer else { return }
            try group.read(database) { record in
                guard times.contains(record.row.at) else { return }
                sums[group.parties.isServed ? 1 : 0].add(input: record.row.inputTokens, output: record.row.outputTokens)
            }
        }
        return sums
    }
}

/// Restoring lost records: the side that has lost them.
extension AccountStore {
    /// Stands in place of the API key, which only the lost record had, and marks the record as a peer's word.
    static func restoredKey(from peer: String) -> String { "restored:\(peer)" }

    /// Adds the rows that are missing here. No quota is charged for them.
    ///
    /// - Parameter rows: validated as requests between the two nodes, in the lost period.
    /// - Returns: their number, and the days of those that may be in this node's totals already.
    func restore(_ rows: [AccountRow], from peer: String, now: UInt64) throws(StorageError) -> (
        count: Int, unclearDays: Set<UInt64>
    ) {
        let me = me
        return try transaction(matching: rows) { (grouped, database) throws(StorageError) in
            let oldest = try Self.oldestRecord(database)
            var count = 0
            var unclearDays: Set<UInt64> = []
            for row in rows where !grouped.contains(row) {
                guard try Self.find(row, database) == nil else { continue }
                guard try !Self.isRecordedUnderFormerName(row, database, me: me) else { continue }
                if Int64(clamping: row.at) < oldest {
                    unclearDays.insert(row.at / AccountTables.dayMilliseconds)
                } else if row.inputTokens + row.outputTokens > Self.maxAdoptedTokens {
                    try Self.dispute(nil, row, .notInOurs, database, now: now)
                } else {
                    var restored = row.localized(to: me)
                    restored.key = Self.restoredKey(from: peer)
                    try Self.insert([AccountEntry(restored)], database, me: me)
                    try Self.set(.agreed, of: restored, database)
                    try Self.settleDispute(of: restored, database)
                    count += 1
                }
            }
            return (count, unclearDays)
        }
    }

    /// Records a dispute for each of a peer's daily sums that differs from this node's.
    func compare(_ theirs: [DailyUsage], of peer: String, now: UInt64) throws(StorageError) {
        for their in theirs {
            guard let our = try sums(of: their.day, with: peer).first(where: { $0.isServed != their.isServed }),
                (our.inputTokens, our.outputTokens) != (their.inputTokens, their.outputTokens)
            else { continue }
            let at = their.day * AccountTables.dayMilliseconds
            let rows = [our, their].map { sum in
                var row = placeholder(
                    "day \(Timestamp.text(milliseconds: at).prefix(10))", at: at, peer: peer, isServed: our.isServed)
                row.inputTokens = sum.inputTokens
                row.outputTokens = sum.outputTokens
                return row
            }
            try Self.dispute(rows[0], rows[1], .tokens, database, now: now)
        }
    }

    /// Shows among the disputes that a peer has not sent its records of a period, or ends that.
    func setUnrestored(_ isUnrestored: Bool, _ query: LostUsageQuery, of peer: String, now: UInt64) throws(StorageError) {
        let row = placeholder(
            "unknown until \(Timestamp.text(milliseconds: query.until))", at: query.since, peer: peer, isServed: false)
        if isUnrestored {
            try Self.dispute(nil, row, .notInOurs, database, now: now)
        } else {
            try Self.settleDispute(of: row, database)
        }
    }

    /// A row that stands for many requests.
    private func placeholder(_ name: String, at: UInt64, peer: String, isServed: Bool) -> AccountRow {
        AccountRow(
            requestID: name, entry: isServed ? peer : me, server: isServed ? me : peer, at: at, user: "", subject: "",
            model: "*", route: "", outcome: "", status: 0)
    }
}
