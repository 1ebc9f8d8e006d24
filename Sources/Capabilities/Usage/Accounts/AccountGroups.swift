import Base
import Storage

/// A row of the table `accountGroups`.
struct StoredGroup {
    static let columns = "id, accounts, node, peer, isServed, open"

    let id: Int64
    var bytes: [UInt8]
    let parties: AccountGroup.Parties
    var openCount: Int

    /// - Parameter found: a result row with `columns`.
    init(_ found: borrowing Statement) {
        (id, bytes, openCount) = (found.integer(0), found.bytes(1), Int(found.integer(5)))
        parties = AccountGroup.Parties(node: found.text(2) ?? "", peer: found.text(3) ?? "", isServed: found.integer(4) != 0)
    }

    /// Decodes the records, except those that were moved to `accounts`.
    func read(_ database: borrowing Database, _ body: (AccountGroup.Record) -> Void) throws(StorageError) {
        var reader = AccountGroup.Reader(bytes, of: parties)
        while !reader.isAtEnd {
            guard let record = reader.next() else {
                throw StorageError(.damaged, "\(database.path): cannot decode a group of usage records")
            }
            if record.state != .moved { body(record) }
        }
    }
}

/// The table `accountGroups`. Appends each record to the latest group of its parties until that is full, and reads, aggregates and purges all
/// groups.
struct AccountGroups {
    private struct Latest {
        let parties: AccountGroup.Parties
        var group = AccountGroup()
        /// Its row ID; nil if it has not been written yet.
        var id: Int64?
        /// The sequence number of its last record, if that is not written yet.
        var unwritten: Int64?
    }

    /// Maximum number of groups that stay in memory between two writes.
    static let maxLatestGroups = 256

    private let me: String
    private var latest: [Latest] = []

    init(me: String) { self.me = me }

    var latestCount: Int { latest.count }

    /// The sequence number of the newest record, grouped or not.
    static func newest(_ database: borrowing Database) throws(StorageError) -> Int64 {
        var newest = try database.statement(
            "SELECT max(ifnull((SELECT max(id) FROM accounts), 0), ifnull((SELECT max(id) FROM accountGroups), 0))")
        return try newest.step() ? newest.integer(0) : 0
    }

    /// Writes the records that can be grouped.
    ///
    /// - Returns: the remaining records.
    mutating func append(_ entries: [AccountEntry], _ database: borrowing Database) throws(StorageError) -> [AccountEntry] {
        var others: [AccountEntry] = []
        var newest = try Self.newest(database)
        var labels: AccountEntry.Labels?
        var indexOfLabels: Int?
        for entry in entries {
            if entry.labels !== labels {
                labels = entry.labels
                indexOfLabels = AccountGroup.Parties(grouping: entry.labels.row, me: me).map { index(of: $0) }
            }
            guard let index = indexOfLabels, AccountGroup.hasUsableID(entry) else {
                others.append(entry)
                continue
            }
            if !latest[index].group.hasRoom(at: entry.at) {
                try write(index, database)
                latest[index] = Latest(parties: latest[index].parties)
            }
            let isOpen = latest[index].parties.isShared
            latest[index].group.append(entry, isOpen: isOpen)
            newest += 1
            latest[index].unwritten = newest
        }
        for index in latest.indices { try write(index, database) }
        if latest.count > Self.maxLatestGroups { latest = [] }
        return others
    }

    private mutating func index(of parties: AccountGroup.Parties) -> Int {
        if let known = latest.indices.first(where: { latest[$0].parties == parties }) { return known }
        latest.append(Latest(parties: parties))
        return latest.count - 1
    }

    private static let insertion = """
        INSERT INTO accountGroups(id, since, until, accounts, open, idsSince, idsUntil, node, peer, isServed)
        VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9,?10)
        """
    private static let replacement =
        "UPDATE accountGroups SET id = ?1, since = ?2, until = ?3, accounts = ?4, open = ?5, idsSince = ?6, idsUntil = ?7 WHERE id = ?8"

    private mutating func write(_ index: Int, _ database: borrowing Database) throws(StorageError) {
        guard let number = latest[index].unwritten else { return }
        let (parties, group, id) = (latest[index].parties, latest[index].group, latest[index].id)
        var write = try database.statement(id == nil ? Self.insertion : Self.replacement)
        try write.bind(1, number)
        try write.bind(2, Int64(clamping: group.since))
        try write.bind(3, Int64(clamping: group.until))
        try write.bind(4, group.bytes)
        try write.bind(5, Int64(group.openCount))
        try write.bind(6, Int64(clamping: group.idsSince))
        try write.bind(7, Int64(clamping: group.idsUntil))
        if let id {
            try write.bind(8, id)
        } else {
            try write.bind(8, parties.node)
            try write.bind(9, parties.peer)
            try write.bind(10, parties.isServed ? 1 : 0)
        }
        try write.run()
        (latest[index].id, latest[index].unwritten) = (number, nil)
    }

    /// Writes a group back. If it is still being appended to, only the states of its records may have changed.
    mutating func update(_ group: StoredGroup, _ database: borrowing Database) throws(StorageError) {
        var update = try database.statement("UPDATE accountGroups SET accounts = ?2, open = ?3 WHERE id = ?1")
        try update.bind(1, group.id)
        try update.bind(2, group.bytes)
        try update.bind(3, Int64(group.openCount))
        try update.run()
        if let index = latest.firstIndex(where: { $0.id == group.id }) {
            latest[index].group.adoptStates(of: group.bytes, openCount: group.openCount)
        }
    }

    // MARK: Reading

    private static let overlapping = """
        SELECT \(StoredGroup.columns) FROM accountGroups WHERE until BETWEEN ?1 AND ?2 + \(AccountGroup.spanMilliseconds) AND since <= ?2
        """
    private static let byArrival = overlapping + " AND (?3 IS NULL OR instr(accounts, ?3))"
    private static let byID =
        overlapping + " AND ifnull(idsUntil >= ?3 AND idsSince <= ?4, true) AND (?5 IS NULL OR peer = ?5)"

    /// Reads the groups that may have requests which arrived in a time range.
    ///
    /// - Parameters:
    ///   - times: milliseconds since 1970.
    ///   - user: skip the groups that cannot have a record with this user name.
    static func read(
        arrivedIn times: ClosedRange<UInt64>, user: String?, _ database: borrowing Database,
        _ body: (StoredGroup) throws(StorageError) -> Void
    ) throws(StorageError) {
        var groups = try database.statement(byArrival)
        try groups.bind(1, Int64(clamping: times.lowerBound))
        try groups.bind(2, Int64(clamping: times.upperBound))
        if let user, !user.isEmpty { try groups.bind(3, Array(user.utf8)) }
        while try groups.step() { try body(StoredGroup(groups)) }
    }

    /// Reads the groups that may have IDs from a time range.
    ///
    /// - Parameter peer: read only the groups with this peer.
    static func read(
        idsIn times: ClosedRange<UInt64>, peer: String? = nil, _ database: borrowing Database,
        _ body: (StoredGroup) throws(StorageError) -> Void
    ) throws(StorageError) {
        // The times in IDs have 48 bits.
        let (first, last, slack) = (
            Int64(times.lowerBound), Int64(times.upperBound), Int64(AccountGroup.idToleranceMilliseconds)
        )
        var groups = try database.statement(byID)
        for (index, time) in [first - slack, last + slack, first, last].enumerated() { try groups.bind(index + 1, time) }
        try groups.bind(5, peer)
        while try groups.step() { try body(StoredGroup(groups)) }
    }

    /// The records of one request, without its API key.
    static func rows(of requestID: String, _ database: borrowing Database) throws(StorageError) -> [AccountRow] {
        guard let number = RequestNumber(requestID) else { return [] }
        var found: [AccountRow] = []
        try read(idsIn: number.milliseconds...number.milliseconds, database) { (group) throws(StorageError) in
            try group.read(database) { if $0.number == number { found.append($0.row.withoutKey) } }
        }
        return found
    }

    // MARK: Retention

    private static let firstByID =
        "SELECT \(StoredGroup.columns) FROM accountGroups WHERE id <= ?1 AND open = 0 ORDER BY id LIMIT 1"
    private static let firstByAge =
        "SELECT \(StoredGroup.columns) FROM accountGroups WHERE until < ?1 ORDER BY until LIMIT 1"

    /// Rolls groups up into daily totals and deletes them, at most a few thousand records per call.
    ///
    /// - Parameters:
    ///   - last: roll up groups with IDs up to this one, once they are reconciled.
    ///   - oldest: also roll up groups that end before this time, in milliseconds since 1970.
    /// - Returns: the number of records rolled up.
    mutating func rollUp(last: Int64, oldest: Int64, _ database: borrowing Database) throws(StorageError) -> Int {
        var sums = AccountSums()
        var count = 0
        for (query, limit) in [(Self.firstByID, last), (Self.firstByAge, oldest)] {
            while count < AccountStore.rollUpBatchSize {
                var first = try database.statement(query)
                try first.bind(1, limit)
                guard try first.step() else { break }
                let group = StoredGroup(first)
                first.reset()
                try group.read(database) {
                    sums.add($0)
                    count += 1
                }
                var delete = try database.statement("DELETE FROM accountGroups WHERE id = ?1")
                try delete.bind(1, group.id)
                try delete.run()
                latest.removeAll { $0.id == group.id }
            }
        }
        try sums.write(AccountTables.addTotal, database)
        return count
    }

    /// Anonymizes a user's records, and drops what remains of moved ones.
    ///
    /// - Parameter user: the user name or subject.
    /// - Returns: the number of records changed.
    mutating func purge(user: String, _ database: borrowing Database) throws(StorageError) -> Int {
        latest = []
        var candidates = try database.prepare(
            "SELECT \(StoredGroup.columns) FROM accountGroups WHERE instr(CAST(lower(accounts) AS BLOB), CAST(lower(?1) AS BLOB))"
        )
        try candidates.bind(1, user)
        var changed: [StoredGroup] = []
        var count = 0
        while try candidates.step() {
            var stored = StoredGroup(candidates)
            var group = AccountGroup()
            try stored.read(database) { record in
                var record = record
                if record.row.user.lowercased() == user.lowercased() || record.row.subject == user {
                    record.formerInstitution = record.row.institution
                    (record.row.user, record.row.subject, record.row.key) = ("", "", nil)
                    count += 1
                }
                group.append(record.entry, isOpen: record.state == .open)
            }
            stored.bytes = group.bytes
            changed.append(stored)
        }
        for group in changed { try update(group, database) }
        return count
    }
}

/// Usage totals, keyed by every dimension that a query can group by.
struct AccountSums {
    private struct SumKey: Hashable {
        var day: UInt64
        var isInRange: Bool
        var scope: Int64
        var model: String
        var user: String
        var subject: String
        var formerInstitution: String?
        var key: String?
        var project: String?
        var entry: String
        var server: String?
    }

    private struct Sum {
        var institution: String
        var requests = 0
        var failures = 0
        var inputTokens = 0
        var outputTokens = 0
        var cachedTokens = 0
        var milliseconds = 0
    }

    private var sums: [Sum] = []
    private var indexByKey: [SumKey: Int] = [:]
    /// The most recently used key: consecutive records often share it.
    private var last: (key: SumKey, sumIndex: Int)?

    /// - Parameter isInRange: whether the record is within the queried time range; see `AccountTables.recent`.
    mutating func add(_ record: AccountGroup.Record, isInRange: Bool = true) {
        let row = record.row
        let key = SumKey(
            day: row.at / AccountTables.dayMilliseconds, isInRange: isInRange, scope: record.scope, model: row.model,
            user: row.user,
            subject: row.subject, formerInstitution: record.formerInstitution, key: row.key, project: row.project,
            entry: row.entry, server: row.server)
        let sumIndex: Int
        if let last, last.key == key {
            sumIndex = last.sumIndex
        } else if let known = indexByKey[key] {
            sumIndex = known
        } else {
            sumIndex = sums.count
            indexByKey[key] = sumIndex
            sums.append(Sum(institution: record.formerInstitution ?? row.institution))
        }
        last = (key, sumIndex)
        sums[sumIndex].requests += row.requests
        sums[sumIndex].failures += row.failures
        sums[sumIndex].inputTokens += row.inputTokens
        sums[sumIndex].outputTokens += row.outputTokens
        sums[sumIndex].cachedTokens += row.cachedTokens
        sums[sumIndex].milliseconds += row.milliseconds
    }

    /// - Parameter sql: `AccountTables.addTotal` or `addRecent`.
    func write(_ sql: String, _ database: borrowing Database) throws(StorageError) {
        guard !sums.isEmpty else { return }
        var insert = try database.statement(sql)
        for (key, sumIndex) in indexByKey {
            let sum = sums[sumIndex]
            try insert.bind(1, Int64(key.day))
            try insert.bind(2, key.scope)
            let texts = [
                key.user, key.subject, sum.institution, key.key ?? "", key.project ?? "", key.model, key.entry,
                key.server ?? "",
            ]
            for (index, text) in texts.enumerated() { try insert.bind(3 + index, text) }
            let numbers = [
                sum.requests, sum.failures, sum.inputTokens, sum.outputTokens, sum.cachedTokens, sum.milliseconds,
            ]
            for (index, number) in numbers.enumerated() { try insert.bind(11 + index, Int64(number)) }
            if sql == AccountTables.addRecent { try insert.bind(17, key.isInRange ? 1 : 0) }
            try insert.run()
            insert.reset()
        }
    }
}
