/// How much each user has stored. Adding that up reads a row for each of their items, so it is done once and then kept current.
struct UserTotals {
    struct Total: Equatable {
        /// The number of responses, and their size with that of their items.
        var count: Int
        var bytes: Int

        /// Counts one more response.
        mutating func add(bytes added: Int) {
            count += 1
            bytes += added
        }

        /// Counts one response less.
        mutating func subtract(bytes freed: Int) {
            count -= 1
            bytes -= freed
        }
    }

    /// With more users than this, the totals are forgotten and added up again when they are needed.
    static let maxUsers = 4096

    private(set) var bySubject: [String: Total] = [:]

    func total(of subject: String, in database: borrowing Database) throws(StorageError) -> Total {
        if let known = bySubject[subject] { return known }
        var row = try database.statement(
            """
            SELECT count(*), total(bytes) + (SELECT total(bytes) FROM items WHERE subject = ?1) FROM responses WHERE subject = ?1
            """)
        try row.bind(1, subject)
        _ = try row.step()
        return Total(count: Int(row.integer(0)), bytes: Int(row.integer(1)))
    }

    /// Call this after a transaction that has stored a response.
    mutating func set(_ total: Total, of subject: String) {
        if bySubject[subject] == nil, bySubject.count >= Self.maxUsers { bySubject.removeAll() }
        bySubject[subject] = total
    }

    /// Call this for each response that another transaction has deleted. Nothing remains of a user without responses.
    mutating func subtract(bytes: Int, of subject: String) {
        bySubject[subject]?.subtract(bytes: bytes)
        if bySubject[subject]?.count == 0 { bySubject[subject] = nil }
    }
}
