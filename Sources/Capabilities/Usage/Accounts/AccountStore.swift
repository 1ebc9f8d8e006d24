import Base
import Routing
import Storage

/// A node's usage accounting in `usage.db`: a record per request, and daily totals that outlive the records. Runs on the storage thread.
///
/// Most records are packed into groups (`AccountGroups`). The rest get one row each, and so does a grouped record that reconciliation changes.
///
/// A record is identified by request ID, entry node and serving node. A duplicate is either a retry after a broken connection or a peer reusing
/// an ID. In both cases the work was done, so the usage is added up.
package actor AccountStore {
    nonisolated let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database
    let limits: Limits
    let me: String
    private(set) var groups: AccountGroups
    /// ID of the current row in `spans`.
    private var span: Int64

    /// Retention limits. The oldest rows are rolled up into totals.
    package struct Limits: Sendable, Equatable {
        var rows: Int
        var rowDays: Int
        var totals: Int
        var totalDays: Int

        init(rows: Int = 1_000_000, rowDays: Int = 90, totals: Int = 1_000_000, totalDays: Int = 1830) {
            self.rows = rows
            self.rowDays = rowDays
            self.totals = totals
            self.totalDays = totalDays
        }
    }

    /// The result of opening the store.
    struct Opened: Sendable {
        let store: AccountStore
        /// Where the previous file was moved, if it was corrupt.
        let damagedFile: String?
    }

    /// - Parameters:
    ///   - me: this node's name as it appears in rows.
    ///   - now: milliseconds since 1970.
    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    static func open(
        _ path: String, me: String, thread: StorageThread, limits: Limits = Limits(), now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: AccountTables.migrations, nowSeconds: now / 1000)
        let span = try AccountSpan.begin(database, now: now)
        let damaged = database.damagedFile
        return Opened(store: AccountStore(database, me, thread, limits, span), damagedFile: damaged)
    }

    private init(
        _ database: consuming Database, _ me: String, _ thread: StorageThread, _ limits: Limits, _ span: Int64
    ) {
        self.database = database
        self.me = me
        self.thread = thread
        self.limits = limits
        self.span = span
        groups = AccountGroups(me: me)
    }

    /// Writes rows atomically, and rolls up the oldest rows if there are too many.
    ///
    /// - Parameters:
    ///   - now: milliseconds since 1970.
    ///   - change: how this write affects the period for which the records are complete.
    func save(entries: [AccountEntry], now: UInt64, _ change: AccountSpan.Change = .extend) throws(StorageError) {
        let (me, limits, before) = (me, limits, span)
        span = try transaction { (groups, database) throws(StorageError) in
            try Self.insert(try groups.append(entries, database), database, me: me)
            try Self.rollUp(database, &groups, limits, now: now)
            switch change {
            case .none: break
            case .extend: try AccountSpan.extend(before, database, now: now)
            case .begin:
                try AccountSpan.endWithLosses(before, database)
                return try AccountSpan.begin(database, now: now)
            }
            return before
        }
    }

    /// Runs a transaction on a copy of `groups`, so that a failure leaves the in-memory state unchanged too.
    func transaction<Result>(_ body: (inout AccountGroups, borrowing Database) throws(StorageError) -> Result)
        throws(StorageError) -> Result
    {
        var changed = groups
        let result = try database.transaction { (database) throws(StorageError) in try body(&changed, database) }
        groups = changed
        return result
    }

    /// Records that every request finished by now has been written.
    ///
    /// - Parameter isEnd: whether the node is shutting down cleanly.
    func extendSpan(now: UInt64, isEnd: Bool = false) throws(StorageError) {
        try AccountSpan.extend(span, database, now: now, isEnd: isEnd)
    }

    /// The periods for which the records are complete, oldest first.
    func spans() throws(StorageError) -> [AccountSpan] { try AccountSpan.all(database) }

    private static let insertion = """
        INSERT INTO accounts(
            requestId, entry, server, scope, at, user, subject, institution, key, project, model, variant, route,
            requests, failures, inputTokens, outputTokens, cachedTokens, isEstimated, firstTokenMilliseconds, milliseconds,
            outcome, status, state, isDirect, isContinuation, id)
        VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9,?10,?11,?12,?13,?14,?15,?16,?17,?18,?19,?20,?21,?22,?23,?24,?25,?26,?27)
        ON CONFLICT(requestId, entry, server) DO UPDATE SET
            requests = requests + excluded.requests, failures = failures + excluded.failures,
            inputTokens = inputTokens + excluded.inputTokens, outputTokens = outputTokens + excluded.outputTokens,
            cachedTokens = cachedTokens + excluded.cachedTokens, isEstimated = max(isEstimated, excluded.isEstimated),
            milliseconds = milliseconds + excluded.milliseconds, outcome = excluded.outcome, status = excluded.status,
            state = excluded.state
        """

    static func insert(_ entries: [AccountEntry], _ database: borrowing Database, me: String) throws(StorageError) {
        guard !entries.isEmpty else { return }
        var newest = try AccountGroups.newest(database)
        var insert = try database.statement(insertion)
        var bound: AccountEntry.Labels?
        for entry in entries {
            newest += 1
            // Bindings last from one row to the next.
            if entry.labels !== bound { try bind(entry.labels, to: &insert, me: me) }
            bound = entry.labels
            try insert.bind(1, entry.id)
            try insert.bind(5, Int64(clamping: entry.at))
            try insert.bind(16, bounded(entry.tokens.input))
            try insert.bind(17, bounded(entry.tokens.output))
            try insert.bind(18, bounded(entry.tokens.cached))
            try insert.bind(19, entry.tokens.isEstimated ? 1 : 0)
            try insert.bind(20, entry.firstTokenMilliseconds.map { Int64($0) })
            try insert.bind(21, Int64(entry.milliseconds))
            try insert.bind(27, newest)
            try insert.run()
            insert.reset()
        }
    }

    private static func bind(_ labels: AccountEntry.Labels, to insert: inout Statement, me: String) throws(StorageError) {
        let row = labels.row
        let server = row.server ?? ""
        let scope = (row.entry == me ? AccountScope.entered.bit : 0) | (server == me ? AccountScope.served.bit : 0)
        try insert.bind(2, row.entry)
        try insert.bind(3, server)
        try insert.bind(4, scope)
        try insert.bind(6, row.user)
        try insert.bind(7, row.subject)
        try insert.bind(8, labels.institution)
        try insert.bind(9, row.key ?? "")
        try insert.bind(10, row.project ?? "")
        try insert.bind(11, row.model)
        try insert.bind(12, row.variant)
        try insert.bind(13, row.route)
        try insert.bind(14, Int64(row.requests))
        try insert.bind(15, Int64(row.failures))
        try insert.bind(22, row.outcome)
        try insert.bind(23, Int64(row.status))
        try insert.bind(24, row.isShared ? AccountState.open.rawValue : nil)
        try insert.bind(25, row.isDirect ? 1 : 0)
        try insert.bind(26, row.isContinuation ? 1 : 0)
    }

    /// Clamps a token count reported by a server, so that it can neither overflow nor reduce a sum.
    static func bounded(_ tokens: Int) -> Int64 { Int64(min(max(0, tokens), 1 << 32)) }
}

extension AccountStore {
    /// Rows rolled up per transaction. More would delay new writes.
    static let rollUpBatchSize = 2000
    /// A row that is not reconciled yet stays beyond the count limit, unless its peer is across a link and so may never report.
    private static let mayRollUp = "(state IS NOT 0 OR instr(peer, ':'))"
    private static let firstSurplusRow = "SELECT 1 FROM accounts WHERE id <= ?1 AND \(mayRollUp) LIMIT 1"

    /// Rolls expired rows up into totals and deletes expired totals, in a batch small enough not to delay other work.
    ///
    /// - Parameter now: milliseconds since 1970.
    /// - Returns: whether there is more to do.
    func expire(now: UInt64) throws(StorageError) -> Bool {
        let limits = limits
        return try transaction { (groups, database) throws(StorageError) in
            let count = try Self.rollUp(database, &groups, limits, now: now)
            guard count == 0 else { return true }
            let day = Int64(Retention.milliseconds(now) / AccountTables.dayMilliseconds) - Int64(limits.totalDays)
            try database.execute("DELETE FROM totals WHERE day < \(day); DELETE FROM nodeTimes WHERE day < \(day)")
            // Delete whole days: a partial day would look complete.
            try database.execute(
                "DELETE FROM totals WHERE day <= (SELECT day FROM totals ORDER BY day DESC LIMIT 1 OFFSET \(limits.totals))")
            return false
        }
    }

    /// Rolls up the oldest rows if they exceed the count or age limit.
    ///
    /// - Returns: the number of rows rolled up.
    @discardableResult
    static func rollUp(
        _ database: borrowing Database, _ groups: inout AccountGroups, _ limits: Limits, now: UInt64
    ) throws(StorageError) -> Int {
        let now = Retention.milliseconds(now)
        let span = UInt64(limits.rowDays) * AccountTables.dayMilliseconds
        let oldest = Int64(clamping: now > span ? now - span : 0)
        // IDs increase with each row, so the newest N rows are those above the highest ID minus N.
        let last = try AccountGroups.newest(database) - Int64(limits.rows)
        var count = try groups.rollUp(last: last, oldest: oldest, database)
        if try first(database, "SELECT 1 FROM accounts WHERE at < ?1 LIMIT 1", oldest) != nil {
            count += try rollUp(database, where: "at < \(oldest)", by: "at, id")
        }
        if try first(database, firstSurplusRow, last) != nil {
            count += try rollUp(database, where: "id <= \(last) AND \(mayRollUp)", by: "id")
        }
        return count
    }

    private static func rollUp(
        _ database: borrowing Database, where condition: String, by order: String
    ) throws(StorageError) -> Int {
        let selection = "id IN (SELECT id FROM accounts WHERE \(condition) ORDER BY \(order) LIMIT \(rollUpBatchSize))"
        try database.execute(AccountTables.addAccounts(where: selection))
        try database.execute("DELETE FROM accounts WHERE \(selection)")
        return database.changes
    }

    /// The integer result of a query, or nil if it returns no row. The statement is cached because it runs on every write.
    private static func first(
        _ database: borrowing Database, _ sql: String, _ value: Int64
    ) throws(StorageError) -> Int64? {
        var statement = try database.statement(sql)
        try statement.bind(1, value)
        return try statement.step() ? statement.integer(0) : nil
    }

    /// Anonymizes a user. The usage remains but is attributed to no one.
    ///
    /// - Parameter user: the user name or subject.
    /// - Returns: the number of rows and totals changed.
    func purge(user: String) throws(StorageError) -> Int {
        guard !user.isEmpty else { return 0 }
        let count = try transaction { (groups, database) throws(StorageError) in
            var count = try groups.purge(user: user, database)
            for sql in [
                "UPDATE accounts SET user = '', subject = '', key = '' WHERE user = ?1 COLLATE NOCASE OR subject = ?1",
                AccountTables.addAnonymized(where: "user = ?1 COLLATE NOCASE OR subject = ?1"),
                "DELETE FROM totals WHERE user = ?1 COLLATE NOCASE OR subject = ?1",
            ] {
                var statement = try database.prepare(sql)
                try statement.bind(1, user)
                try statement.run()
                if !sql.hasPrefix("INSERT") { count += database.changes }
            }
            return count
        }
        try database.scrubDeletedData()
        return count
    }
}

/// The time that a scheduler job has spent on one model so far.
struct JobTime: Sendable, Equatable {
    /// The scheduler's job ID.
    var job: String
    var model: String
    /// Compute nodes used for this model; fractional if several models share a node.
    var nodes: Double
    var elapsedSeconds: Int
}

/// Compute node time per model and day, which is apportioned among the model's users.
extension AccountStore {
    /// A job that has not been reported for this long is considered finished.
    private static let jobRetentionMilliseconds = 30 * AccountTables.dayMilliseconds

    /// Adds the time that jobs have used since their last report to the current day. Repeating a report has no effect. Time used before
    /// accounting began is not counted.
    ///
    /// - Parameter now: milliseconds since 1970.
    func recordJobTimes(_ times: [JobTime], now: UInt64) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in
            let startedAt = UInt64(clamping: try database.integer("SELECT min(startedAt) FROM spans") ?? 0)
            let age = Int(clamping: now > startedAt ? (now - startedAt) / 1000 : 0)
            for time in times { try Self.recordJobTime(time, age: age, now: now, database) }
            let oldest = max(Retention.milliseconds(now), Self.jobRetentionMilliseconds) - Self.jobRetentionMilliseconds
            try database.execute("DELETE FROM jobs WHERE seenAt < \(oldest)")
        }
    }

    private static func recordJobTime(
        _ time: JobTime, age: Int, now: UInt64, _ database: borrowing Database
    ) throws(StorageError) {
        var find = try database.prepare("SELECT elapsedSeconds FROM jobs WHERE id = ?1 AND model = ?2")
        try find.bind(1, time.job)
        try find.bind(2, time.model)
        let known = try find.step() ? Int(find.integer(0)) : max(0, time.elapsedSeconds - age)
        var upsert = try database.prepare(
            """
            INSERT INTO jobs VALUES(?1, ?2, ?3, ?4)
            ON CONFLICT(id, model) DO UPDATE SET
                elapsedSeconds = max(elapsedSeconds, excluded.elapsedSeconds), seenAt = excluded.seenAt
            """)
        try upsert.bind(1, time.job)
        try upsert.bind(2, time.model)
        try upsert.bind(3, Int64(time.elapsedSeconds))
        try upsert.bind(4, Int64(clamping: now))
        try upsert.run()
        let seconds = Double(max(0, time.elapsedSeconds - known)) * time.nodes
        guard seconds > 0 else { return }
        var add = try database.prepare(
            """
            INSERT INTO nodeTimes VALUES(\(now / AccountTables.dayMilliseconds), ?1, \(seconds))
            ON CONFLICT(day, model) DO UPDATE SET seconds = seconds + excluded.seconds
            """)
        try add.bind(1, time.model)
        try add.run()
    }
}
