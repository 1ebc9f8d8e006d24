import Storage

/// The requests on whose usage this node and a peer disagree.
extension AccountStore {
    /// Maximum number of disputes stored; the oldest are deleted.
    private static let maxDisputes = 10_000

    static func dispute(
        _ ours: AccountRow?, _ theirs: AccountRow?, _ reason: AccountDispute.Reason, _ database: borrowing Database,
        now: UInt64
    ) throws(StorageError) {
        guard let row = ours ?? theirs else { return }
        if let ours { try set(.disputed, of: ours, database) }
        var insert = try database.statement(
            """
            INSERT OR REPLACE INTO disputes(
                requestId, entry, server, foundAt, reason, at, model, ourInput, ourOutput, theirInput, theirOutput)
            VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9,?10,?11)
            """)
        try bindPrimaryKey(of: row, &insert)
        try insert.bind(4, Int64(clamping: now))
        try insert.bind(5, reason.rawValue)
        try insert.bind(6, Int64(clamping: row.at))
        try insert.bind(7, row.model)
        try insert.bind(8, ours.map { Int64($0.inputTokens) })
        try insert.bind(9, ours.map { Int64($0.outputTokens) })
        try insert.bind(10, theirs.map { Int64($0.inputTokens) })
        try insert.bind(11, theirs.map { Int64($0.outputTokens) })
        try insert.run()
        try database.execute("DELETE FROM disputes WHERE id <= (SELECT max(id) FROM disputes) - \(maxDisputes)")
    }

    static func settleDispute(of row: AccountRow, _ database: borrowing Database) throws(StorageError) {
        var settled = try database.statement("DELETE FROM disputes WHERE requestId = ?1 AND entry = ?2 AND server = ?3")
        try bindPrimaryKey(of: row, &settled)
        try settled.run()
    }

    /// The stored disputes, newest first.
    func disputes(limit: Int) throws(StorageError) -> [AccountDispute] {
        var rows = try database.statement(
            """
            SELECT reason, requestId, entry, server, at, foundAt, model, ourInput, ourOutput, theirInput, theirOutput
            FROM disputes ORDER BY id DESC LIMIT ?1
            """)
        try rows.bind(1, Int64(limit))
        var found: [AccountDispute] = []
        while try rows.step() {
            guard let reason = rows.text(0).flatMap(AccountDispute.Reason.init(rawValue:)) else { continue }
            func tokens(_ column: Int) -> AccountDispute.Tokens? {
                rows.isNull(column)
                    ? nil : AccountDispute.Tokens(input: Int(rows.integer(column)), output: Int(rows.integer(column + 1)))
            }
            found.append(
                AccountDispute(
                    reason: reason, requestID: rows.text(1) ?? "", entry: rows.text(2) ?? "", server: rows.text(3) ?? "",
                    at: UInt64(clamping: rows.integer(4)), foundAt: UInt64(clamping: rows.integer(5)),
                    model: rows.text(6) ?? "", ours: tokens(7), theirs: tokens(9)))
        }
        return found
    }
}
