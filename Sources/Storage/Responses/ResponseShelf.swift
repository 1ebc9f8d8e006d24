/// Responses that users asked to be kept, in `responses.db`: each user's within a number and a size, all for some days. What is gone
/// is overwritten, not only forgotten. Lives on the storage's thread.
public actor ResponseShelf {
    nonisolated let thread: StorageThread
    public nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    private let limits: Limits

    public struct Limits: Sendable, Equatable {
        public var days: Int
        /// Of one user; the oldest make room.
        public var countPerUser: Int
        public var bytesPerUser: Int
        /// Of the whole file. Nobody's make room for another's: beyond it nothing is kept.
        public var bytes: Int

        public init(days: Int, countPerUser: Int, bytesPerUser: Int, bytes: Int) {
            self.days = days
            self.countPerUser = countPerUser
            self.bytesPerUser = bytesPerUser
            self.bytes = bytes
        }
    }

    /// What was found at the start.
    public struct Opened: Sendable {
        public let shelf: ResponseShelf
        /// Where a damaged file is now that was found in its place.
        public let damagedFile: String?
    }

    static let migrations = [
        """
        CREATE TABLE responses(
            id TEXT NOT NULL UNIQUE, subject TEXT NOT NULL, username TEXT NOT NULL, proof BLOB, createdAt INTEGER NOT NULL,
            dataClasses TEXT NOT NULL, bytes INTEGER NOT NULL, input TEXT NOT NULL, response TEXT NOT NULL) STRICT;
        CREATE INDEX responsesByUser ON responses(subject, createdAt, bytes);
        CREATE INDEX responsesByTime ON responses(createdAt);
        """
    ]

    /// - Parameter now: seconds since 1970.
    /// - Throws: where the file cannot be used at all; a damaged one is set aside.
    public static func open(
        _ path: String, thread: StorageThread, limits: Limits, now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now)
        try database.execute("PRAGMA secure_delete=ON")
        try dropOld(database, limits, now)
        let damaged = database.damagedFile
        return Opened(shelf: ResponseShelf(database, thread, limits), damagedFile: damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread, _ limits: Limits) {
        self.database = database
        self.thread = thread
        self.limits = limits
    }

    /// - Parameter now: seconds since 1970.
    /// - Returns: false where there is no room for it.
    public func keep(_ response: StoredResponse, now: UInt64) throws(StorageError) -> Bool {
        let limits = limits
        guard response.bytes <= limits.bytesPerUser, limits.countPerUser > 0 else { return false }
        try Self.dropOld(database, limits, now)
        guard try usedBytes() + response.bytes <= limits.bytes else { return false }
        try database.transaction { (database) throws(StorageError) in
            var insert = try database.prepare("INSERT INTO responses VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9)")
            try insert.bind(1, response.id)
            try insert.bind(2, response.owner.subject)
            try insert.bind(3, response.owner.username)
            if let proof = response.owner.proof { try insert.bind(4, proof) }
            try insert.bind(5, Int64(clamping: response.createdAt))
            // No class's name has a space.
            try insert.bind(6, response.dataClasses.joined(separator: " "))
            try insert.bind(7, Int64(response.bytes))
            try insert.bind(8, response.input)
            try insert.bind(9, response.response)
            try insert.run()
            var excess = try database.prepare(
                """
                DELETE FROM responses WHERE rowid IN (
                    SELECT rowid FROM (
                        SELECT rowid, row_number() OVER newest AS place, sum(bytes) OVER newest AS total
                        FROM responses WHERE subject = ?1
                        WINDOW newest AS (ORDER BY createdAt DESC, rowid DESC ROWS UNBOUNDED PRECEDING))
                    WHERE place > ?2 OR total > ?3)
                """)
            try excess.bind(1, response.owner.subject)
            try excess.bind(2, Int64(limits.countPerUser))
            try excess.bind(3, Int64(limits.bytesPerUser))
            try excess.run()
        }
        _ = try Self.forgotten(database)
        return true
    }

    private func usedBytes() throws(StorageError) -> Int {
        let pages = (try database.integer("PRAGMA page_count") ?? 0) - (try database.integer("PRAGMA freelist_count") ?? 0)
        return Int(pages * (try database.integer("PRAGMA page_size") ?? 0))
    }

    /// One that is there and not too old; whose it is, the caller checks.
    ///
    /// - Parameter now: seconds since 1970.
    public func find(_ id: String, now: UInt64) throws(StorageError) -> StoredResponse? {
        var row = try database.prepare(
            """
            SELECT subject, username, proof, createdAt, dataClasses, input, response FROM responses
            WHERE id = ?1 AND createdAt >= ?2
            """)
        try row.bind(1, id)
        try row.bind(2, Self.oldest(limits, now))
        guard try row.step() else { return nil }
        return StoredResponse(
            id: id,
            owner: KeptOwner(
                subject: row.text(0) ?? "", username: row.text(1) ?? "", proof: row.isNull(2) ? nil : row.bytes(2)),
            createdAt: UInt64(max(0, row.integer(3))),
            dataClasses: (row.text(4) ?? "").split(separator: " ").map(String.init), input: row.text(5) ?? "",
            response: row.text(6) ?? "")
    }

    /// - Returns: false where there was none.
    public func delete(_ id: String) throws(StorageError) -> Bool {
        var delete = try database.prepare("DELETE FROM responses WHERE id = ?1")
        try delete.bind(1, id)
        try delete.run()
        let count = try Self.forgotten(database)
        // The response is deleted even while a backup reads the log.
        if count > 0 { try? database.forgetDeleted() }
        return count > 0
    }

    /// Deletes all of one user.
    ///
    /// - Parameter user: the subject or the user name.
    /// - Returns: how many there were.
    public func purge(user: String) async throws(StorageError) -> Int {
        var delete = try database.prepare("DELETE FROM responses WHERE subject = ?1 OR username = ?1")
        try delete.bind(1, user)
        try delete.run()
        let count = try Self.forgotten(database)
        try database.forgetDeleted()
        return count
    }

    /// Deletes what is too old.
    ///
    /// - Parameter now: seconds since 1970.
    public func expire(now: UInt64) throws(StorageError) { try Self.dropOld(database, limits, now) }

    // MARK: Forgetting

    private static func oldest(_ limits: Limits, _ now: UInt64) -> Int64 {
        Int64(clamping: now) - Int64(limits.days) * 86_400
    }

    private static func dropOld(_ database: borrowing Database, _ limits: Limits, _ now: UInt64) throws(StorageError) {
        try database.execute("DELETE FROM responses WHERE createdAt < \(oldest(limits, now))")
        _ = try forgotten(database)
    }

    /// How many rows the last statement deleted. Where it did, their text is taken out of the write-ahead log too.
    private static func forgotten(_ database: borrowing Database) throws(StorageError) -> Int {
        let count = database.changes
        if count > 0 { try database.execute("PRAGMA wal_checkpoint(TRUNCATE)") }
        return count
    }
}
