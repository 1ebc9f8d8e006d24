/// A node's books, in `usage.db`: the account of each request, and sums by day that outlive them. Lives on the storage's thread.
///
/// Accounts of requests that no other node had part in stand in groups (`AccountGroups`), all others in a row each.
///
/// An account is one request at one pair of nodes, the one that it came to and the one that ran it. The same again is more of it: sent
/// anew after a connection broke, or by a peer that uses an id twice. All of it has run, so all of it is added.
public actor AccountShelf {
    nonisolated let thread: StorageThread
    public nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database
    let limits: Limits
    let me: String
    var groups: AccountGroups
    /// The row of `spans` that is being written on.
    private var span: Int64

    /// How much is kept; the oldest rows become sums.
    public struct Limits: Sendable, Equatable {
        public var rows: Int
        public var rowDays: Int
        public var totals: Int
        public var totalDays: Int

        public init(rows: Int = 1_000_000, rowDays: Int = 90, totals: Int = 1_000_000, totalDays: Int = 1830) {
            self.rows = rows
            self.rowDays = rowDays
            self.totals = totals
            self.totalDays = totalDays
        }
    }

    /// What was found at the start.
    public struct Opened: Sendable {
        public let shelf: AccountShelf
        /// Where a damaged file is now that was found in its place.
        public let damagedFile: String?
    }

    /// - Parameters:
    ///   - me: this node, as rows name it.
    ///   - now: milliseconds since 1970.
    /// - Throws: where the file cannot be used at all; a damaged one is set aside.
    public static func open(
        _ path: String, me: String, thread: StorageThread, limits: Limits = Limits(), now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: AccountTables.migrations, nowSeconds: now / 1000)
        let span = try AccountSpan.begin(database, now: now)
        let damaged = database.damagedFile
        return Opened(shelf: AccountShelf(database, me, thread, limits, span), damagedFile: damaged)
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

    /// Writes some down, all or none, and makes the oldest rows sums where there are too many.
    ///
    /// - Parameters:
    ///   - now: milliseconds since 1970.
    ///   - change: to the time in which the books are whole.
    public func keep(_ rows: [AccountRow], now: UInt64, _ change: AccountSpan.Change = .extend) throws(StorageError) {
        let (me, limits, before) = (me, limits, span)
        // What is not written after all changes nothing here.
        var groups = groups
        span = try database.transaction { (database) throws(StorageError) in
            try Self.insert(try groups.keep(rows, database), database, me: me)
            try Self.sumUp(database, &groups, limits, now: now)
            switch change {
            case .none: break
            case .extend: try AccountSpan.extend(before, database, now: now)
            case .begin:
                try AccountSpan.endWithLosses(before, database)
                return try AccountSpan.begin(database, now: now)
            }
            return before
        }
        self.groups = groups
    }

    /// Notes that all that was over by now is written.
    ///
    /// - Parameter isEnd: the node stops, in order.
    public func extendSpan(now: UInt64, isEnd: Bool = false) throws(StorageError) {
        try AccountSpan.extend(span, database, now: now, isEnd: isEnd)
    }

    /// The times in which the books are whole, the latest last.
    public func spans() throws(StorageError) -> [AccountSpan] { try AccountSpan.all(database) }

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

    static func insert(
        _ rows: [AccountRow], _ database: borrowing Database, me: String
    ) throws(StorageError) {
        guard !rows.isEmpty else { return }
        var newest = try AccountGroups.newest(database)
        var insert = RowWriter(try database.statement(insertion))
        var last = (user: "", institution: "")
        for row in rows {
            newest += 1
            let server = row.server ?? ""
            let scope =
                (row.entry == me ? AccountScope.entered.bit : 0) | (server == me ? AccountScope.served.bit : 0)
            // Only what two nodes of one federation had part in is compared.
            let isShared =
                row.entry != server && !server.isEmpty && !row.isDirect && !row.entry.utf8.contains(UInt8(ascii: ":"))
                && !server.utf8.contains(UInt8(ascii: ":"))
            if row.user != last.user { last = (row.user, row.institution) }
            insert.bind(1, row.requestID)
            insert.bind(2, row.entry)
            insert.bind(3, server)
            try insert.bind(4, scope)
            try insert.bind(5, Int64(clamping: row.at))
            insert.bind(6, row.user)
            insert.bind(7, row.subject)
            insert.bind(8, last.institution)
            insert.bind(9, row.key ?? "")
            insert.bind(10, row.project ?? "")
            insert.bind(11, row.model)
            insert.bind(12, row.variant)
            insert.bind(13, row.route)
            try insert.bind(14, Int64(row.requests))
            try insert.bind(15, Int64(row.failures))
            try insert.bind(16, bounded(row.inputTokens))
            try insert.bind(17, bounded(row.outputTokens))
            try insert.bind(18, bounded(row.cachedTokens))
            try insert.bind(19, row.isEstimated ? 1 : 0)
            try insert.bind(20, row.firstTokenMilliseconds.map { Int64($0) })
            try insert.bind(21, Int64(row.milliseconds))
            insert.bind(22, row.outcome)
            try insert.bind(23, Int64(row.status))
            try insert.bind(24, isShared ? AccountState.open.rawValue : nil)
            try insert.bind(25, row.isDirect ? 1 : 0)
            try insert.bind(26, row.isContinuation ? 1 : 0)
            try insert.bind(27, newest)
            try insert.run()
        }
    }

    /// Tokens as a server told them: no number of it can make a sum overflow, or less.
    static func bounded(_ tokens: Int) -> Int64 { Int64(min(max(0, tokens), 1 << 32)) }
}
