/// The latest record of each thing that a site's replicas share, in the order in which this node has learned of them. It is `replicas.db`.
///
/// Each change gets the next sequence number. A reader resumes from the last number that it has seen.
public actor RecordLog {
    public struct Page: Codable, Sendable {
        public var records: [ReplicatedRecord] = []
        /// The sequence number after which the next page begins.
        public var end: Int64
        public var hasMore = false
    }

    public static let fileName = "replicas.db"
    /// A page ends with the record that reaches one of these limits.
    static let pageRecords = 1000
    static let pageBytes = 1 << 20

    /// Maximum number of withdrawals that wait in memory for the disk.
    private static let maxUnsaved = 100_000

    private struct Key: Hashable {
        let kind: String
        let id: String

        init(_ record: ReplicatedRecord) {
            kind = record.kind
            id = record.id
        }
    }

    private static let columns = "sequence, kind, id, version, value, expires_at"
    private static let migrations = [
        """
        CREATE TABLE records (
          sequence INTEGER PRIMARY KEY AUTOINCREMENT, kind TEXT NOT NULL, id TEXT NOT NULL, version INTEGER NOT NULL, value TEXT,
          expires_at INTEGER, bucket INTEGER NOT NULL, hash INTEGER NOT NULL, is_own INTEGER NOT NULL, UNIQUE (kind, id)) STRICT;
        CREATE INDEX records_by_bucket ON records (bucket);
        CREATE INDEX records_by_expiry ON records (expires_at) WHERE expires_at IS NOT NULL;
        CREATE TABLE members (node TEXT PRIMARY KEY, seen_at INTEGER NOT NULL) STRICT;
        """
    ]

    private let thread: StorageThread
    public nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    private let maxRecords: Int
    private let wallSeconds: @Sendable () -> UInt64
    private var latestSeconds: UInt64
    /// Withdrawals that could not be written. Each is newer than its thing's record in the database.
    private var unsaved: [Key: (record: ReplicatedRecord, isOwn: Bool)] = [:]
    public private(set) var summary: RecordSummary
    public private(set) var count: Int
    /// The sequence number of the latest change.
    public private(set) var head: Int64

    /// A damaged file is set aside. The node's stores and the other replicas then fill the new one.
    ///
    /// - Parameter maxRecords: beyond it, only withdrawals and changes of known things are accepted.
    public init(
        path: String, thread: StorageThread, maxRecords: Int = 2_000_000, wallSeconds: @escaping @Sendable () -> UInt64
    ) throws(StorageError) {
        let database = try DatabaseFile.open(path, migrations: Self.migrations, nowSeconds: wallSeconds())
        (summary, count) = try Self.summarize(database)
        head = try database.integer("SELECT max(sequence) FROM records") ?? 0
        self.database = database
        self.thread = thread
        self.maxRecords = maxRecords
        self.wallSeconds = wallSeconds
        latestSeconds = wallSeconds()
    }

    private static func summarize(_ database: borrowing Database) throws(StorageError) -> (RecordSummary, count: Int) {
        var summary = RecordSummary()
        var count = 0
        var rows = try database.prepare("SELECT hash, bucket FROM records")
        while try rows.step() {
            summary.toggle(hash: rows.integer(0), bucket: Int(rows.integer(1)))
            count += 1
        }
        return (summary, count)
    }

    // MARK: Changes

    /// Records changes that were made at this node.
    public func publish(_ records: [ReplicatedRecord]) throws(StorageError) { try merge(records, isOwn: true) }

    /// Records a new value of something that is only ever overwritten. It wins over all values that this node has seen.
    public func overwrite(kind: String, id: String, value: String) throws(StorageError) {
        let known = try record(kind: kind, id: id)?.version ?? 0
        let version = max(min(known, .max - 1) + 1, Int64(clamping: wallSeconds()))
        try publish([ReplicatedRecord(kind: kind, id: id, version: version, value: value)])
    }

    /// Takes in another replica's records.
    public func merge(_ records: [ReplicatedRecord]) throws(StorageError) {
        // While a withdrawal is unsaved, it comes back with each comparison of the logs.
        try merge(unsaved.isEmpty ? records : records.filter(isNews), isOwn: false)
    }

    private func isNews(_ record: ReplicatedRecord) -> Bool {
        let known = unsaved[Key(record)]?.record ?? (try? self.record(kind: record.kind, id: record.id))
        return known.map { $0 < record } ?? true
    }

    /// Tries again to write the withdrawals that are only in memory.
    public func saveWithdrawals() throws(StorageError) { if !unsaved.isEmpty { try write([], isOwn: false) } }

    /// The withdrawals that are only in memory.
    public func unsavedWithdrawals(onlyOwn: Bool = false) -> [ReplicatedRecord] {
        unsaved.values.filter { $0.isOwn || !onlyOwn }.map(\.record)
    }

    private func merge(_ records: [ReplicatedRecord], isOwn: Bool) throws(StorageError) {
        if !records.isEmpty { try write(records, isOwn: isOwn) }
    }

    private func write(_ records: [ReplicatedRecord], isOwn: Bool) throws(StorageError) {
        let now = wallSeconds()
        let current = records.filter { now < $0.expiresAt ?? .max }
        do throws(StorageError) {
            try change { () throws(StorageError) in
                for held in unsaved.values { try keepIfGreater(held.record, isOwn: held.isOwn) }
                for record in current { try keepIfGreater(record, isOwn: isOwn) }
            }
            unsaved = [:]
        } catch {
            for record in current where record.isWithdrawal { hold(record, isOwn: isOwn) }
            throw error
        }
    }

    private func hold(_ record: ReplicatedRecord, isOwn: Bool) {
        guard unsaved.count < Self.maxUnsaved, isNews(record) else { return }
        unsaved[Key(record)] = (record, isOwn)
    }

    private func keepIfGreater(_ record: ReplicatedRecord, isOwn: Bool) throws(StorageError) {
        let known = try self.record(kind: record.kind, id: record.id)
        if let known, known >= record { return }
        guard known != nil || record.isWithdrawal || count < maxRecords else {
            throw StorageError(.constraint, "the site's replicas share \(count) records, which is the limit")
        }
        let (bucket, hash) = (record.bucket, record.hash)
        var insert = try database.statement("INSERT OR REPLACE INTO records VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)")
        try insert.bind(1, record.kind)
        try insert.bind(2, record.id)
        try insert.bind(3, record.version)
        try insert.bind(4, record.value)
        try insert.bind(5, record.expiresAt.map { Int64(clamping: $0) })
        try insert.bind(6, Int64(bucket))
        try insert.bind(7, hash)
        try insert.bind(8, Int64(isOwn ? 1 : 0))
        try insert.run()
        head = database.lastRowID
        summary.toggle(hash: hash, bucket: bucket)
        if let known { summary.toggle(hash: known.hash, bucket: bucket) } else { count += 1 }
    }

    /// Whether the clock has been set back since the last call. Records may then have been dropped that have not expired after all.
    public func noticeEarlierClock() -> Bool {
        let now = wallSeconds()
        defer { latestSeconds = now }
        return now < latestSeconds
    }

    /// Forgets the records that have expired.
    public func prune() throws(StorageError) {
        let now = Int64(clamping: wallSeconds())
        var expired: [(hash: Int64, bucket: Int)] = []
        var rows = try database.statement("SELECT hash, bucket FROM records WHERE expires_at <= ?")
        try rows.bind(1, now)
        while try rows.step() { expired.append((rows.integer(0), Int(rows.integer(1)))) }
        guard !expired.isEmpty else { return }
        try database.execute("DELETE FROM records WHERE expires_at <= \(now)")
        for (hash, bucket) in expired { summary.toggle(hash: hash, bucket: bucket) }
        count -= expired.count
    }

    /// One transaction, which also covers what is kept in memory.
    private func change(_ body: () throws(StorageError) -> Void) throws(StorageError) {
        let before = (summary, count, head)
        do throws(StorageError) { try database.transaction { (_) throws(StorageError) in try body() } } catch {
            (summary, count, head) = before
            throw error
        }
    }

    public func scrubDeletedData() throws(StorageError) { try database.scrubDeletedData() }

    // MARK: Reading

    public func record(kind: String, id: String) throws(StorageError) -> ReplicatedRecord? {
        var rows = try database.statement("SELECT \(Self.columns) FROM records WHERE kind = ? AND id = ?")
        try rows.bind(1, kind)
        try rows.bind(2, id)
        return try rows.step() ? Self.record(in: rows) : nil
    }

    public func records(kind: String, ids: [String]) throws(StorageError) -> [ReplicatedRecord] {
        try ids.map { (id) throws(StorageError) in try record(kind: kind, id: id) }.compactMap(\.self)
    }

    /// By ID.
    public func versions(kind: String) throws(StorageError) -> [String: (version: Int64, isRemoval: Bool)] {
        var rows = try database.statement("SELECT id, version, value IS NULL FROM records WHERE kind = ?")
        try rows.bind(1, kind)
        var versions: [String: (version: Int64, isRemoval: Bool)] = [:]
        while try rows.step() { versions[rows.text(0) ?? ""] = (rows.integer(1), rows.integer(2) != 0) }
        return versions
    }

    /// - Parameter onlyOwn: leaves out what other replicas have sent.
    public func changes(after sequence: Int64, onlyOwn: Bool = false) throws(StorageError) -> Page {
        try page(after: sequence, where: onlyOwn ? "is_own" : "1")
    }

    public func records(in buckets: [Int], after sequence: Int64) throws(StorageError) -> Page {
        let list = buckets.prefix(ReplicatedRecord.bucketCount).map { "\($0)" }.joined(separator: ",")
        // With many buckets, their index would have each page sort nearly all records.
        let column = buckets.count > Self.maxIndexedBuckets ? "+bucket" : "bucket"
        return try page(after: sequence, where: "\(column) IN (\(list))")
    }

    private static let maxIndexedBuckets = 16

    private func page(after sequence: Int64, where condition: String) throws(StorageError) -> Page {
        var page = Page(end: sequence)
        guard sequence < head else { return page }
        var rows = try database.prepare(
            "SELECT \(Self.columns) FROM records WHERE sequence > ? AND \(condition) ORDER BY sequence")
        try rows.bind(1, sequence)
        var bytes = 0
        while !page.hasMore, try rows.step() {
            let stored = Self.record(in: rows)
            let record = unsaved.isEmpty ? stored : unsaved[Key(stored)]?.record ?? stored
            page.records.append(record)
            page.end = rows.integer(0)
            bytes += record.value?.utf8.count ?? 0
            page.hasMore = page.records.count >= Self.pageRecords || bytes >= Self.pageBytes
        }
        if !page.hasMore { page.end = head }
        return page
    }

    private static func record(in row: borrowing Statement) -> ReplicatedRecord {
        ReplicatedRecord(
            kind: row.text(1) ?? "", id: row.text(2) ?? "", version: row.integer(3), value: row.text(4),
            expiresAt: row.isNull(5) ? nil : UInt64(clamping: row.integer(5)))
    }

    // MARK: Members

    /// When each other replica was last seen, in seconds since 1970, by the name of its node.
    public func members() throws(StorageError) -> [String: UInt64] {
        var rows = try database.prepare("SELECT node, seen_at FROM members")
        var members: [String: UInt64] = [:]
        while try rows.step() { members[rows.text(0) ?? ""] = UInt64(clamping: rows.integer(1)) }
        return members
    }

    public func save(members: [String: UInt64]) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in
            try database.execute("DELETE FROM members")
            for (node, seenAt) in members {
                var insert = try database.statement("INSERT INTO members VALUES (?, ?)")
                try insert.bind(1, node)
                try insert.bind(2, Int64(clamping: seenAt))
                try insert.run()
            }
        }
    }
}
