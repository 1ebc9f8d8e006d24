import Base
import Storage

/// Persists receipts in `receipts.db`, limited by count, size and age. Runs on the storage thread.
package actor ReceiptStore {
    nonisolated let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database
    private let limits: Limits
    /// Count and total size of the stored receipts.
    private var totals: Totals

    /// Retention limits. The oldest receipts are deleted first.
    package struct Limits: Sendable, Equatable {
        var count: Int
        /// Total size of the receipts' JSON. The file is somewhat larger.
        var bytes: Int
        var days: Int

        init(count: Int = 20_000, bytes: Int = 256 << 20, days: Int = 30) {
            self.count = count
            self.bytes = bytes
            self.days = days
        }
    }

    /// A receipt and its searchable fields.
    struct Row: Sendable, Equatable {
        var id: UInt64
        var requestID: String
        /// Milliseconds since 1970.
        var at: UInt64
        var model: String
        /// The sites that were attempted.
        var sites: [String]
        var reason: String?
        /// The first word of the outcome.
        var outcome: String
        /// The whole receipt as JSON. Lists omit its `decision` member.
        var json: String
    }

    /// The result of opening the store.
    struct Opened: Sendable {
        let store: ReceiptStore
        /// The highest stored ID; 0 if the store is empty.
        let lastID: UInt64
        /// Where the previous file was moved, if it was corrupt.
        let damagedFile: String?
    }

    struct Totals {
        var count: Int64 = 0
        var bytes: Int64 = 0
    }

    static let migrations = [
        """
        CREATE TABLE receipts(
            id INTEGER PRIMARY KEY, requestId TEXT NOT NULL, at INTEGER NOT NULL, model TEXT NOT NULL, sites TEXT NOT NULL,
            reason TEXT, outcome TEXT NOT NULL, bytes INTEGER NOT NULL, receipt TEXT NOT NULL) STRICT;
        CREATE INDEX receiptsByRequest ON receipts(requestId);
        CREATE INDEX receiptsByTime ON receipts(at, bytes);
        """,
        // Up to 0.5, the reason of an attempt could be a server's words. Only the word before the colon stays.
        """
        UPDATE receipts SET receipt = json_replace(receipt, '$.outcome', outcome, '$.decision.steps', json((
            SELECT json_group_array(json_replace(value, '$.ended',
                substr(json_extract(value, '$.ended'), 1, instr(json_extract(value, '$.ended') || ':', ':') - 1)))
            FROM json_each(receipt, '$.decision.steps'))))
        WHERE json_valid(receipt) AND json_extract(receipt, '$.tries') > 0
            AND (instr(receipt, '"failed: ') OR instr(receipt, '"interrupted: ') OR instr(receipt, '"retried: '));
        UPDATE receipts SET bytes = length(CAST(receipt AS BLOB)) WHERE bytes != length(CAST(receipt AS BLOB));
        """,
    ]

    /// - Parameter now: milliseconds since 1970.
    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    static func open(
        _ path: String, thread: StorageThread, limits: Limits = Limits(), now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now / 1000)
        var totals = try count(database)
        // Apply lowered limits immediately.
        try trim(database, &totals, limits, now: now)
        let last = UInt64(max(0, try database.integer("SELECT max(id) FROM receipts") ?? 0))
        let damaged = database.damagedFile
        return Opened(
            store: ReceiptStore(database, thread, limits, totals), lastID: last, damagedFile: damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread, _ limits: Limits, _ totals: Totals) {
        self.database = database
        self.thread = thread
        self.limits = limits
        self.totals = totals
    }

    /// Writes receipts atomically, then enforces the retention limits.
    ///
    /// - Parameter now: milliseconds since 1970.
    func save(_ rows: [Row], now: UInt64) throws(StorageError) {
        let limits = limits
        let before = totals
        totals = try database.transaction { (database) throws(StorageError) in
            var totals = before
            var insert = try database.prepare("INSERT OR IGNORE INTO receipts VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9)")
            for row in rows {
                try insert.bind(1, Int64(clamping: row.id))
                try insert.bind(2, row.requestID)
                try insert.bind(3, Int64(clamping: row.at))
                try insert.bind(4, row.model)
                // Site names contain no spaces.
                try insert.bind(5, " " + row.sites.joined(separator: " ") + " ")
                try insert.bind(6, row.reason)
                try insert.bind(7, row.outcome)
                try insert.bind(8, Int64(row.json.utf8.count))
                try insert.bind(9, row.json)
                try insert.run()
                insert.reset()
                guard database.changes > 0 else { continue }
                totals.count += 1
                totals.bytes += Int64(row.json.utf8.count)
            }
            try Self.trim(database, &totals, limits, now: now)
            return totals
        }
    }

    // MARK: Retention

    private static func count(
        _ database: borrowing Database, where condition: String = "TRUE"
    ) throws(StorageError) -> Totals {
        var sums = try database.prepare("SELECT count(*), ifnull(sum(bytes), 0) FROM receipts WHERE \(condition)")
        guard try sums.step() else { return Totals() }
        return Totals(count: sums.integer(0), bytes: sums.integer(1))
    }

    private static func trim(
        _ database: borrowing Database, _ totals: inout Totals, _ limits: Limits, now: UInt64
    ) throws(StorageError) {
        let now = Retention.milliseconds(now)
        let span = UInt64(max(0, limits.days)) * 86_400_000
        let tooOld = "at < \(Int64(clamping: now > span ? now - span : 0))"
        let old = try count(database, where: tooOld)
        if old.count > 0 {
            try database.execute("DELETE FROM receipts WHERE \(tooOld)")
            totals.count -= old.count
            totals.bytes -= old.bytes
        }
        guard totals.count > Int64(limits.count) || totals.bytes > Int64(limits.bytes) else { return }
        var through: Int64?
        do {
            var oldest = try database.prepare("SELECT id, bytes FROM receipts ORDER BY id")
            while totals.count > Int64(limits.count) || totals.bytes > Int64(limits.bytes), try oldest.step() {
                through = oldest.integer(0)
                totals.count -= 1
                totals.bytes -= oldest.integer(1)
            }
        }
        if let through { try database.execute("DELETE FROM receipts WHERE id <= \(through)") }
    }

    /// Deletes all receipts of a user.
    ///
    /// - Parameter user: the user name as it appears in receipts.
    /// - Returns: the IDs of the deleted receipts.
    func purge(user: String, ignoringCase: Bool = true) throws(StorageError) -> [UInt64] {
        let isUsers = "json_extract(receipt, '$.user') = ?1" + (ignoringCase ? " COLLATE NOCASE" : "")
        let ids = try database.transaction { (database) throws(StorageError) in
            var find = try database.prepare("SELECT id FROM receipts WHERE \(isUsers)")
            try find.bind(1, user)
            var ids: [UInt64] = []
            while try find.step() { ids.append(UInt64(clamping: find.integer(0))) }
            var delete = try database.prepare("DELETE FROM receipts WHERE \(isUsers)")
            try delete.bind(1, user)
            try delete.run()
            return ids
        }
        totals = try Self.count(database)
        try database.scrubDeletedData()
        return ids
    }

    // MARK: Reading

    /// Criteria for listing receipts. A nil field matches everything.
    struct Filter: Codable, Sendable, Equatable {
        var model: String?
        /// A site that was attempted.
        var site: String?
        var reason: String?
        /// The first word of the outcome.
        var outcome: String?
        /// Milliseconds since 1970.
        var since: UInt64?
        /// Match only IDs below this one.
        var below: UInt64?
    }

    /// Newest first, as JSON, each without its `decision`.
    func list(_ filter: Filter, limit: Int) throws(StorageError) -> [String] {
        var rows = try database.prepare(
            """
            SELECT json_remove(receipt, '$.decision') FROM receipts
            WHERE id < ifnull(?1, 9223372036854775807) AND at >= ifnull(?2, 0) AND (?3 IS NULL OR model = ?3)
            AND (?4 IS NULL OR instr(sites, ?4)) AND (?5 IS NULL OR reason = ?5) AND (?6 IS NULL OR outcome = ?6)
            ORDER BY id DESC LIMIT ?7
            """)
        try rows.bind(1, filter.below.map { Int64(clamping: $0) })
        try rows.bind(2, filter.since.map { Int64(clamping: $0) })
        try rows.bind(3, filter.model)
        try rows.bind(4, filter.site.map { " \($0) " })
        try rows.bind(5, filter.reason)
        try rows.bind(6, filter.outcome)
        try rows.bind(7, Int64(max(0, limit)))
        var found: [String] = []
        while try rows.step() { found.append(rows.text(0) ?? "") }
        return found
    }

    /// The whole receipt as JSON; nil if it is not stored.
    func find(id: UInt64) throws(StorageError) -> String? {
        var row = try database.prepare("SELECT receipt FROM receipts WHERE id = ?1")
        try row.bind(1, Int64(clamping: id))
        return try row.step() ? row.text(0) : nil
    }

    func find(requestID: String) throws(StorageError) -> String? {
        var row = try database.prepare("SELECT receipt FROM receipts WHERE requestId = ?1 ORDER BY id DESC LIMIT 1")
        try row.bind(1, requestID)
        return try row.step() ? row.text(0) : nil
    }

}
