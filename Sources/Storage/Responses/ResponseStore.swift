/// Stores the responses that users asked to store, in `responses.db`, limited by age and by count and size per user. Deleted content is
/// overwritten. Runs on the storage thread.
public actor ResponseStore {
    nonisolated let thread: StorageThread
    public nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    private let limits: Limits

    public struct Limits: Sendable, Equatable {
        public var days: Int
        /// Per-user limits. A user's oldest responses are deleted first.
        public var countPerUser: Int
        public var bytesPerUser: Int
        /// Maximum size of the whole file. At this limit new responses are not stored; other users' responses are never evicted.
        public var bytes: Int

        public init(days: Int, countPerUser: Int, bytesPerUser: Int, bytes: Int) {
            self.days = days
            self.countPerUser = countPerUser
            self.bytesPerUser = bytesPerUser
            self.bytes = bytes
        }
    }

    /// The result of opening the store.
    public struct Opened: Sendable {
        public let store: ResponseStore
        /// Where the previous file was moved, if it was corrupt.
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
    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    public static func open(
        _ path: String, thread: StorageThread, limits: Limits, now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now)
        try database.execute("PRAGMA secure_delete=ON")
        try deleteExpired(database, limits, now)
        let damaged = database.damagedFile
        return Opened(store: ResponseStore(database, thread, limits), damagedFile: damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread, _ limits: Limits) {
        self.database = database
        self.thread = thread
        self.limits = limits
    }

    /// - Parameter now: seconds since 1970.
    /// - Returns: false if storing the response would exceed a limit.
    public func save(_ response: StoredResponse, now: UInt64) throws(StorageError) -> Bool {
        let limits = limits
        guard response.bytes <= limits.bytesPerUser, limits.countPerUser > 0 else { return false }
        try Self.deleteExpired(database, limits, now)
        guard try usedBytes() + response.bytes <= limits.bytes else { return false }
        try database.transaction { (database) throws(StorageError) in
            var insert = try database.prepare("INSERT INTO responses VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9)")
            try insert.bind(1, response.id)
            try insert.bind(2, response.owner.subject)
            try insert.bind(3, response.owner.username)
            if let proof = response.owner.proof { try insert.bind(4, proof) }
            try insert.bind(5, Int64(clamping: response.createdAt))
            // Data class names contain no spaces.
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
        _ = try Self.checkpointAfterDelete(database)
        return true
    }

    private func usedBytes() throws(StorageError) -> Int {
        let pages = (try database.integer("PRAGMA page_count") ?? 0) - (try database.integer("PRAGMA freelist_count") ?? 0)
        return Int(pages * (try database.integer("PRAGMA page_size") ?? 0))
    }

    /// Finds an unexpired response. The caller must check ownership.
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
            owner: ResourceOwner(
                subject: row.text(0) ?? "", username: row.text(1) ?? "", proof: row.isNull(2) ? nil : row.bytes(2)),
            createdAt: UInt64(max(0, row.integer(3))),
            dataClasses: (row.text(4) ?? "").split(separator: " ").map(String.init), input: row.text(5) ?? "",
            response: row.text(6) ?? "")
    }

    /// - Returns: false if the response does not exist.
    public func delete(_ id: String) throws(StorageError) -> Bool {
        var delete = try database.prepare("DELETE FROM responses WHERE id = ?1")
        try delete.bind(1, id)
        try delete.run()
        let count = try Self.checkpointAfterDelete(database)
        // The deletion succeeds even if a backup is still reading the write-ahead log.
        if count > 0 { try? database.scrubDeletedData() }
        return count > 0
    }

    /// Deletes all responses of a user.
    ///
    /// - Parameter user: the subject or the user name.
    /// - Returns: the number of responses deleted.
    public func purge(user: String) async throws(StorageError) -> Int {
        var delete = try database.prepare("DELETE FROM responses WHERE subject = ?1 OR username = ?1")
        try delete.bind(1, user)
        try delete.run()
        let count = try Self.checkpointAfterDelete(database)
        try database.scrubDeletedData()
        return count
    }

    /// Deletes expired responses.
    ///
    /// - Parameter now: seconds since 1970.
    public func expire(now: UInt64) throws(StorageError) { try Self.deleteExpired(database, limits, now) }

    // MARK: Deletion

    private static func oldest(_ limits: Limits, _ now: UInt64) -> Int64 {
        Int64(clamping: now) - Int64(limits.days) * 86_400
    }

    private static func deleteExpired(_ database: borrowing Database, _ limits: Limits, _ now: UInt64) throws(StorageError) {
        try database.execute("DELETE FROM responses WHERE createdAt < \(oldest(limits, now))")
        _ = try checkpointAfterDelete(database)
    }

    /// Returns the number of rows that the last statement deleted. If there were any, truncates the write-ahead log to remove their content there
    /// too.
    private static func checkpointAfterDelete(_ database: borrowing Database) throws(StorageError) -> Int {
        let count = database.changes
        if count > 0 { try database.execute("PRAGMA wal_checkpoint(TRUNCATE)") }
        return count
    }
}

/// A response that the user asked to store, with its full input.
public struct StoredResponse: Sendable, Equatable {
    public var id: String
    public var owner: ResourceOwner
    /// Seconds since 1970.
    public var createdAt: UInt64
    /// The data classification labels of the content.
    public var dataClasses: [String]
    /// The input items as a JSON array, including those of earlier responses.
    public var input: String
    /// The response object, JSON.
    public var response: String

    public init(
        id: String, owner: ResourceOwner, createdAt: UInt64, dataClasses: [String] = [], input: String, response: String
    ) {
        self.id = id
        self.owner = owner
        self.createdAt = createdAt
        self.dataClasses = dataClasses
        self.input = input
        self.response = response
    }

    var bytes: Int { input.utf8.count + response.utf8.count }
}

/// The user who owns a stored resource.
public struct ResourceOwner: Codable, Sendable, Equatable {
    public var subject: String
    public var username: String
    /// Proves a static token holder's ownership at another site; nil for other users, whose identity is sufficient.
    public var proof: [UInt8]?

    public init(subject: String, username: String, proof: [UInt8]? = nil) {
        self.subject = subject
        self.username = username
        self.proof = proof
    }
}
