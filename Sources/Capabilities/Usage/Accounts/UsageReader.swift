import Storage

/// Runs usage queries on its own connection and thread, so that summing a million rows does not delay writes.
actor UsageReader {
    nonisolated let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database

    /// - Parameter path: a file that an `AccountStore` has open.
    init(_ path: String, thread: StorageThread) throws(StorageError) {
        database = try Database(path: path, creates: false)
        try database.execute("PRAGMA temp_store=MEMORY")
        self.thread = thread
    }

    /// The usage totals, largest first.
    func sums(_ query: UsageQuery) throws(StorageError) -> [UsageSum] {
        precondition(!query.by.isEmpty, "a usage query needs at least one dimension")
        // Use a snapshot: groups rolled up into totals meanwhile would be counted twice.
        return try database.snapshot { (database) throws(StorageError) in
            try Self.readGroups(for: query, database)
            return try Self.sums(query, database)
        }
    }

    /// Sums the grouped records of the queried days into the table `recent`.
    private static func readGroups(for query: UsageQuery, _ database: borrowing Database) throws(StorageError) {
        let day = AccountTables.dayMilliseconds
        var sums = AccountSums()
        let (first, end) = (query.since / day * day, (query.until - min(1, query.until)) / day * day + day)
        // Node hours are apportioned among all who used a model.
        let user = query.scope == .entered ? query.owner?.username : nil
        try AccountGroups.read(arrivedIn: first...max(first, end - 1), user: user, database) {
            (group) throws(StorageError) in
            try group.read(database) { record in
                let at = record.row.at
                if at >= first, at < end { sums.add(record, isInRange: at >= query.since && at < query.until) }
            }
        }
        try database.execute(AccountTables.recent)
        try sums.write(AccountTables.addRecent, database)
    }

    private static func sums(_ query: UsageQuery, _ database: borrowing Database) throws(StorageError) -> [UsageSum] {
        let day = AccountTables.dayMilliseconds
        let columns = "user, institution, key, project, model, entry, server, peer, \(AccountTables.sums)"
        let ownerFilter = query.owner == nil ? "" : "AND user = ?4 AND subject = ?5"
        let numbers = (1...query.by.count).map { "\($0)" }.joined(separator: ", ")
        let isTimed =
            query.scope == .served ? try database.integer("SELECT 1 FROM nodeTimes LIMIT 1") != nil : false
        var rows = try database.prepare(
            """
            WITH used AS (
                SELECT at / \(day) AS day, \(columns) FROM accounts WHERE at >= ?1 AND at < ?2 AND scope & ?3 \(ownerFilter)
                UNION ALL
                SELECT day, \(columns) FROM totals WHERE day >= ?1 / \(day) AND day <= (?2 - 1) / \(day) AND scope & ?3 \(ownerFilter)
                UNION ALL
                SELECT day, \(columns) FROM recent WHERE isAsked AND scope & ?3 \(ownerFilter))
                \(isTimed ? Self.paces : "")
            SELECT \(query.by.map(\.expression).joined(separator: ", ")), sum(requests), sum(failures),
                sum(inputTokens), sum(outputTokens), sum(cachedTokens), \(isTimed ? Self.nodeHours : "NULL")
            FROM used \(isTimed ? "LEFT JOIN paces USING(day, model)" : "")
            \(query.isBetweenSites ? "WHERE \(Self.betweenSites)" : "")
            GROUP BY \(numbers)
            ORDER BY sum(inputTokens) + sum(outputTokens) DESC, sum(requests) DESC, \(numbers) LIMIT ?6 OFFSET ?7
            """)
        try rows.bind(1, Int64(clamping: query.since))
        try rows.bind(2, Int64(clamping: query.until))
        try rows.bind(3, query.scope.bit)
        if let owner = query.owner {
            try rows.bind(4, owner.username)
            try rows.bind(5, owner.subject)
        }
        try rows.bind(6, Int64(max(0, query.limit)))
        try rows.bind(7, Int64(max(0, query.offset)))
        let count = query.by.count
        var found: [UsageSum] = []
        while try rows.step() {
            found.append(
                UsageSum(
                    names: (0..<count).map { rows.text($0).flatMap { $0.isEmpty ? nil : $0 } },
                    requests: Int(rows.integer(count)), failures: Int(rows.integer(count + 1)),
                    inputTokens: Int(rows.integer(count + 2)), outputTokens: Int(rows.integer(count + 3)),
                    cachedTokens: Int(rows.integer(count + 4)), nodeHours: rows.real(count + 5)))
        }
        return found
    }

    /// The rows of one request, by its ID at the entry node. Each entry node chooses its own IDs, so two may have used the same one.
    func rows(of requestID: String) throws(StorageError) -> [AccountRow] {
        try database.snapshot { (database) throws(StorageError) in
            var rows = try database.prepare(
                "SELECT \(AccountStore.reportedColumns) FROM accounts WHERE requestId = ?1 ORDER BY id LIMIT \(Self.maxRowsPerRequest)"
            )
            try rows.bind(1, requestID)
            var found: [AccountRow] = []
            while try rows.step() { found.append(AccountStore.row(rows, from: 0)) }
            return try AccountGroups.rows(of: requestID, database) + found
        }
    }

    private static let maxRowsPerRequest = 64

    private static let betweenSites =
        "server != '' AND substr(entry, 1, instr(entry, '/')) != substr(server, 1, instr(server, '/'))"

    private static let nodeHours = "sum(iif(isByRequest, requests, milliseconds) * pace)"

    /// Node hours per millisecond of response time, by day and model. A day's responses share all the time that its jobs used. If none of
    /// them took a whole millisecond, the pace is per request.
    private static let paces = """
        , busy AS (
            SELECT day, model, sum(milliseconds) AS milliseconds, sum(requests) AS requests FROM (
                SELECT at / \(AccountTables.dayMilliseconds) AS day, model, milliseconds, requests FROM accounts
                WHERE at >= ?1 / \(AccountTables.dayMilliseconds) * \(AccountTables.dayMilliseconds)
                    AND at / \(AccountTables.dayMilliseconds) <= (?2 - 1) / \(AccountTables.dayMilliseconds) AND scope & ?3
                UNION ALL
                SELECT day, model, milliseconds, requests FROM totals
                WHERE day >= ?1 / \(AccountTables.dayMilliseconds) AND day <= (?2 - 1) / \(AccountTables.dayMilliseconds) AND scope & ?3
                UNION ALL
                SELECT day, model, milliseconds, requests FROM recent WHERE scope & ?3)
            GROUP BY day, model),
        paces AS (
            SELECT day, model, busy.milliseconds = 0 AS isByRequest,
                seconds / 3600 / iif(busy.milliseconds = 0, busy.requests, busy.milliseconds) AS pace
            FROM nodeTimes JOIN busy USING(day, model))
        """
}
