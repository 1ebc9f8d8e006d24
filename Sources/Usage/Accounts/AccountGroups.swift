import Base
import Routing
import Storage

/// The table `accountGroups`. Appends records to the latest group until it is full, and reads, aggregates and purges all groups.
struct AccountGroups {
    private let me: String
    private var latest = AccountGroup()
    /// Row ID of the latest group; nil if it has not been written yet.
    private var latestID: Int64?

    init(me: String) { self.me = me }

    /// The sequence number of the newest record, grouped or not.
    static func newest(_ database: borrowing Database) throws(StorageError) -> Int64 {
        var newest = try database.statement(
            "SELECT max(ifnull((SELECT max(id) FROM accounts), 0), ifnull((SELECT max(id) FROM accountGroups), 0))")
        return try newest.step() ? newest.integer(0) : 0
    }

    /// Writes the records that `AccountGroup.takes` accepts.
    ///
    /// - Returns: the remaining records.
    mutating func keep(_ entries: [AccountEntry], _ database: borrowing Database) throws(StorageError) -> [AccountEntry] {
        guard entries.contains(where: { AccountGroup.takes($0, me: me) }) else { return entries }
        var others: [AccountEntry] = []
        var newest = try Self.newest(database)
        var isWritten = true
        for entry in entries {
            guard AccountGroup.takes(entry, me: me) else {
                others.append(entry)
                continue
            }
            if !latest.hasRoom(at: entry.at) {
                if !isWritten { try write(newest, database) }
                (latest, latestID) = (AccountGroup(), nil)
            }
            latest.append(entry)
            newest += 1
            isWritten = false
        }
        try write(newest, database)
        return others
    }

    private mutating func write(_ number: Int64, _ database: borrowing Database) throws(StorageError) {
        var write = try database.statement(
            latestID == nil
                ? "INSERT INTO accountGroups(id, since, until, accounts, node) VALUES(?1, ?2, ?3, ?4, ?5)"
                : "UPDATE accountGroups SET id = ?1, since = ?2, until = ?3, accounts = ?4 WHERE id = ?5")
        try write.bind(1, number)
        try write.bind(2, Int64(clamping: latest.since))
        try write.bind(3, Int64(clamping: latest.until))
        try write.bind(4, latest.bytes)
        if let latestID { try write.bind(5, latestID) } else { try write.bind(5, me) }
        try write.run()
        latestID = number
    }

    // MARK: Reading

    private static func read(
        _ bytes: [UInt8], node: String, _ database: borrowing Database, _ body: (AccountRow) -> Void
    ) throws(StorageError) {
        var reader = AccountGroup.Reader(bytes, node: node)
        while !reader.isAtEnd {
            guard let row = reader.next() else {
                throw StorageError(.damaged, "\(database.path): cannot decode a group of usage records")
            }
            body(row)
        }
    }

    /// Reads all records of every group that overlaps a time range.
    ///
    /// - Parameters:
    ///   - since: start of the range, in milliseconds since 1970.
    ///   - until: end of the range, inclusive.
    static func read(
        since: UInt64, until: UInt64, _ database: borrowing Database, _ body: (AccountRow) -> Void
    ) throws(StorageError) {
        var groups = try database.prepare("SELECT accounts, node FROM accountGroups WHERE until >= ?1 AND since <= ?2")
        try groups.bind(1, Int64(clamping: since))
        try groups.bind(2, Int64(clamping: until))
        while try groups.step() { try read(groups.bytes(0), node: groups.text(1) ?? "", database, body) }
    }

    /// The records of one request.
    static func rows(of requestID: String, _ database: borrowing Database) throws(StorageError) -> [AccountRow] {
        guard let number = RequestNumber(requestID) else { return [] }
        let (at, slack) = (number.milliseconds, AccountGroup.idToleranceMilliseconds)
        var found: [AccountRow] = []
        try read(since: at - min(at, slack), until: at + slack, database) {
            if $0.requestID == requestID { found.append($0) }
        }
        return found
    }

    // MARK: Retention

    /// Rolls groups up into daily totals and deletes them, at most a few thousand records per call.
    ///
    /// - Parameters:
    ///   - last: roll up groups with IDs up to this one.
    ///   - oldest: also roll up groups that end before this time, in milliseconds since 1970.
    /// - Returns: the number of records rolled up.
    mutating func rollUp(last: Int64, oldest: Int64, _ database: borrowing Database) throws(StorageError) -> Int {
        var sums = AccountSums()
        var count = 0
        let byID = "SELECT id, accounts, node FROM accountGroups WHERE id <= ?1 ORDER BY id LIMIT 1"
        let byAge = "SELECT id, accounts, node FROM accountGroups WHERE until < ?1 ORDER BY until LIMIT 1"
        for (query, limit) in [(byID, last), (byAge, oldest)] {
            while count < AccountStore.rollUpBatchSize {
                var first = try database.statement(query)
                try first.bind(1, limit)
                guard try first.step() else { break }
                let id = first.integer(0)
                try Self.read(first.bytes(1), node: first.text(2) ?? "", database) {
                    sums.add($0)
                    count += 1
                }
                first.reset()
                var delete = try database.statement("DELETE FROM accountGroups WHERE id = ?1")
                try delete.bind(1, id)
                try delete.run()
                if id == latestID { self = AccountGroups(me: me) }
            }
        }
        try sums.write(AccountTables.addTotal, database)
        return count
    }

    /// Anonymizes a user's records.
    ///
    /// - Parameter user: the user name or subject.
    /// - Returns: the number of records changed.
    mutating func purge(user: String, _ database: borrowing Database) throws(StorageError) -> Int {
        self = AccountGroups(me: me)
        var candidates = try database.prepare("SELECT id, accounts, node FROM accountGroups WHERE instr(accounts, ?1)")
        try candidates.bind(1, Array(user.utf8))
        var changed: [(id: Int64, bytes: [UInt8])] = []
        var count = 0
        while try candidates.step() {
            var group = AccountGroup()
            let before = count
            try Self.read(candidates.bytes(1), node: candidates.text(2) ?? "", database) { row in
                var row = row
                if row.user == user || row.subject == user {
                    (row.user, row.subject, row.key) = ("", "", nil)
                    count += 1
                }
                group.append(AccountEntry(row))
            }
            if count > before { changed.append((candidates.integer(0), group.bytes)) }
        }
        var update = try database.prepare("UPDATE accountGroups SET accounts = ?2 WHERE id = ?1")
        for group in changed {
            try update.bind(1, group.id)
            try update.bind(2, group.bytes)
            try update.run()
            update.reset()
        }
        return count
    }
}

/// Usage totals, keyed by every dimension that a query can group by.
struct AccountSums {
    private struct SumKey: Hashable {
        var day: UInt64
        var isAsked: Bool
        var model: String
        var user: String
        var subject: String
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
    private var last: (name: SumKey, sumIndex: Int)?

    /// - Parameter isAsked: whether the record is within the queried time range; see `AccountTables.recent`.
    mutating func add(_ row: AccountRow, isAsked: Bool = true) {
        let name = SumKey(
            day: row.at / AccountTables.dayMilliseconds, isAsked: isAsked, model: row.model, user: row.user,
            subject: row.subject, key: row.key, project: row.project, entry: row.entry, server: row.server)
        let sumIndex: Int
        if let last, last.name == name {
            sumIndex = last.sumIndex
        } else if let known = indexByKey[name] {
            sumIndex = known
        } else {
            sumIndex = sums.count
            indexByKey[name] = sumIndex
            sums.append(Sum(institution: row.institution))
        }
        last = (name, sumIndex)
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
        for (name, sumIndex) in indexByKey {
            let sum = sums[sumIndex]
            let scope = AccountScope.entered.bit | (name.server == nil ? 0 : AccountScope.served.bit)
            try insert.bind(1, Int64(name.day))
            try insert.bind(2, scope)
            let texts = [
                name.user, name.subject, sum.institution, name.key ?? "", name.project ?? "", name.model, name.entry,
                name.server ?? "",
            ]
            for (index, text) in texts.enumerated() { try insert.bind(3 + index, text) }
            let numbers = [
                sum.requests, sum.failures, sum.inputTokens, sum.outputTokens, sum.cachedTokens, sum.milliseconds,
            ]
            for (index, number) in numbers.enumerated() { try insert.bind(11 + index, Int64(number)) }
            if sql == AccountTables.addRecent { try insert.bind(17, name.isAsked ? 1 : 0) }
            try insert.run()
            insert.reset()
        }
    }
}

/// Usage records of local-only requests, packed into one value of the table `accountGroups`. An indexed row per request would cost more than the
/// rest of the request, and records are rarely read individually.
///
/// Each record is encoded as its flags, the strings that differ from the previous record, its ID, and its numbers (mostly one byte each).
struct AccountGroup {
    /// A group of this size takes no more records, so that it still fits in one database page.
    private static let fullBytes = 3500
    /// Maximum time between a group's first and last record. A record may outlive its retention period by this much.
    private static let spanMilliseconds: UInt64 = 3_600_000
    /// Maximum difference between the time in a request ID and the time of its record.
    static let idToleranceMilliseconds: UInt64 = 1000

    private(set) var bytes: [UInt8]
    /// Arrival times of the earliest and latest request, in milliseconds since 1970.
    private(set) var since = UInt64.max
    private(set) var until: UInt64 = 0
    private var texts = Texts(repeating: "")
    /// The labels that `texts` come from.
    private var labels: AccountEntry.Labels?
    private var lastAt: UInt64 = 0

    fileprivate typealias Texts = InlineArray<8, String>

    fileprivate struct Flags: OptionSet {
        let rawValue: UInt8
        static let hasServer = Self(rawValue: 1)
        static let isContinuation = Self(rawValue: 2)
        static let isEstimated = Self(rawValue: 4)
        static let hasFirstToken = Self(rawValue: 8)
        /// Exactly one request and no failures.
        static let isSingleSuccess = Self(rawValue: 16)
    }

    init() {
        bytes = []
        bytes.reserveCapacity(2 * Self.fullBytes)
    }

    /// Whether a record can be grouped: the request arrived at this node, ran nowhere else, and has an ID generated by MeshNode.
    static func takes(_ entry: AccountEntry, me: String) -> Bool {
        guard entry.labels.isLocal, entry.labels.row.entry == me, let id = entry.id.number else { return false }
        return max(id.milliseconds, entry.at) - min(id.milliseconds, entry.at) <= Self.idToleranceMilliseconds
    }

    func hasRoom(at: UInt64) -> Bool {
        bytes.isEmpty
            || bytes.count < Self.fullBytes && max(until, at) - min(since, at) < Self.spanMilliseconds
    }

    /// Appends a record that `takes` accepts.
    mutating func append(_ entry: AccountEntry) {
        guard let id = entry.id.number else { return }
        let (requests, failures) = (entry.labels.row.requests, entry.labels.row.failures)
        var flags: Flags = []
        if entry.labels.row.server != nil { flags.insert(.hasServer) }
        if entry.labels.row.isContinuation { flags.insert(.isContinuation) }
        if entry.tokens.isEstimated { flags.insert(.isEstimated) }
        if entry.firstTokenMilliseconds != nil { flags.insert(.hasFirstToken) }
        if requests == 1, failures == 0 { flags.insert(.isSingleSuccess) }
        bytes.append(flags.rawValue)
        if entry.labels === labels { bytes.append(0) } else { appendChanges(to: entry.labels) }
        withUnsafeBytes(of: (id.high.littleEndian, id.low.littleEndian)) { bytes.append(contentsOf: $0) }
        // The time is a delta from the previous record; the lowest bit is its sign.
        bytes.append(packed: entry.at >= lastAt ? (entry.at - lastAt) << 1 : (lastAt - entry.at) << 1 | 1)
        if !flags.contains(.isSingleSuccess) {
            bytes.append(packed: UInt64(clamping: requests))
            bytes.append(packed: UInt64(clamping: failures))
        }
        bytes.append(packed: UInt64(clamping: entry.tokens.input))
        bytes.append(packed: UInt64(clamping: entry.tokens.output))
        bytes.append(packed: UInt64(clamping: entry.tokens.cached))
        bytes.append(packed: UInt64(clamping: entry.milliseconds))
        bytes.append(packed: UInt64(clamping: entry.labels.row.status))
        if let milliseconds = entry.firstTokenMilliseconds { bytes.append(packed: UInt64(clamping: milliseconds)) }
        lastAt = entry.at
        since = min(since, entry.at)
        until = max(until, entry.at)
    }

    /// Appends a bit for each string that differs from the previous record, and these strings.
    private mutating func appendChanges(to next: AccountEntry.Labels) {
        let row = next.row
        let new: Texts = [
            row.user, row.subject, row.key ?? "", row.project ?? "", row.model, row.variant, row.route, row.outcome,
        ]
        var changes: UInt8 = 0
        for index in texts.indices where new[index] != texts[index] { changes |= 1 << UInt8(index) }
        bytes.append(changes)
        for index in texts.indices where changes & 1 << UInt8(index) != 0 { bytes.append(packed: new[index]) }
        (texts, labels) = (new, next)
    }

    /// Decodes a group's records in order.
    struct Reader {
        private var packed: PackedReader
        private let node: String
        private var texts = Texts(repeating: "")
        private var at: UInt64 = 0

        /// - Parameter node: the node that the records belong to.
        init(_ bytes: [UInt8], node: String) {
            packed = PackedReader(bytes)
            self.node = node
        }

        var isAtEnd: Bool { packed.isAtEnd }

        /// The next record, or nil if the data is corrupt.
        mutating func next() -> AccountRow? {
            guard let flags = packed.byte().map(Flags.init), let changes = packed.byte() else { return nil }
            for index in texts.indices where changes & 1 << UInt8(index) != 0 {
                guard let text = packed.text() else { return nil }
                texts[index] = text
            }
            guard let high = packed.word(), let low = packed.word(), let change = packed.number() else { return nil }
            at = change & 1 == 0 ? at &+ change >> 1 : at &- change >> 1
            var row = AccountRow(
                requestID: RequestNumber(high: high, low: low).text, entry: node,
                server: flags.contains(.hasServer) ? node : nil, at: at, user: texts[0], subject: texts[1],
                key: texts[2].isEmpty ? nil : texts[2], project: texts[3].isEmpty ? nil : texts[3], model: texts[4],
                variant: texts[5], route: texts[6], outcome: texts[7], status: 0)
            row.isContinuation = flags.contains(.isContinuation)
            row.isEstimated = flags.contains(.isEstimated)
            if !flags.contains(.isSingleSuccess) {
                guard let requests = count(), let failures = count() else { return nil }
                (row.requests, row.failures) = (requests, failures)
            }
            guard let input = count(), let output = count(), let cached = count(), let milliseconds = count(),
                let status = count()
            else { return nil }
            (row.inputTokens, row.outputTokens, row.cachedTokens) = (input, output, cached)
            (row.milliseconds, row.status) = (milliseconds, status)
            if flags.contains(.hasFirstToken) {
                guard let milliseconds = count() else { return nil }
                row.firstTokenMilliseconds = milliseconds
            }
            return row
        }

        /// Reads a number, clamped by `AccountStore.bounded` so that sums cannot overflow.
        private mutating func count() -> Int? { packed.number().map { Int(AccountStore.bounded(Int(clamping: $0))) } }
    }
}
