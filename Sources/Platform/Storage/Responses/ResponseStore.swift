import Base

/// Stores the responses that users asked to store, in `responses.db`, limited by age and by count and size per user. Deleted content is
/// overwritten. Runs on the storage thread.
public actor ResponseStore {
    nonisolated let thread: StorageThread
    public nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    private let limits: Limits
    private var totals = UserTotals()
    /// Whether the write-ahead log may have content that was deleted, and whether a task is erasing that.
    private var hasDeletedContent = false
    private var isErasing = false

    /// Erasing waits for the disk, and a user at their limit deletes a response with each new one. So it is done at most this often.
    private static let eraseInterval = Duration.seconds(1)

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
        """,
        // A response's input is in `input` or, if that is empty, the chain of items that ends at `lastItem`.
        """
        CREATE TABLE items(
            id INTEGER PRIMARY KEY, digest BLOB NOT NULL UNIQUE, previous INTEGER, subject TEXT NOT NULL, bytes INTEGER NOT NULL,
            chainBytes INTEGER NOT NULL, json TEXT NOT NULL) STRICT;
        CREATE INDEX itemsByPrevious ON items(previous);
        CREATE INDEX itemsByUser ON items(subject, bytes);
        ALTER TABLE responses ADD COLUMN lastItem INTEGER;
        CREATE INDEX responsesByItem ON responses(lastItem);
        """,
        """
        ALTER TABLE responses ADD COLUMN sites TEXT;
        ALTER TABLE responses ADD COLUMN endUserAccount TEXT;
        """,
    ]

    /// - Parameter now: seconds since 1970.
    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    public static func open(
        _ path: String, thread: StorageThread, limits: Limits, now: UInt64
    ) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now)
        _ = try database.transaction { (database) throws(StorageError) in
            try remove(where: isExpired, "\(oldest(limits, Retention.seconds(now)))", database)
        }
        // The node may also have ended before it had erased what it deleted last.
        _ = try database.truncateLog()
        let damaged = database.damagedFile
        return Opened(store: ResponseStore(database, thread, limits), damagedFile: damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread, _ limits: Limits) {
        self.database = database
        self.thread = thread
        self.limits = limits
    }

    /// Maximum number of input items of one response.
    public static let maxItems = 200_000

    /// - Parameters:
    ///   - json: the response object.
    ///   - input: all input items, including those of earlier responses. What the user's other responses begin with is stored once.
    ///   - now: seconds since 1970.
    /// - Returns: false if storing the response would exceed a limit.
    public func save(_ response: StoredResponse, _ json: ArraySlice<UInt8>, input: BorrowedItems, now: UInt64)
        throws(StorageError)
        -> Bool
    {
        guard input.items.count <= Self.maxItems, ItemChains.size(of: input.items[...]) + json.count <= limits.bytesPerUser,
            limits.countPerUser > 0
        else { return false }
        try expire(now: now)
        let subject = response.owner.subject
        let chain = try ItemChains.plan(input.items, of: subject, in: database)
        let newBytes = chain.newBytes + json.count
        guard try usedBytes() + newBytes <= limits.bytes else { return false }
        var total = try totals.total(of: subject, in: database)
        total.add(bytes: newBytes)
        let remaining = try database.transaction { (database) throws(StorageError) in
            try Self.insert(response, json, lastItem: try ItemChains.insert(chain, into: database), database)
            return try Self.removeExcess(of: response, total: total, database, limits)
        }
        totals.set(remaining, of: subject)
        if remaining.count < total.count { eraseSoon() }
        return true
    }

    private static func insert(
        _ response: StoredResponse, _ json: ArraySlice<UInt8>, lastItem: Int64?, _ database: borrowing Database
    ) throws(StorageError) {
        var insert = try database.statement("INSERT INTO responses VALUES(?1,?2,?3,?4,?5,?6,?7,'',?8,?9,?10,?11)")
        try insert.bind(1, response.id)
        try insert.bind(2, response.owner.subject)
        try insert.bind(3, response.owner.username)
        if let proof = response.owner.proof { try insert.bind(4, proof) }
        try insert.bind(5, Int64(clamping: response.createdAt))
        // The names of data classes and sites contain no spaces.
        try insert.bind(6, response.label.classes.joined(separator: " "))
        try insert.bind(7, Int64(json.count))
        try insert.bind(8, String(decoding: json, as: UTF8.self))
        try insert.bind(9, lastItem)
        try insert.bind(10, response.label.sites?.joined(separator: " "))
        try insert.bind(11, response.owner.endUserAccount)
        try insert.run()
    }

    private func usedBytes() throws(StorageError) -> Int {
        let pages = (try database.integer("PRAGMA page_count") ?? 0) - (try database.integer("PRAGMA freelist_count") ?? 0)
        return Int(pages * (try database.integer("PRAGMA page_size") ?? 0))
    }

    /// Finds an unexpired response. The caller must check ownership.
    ///
    /// - Parameter now: seconds since 1970.
    public func find(_ id: String, now: UInt64) throws(StorageError) -> StoredResponse? {
        var row = try database.statement(
            """
            SELECT r.subject, username, proof, createdAt, dataClasses, r.bytes, lastItem, chainBytes, sites, endUserAccount
            FROM responses r LEFT JOIN items ON items.id = lastItem WHERE r.id = ?1 AND createdAt >= ?2
            """)
        try row.bind(1, id)
        try row.bind(2, Self.oldest(limits, now))
        guard try row.step() else { return nil }
        func names(_ list: String?) -> [String]? { list?.split(separator: " ").map(String.init) }
        var found = StoredResponse(
            id: id,
            owner: ResourceOwner(
                subject: row.text(0) ?? "", username: row.text(1) ?? "", proof: row.isNull(2) ? nil : row.bytes(2),
                endUserAccount: row.text(9)),
            createdAt: UInt64(max(0, row.integer(3))),
            label: DataLabel(classes: names(row.text(4)) ?? [], sites: names(row.text(8))))
        found.responseBytes = Int(row.integer(5))
        found.inputBytes = Int(row.integer(row.isNull(6) ? 5 : 7))
        return found
    }

    public enum Part: Sendable {
        /// The response object.
        case response
        /// The array of its input items, including those of earlier responses.
        case input
    }

    /// - Returns: JSON; nil if the response does not exist.
    public func read(_ part: Part, of id: String) throws(StorageError) -> [UInt8]? {
        var row = try database.statement(
            "SELECT \(part == .input ? "input" : "response"), lastItem FROM responses WHERE id = ?1")
        try row.bind(1, id)
        guard try row.step() else { return nil }
        let stored = row.bytes(0)
        return stored.isEmpty ? try ItemChains.read(endingAt: row.isNull(1) ? nil : row.integer(1), from: database) : stored
    }

    /// - Returns: false if the response does not exist.
    public func delete(_ id: String) throws(StorageError) -> Bool {
        let count = try delete(where: "id = ?1", id)
        // The deletion succeeds even if a backup is still reading the write-ahead log.
        if count > 0 { try? database.scrubDeletedData() }
        return count > 0
    }

    /// Deletes all responses of a user.
    ///
    /// - Parameter user: the subject, the user name, or an end user's account.
    /// - Returns: the number of responses deleted.
    public func purge(user: String) async throws(StorageError) -> Int {
        let count = try delete(
            where: "subject = ?1 OR username = ?1 COLLATE NOCASE OR endUserAccount = ?1 COLLATE NOCASE", user)
        try database.scrubDeletedData()
        return count
    }

    /// Deletes expired responses.
    ///
    /// - Parameter now: seconds since 1970.
    public func expire(now: UInt64) throws(StorageError) {
        _ = try delete(where: Self.isExpired, "\(Self.oldest(limits, Retention.seconds(now)))")
    }

    // MARK: Deletion

    private static let isExpired = "createdAt < CAST(?1 AS INTEGER)"

    private static func oldest(_ limits: Limits, _ now: UInt64) -> Int64 {
        Int64(clamping: now) - Int64(limits.days) * 86_400
    }

    /// Removes the oldest responses of a new one's owner, until the rest is within the limits. Call it in a transaction.
    ///
    /// - Parameter total: what the owner has stored, with the new response.
    /// - Returns: what remains of that.
    private static func removeExcess(
        of response: StoredResponse, total: UserTotals.Total, _ database: borrowing Database, _ limits: Limits
    ) throws(StorageError) -> UserTotals.Total {
        var remaining = total
        while remaining.count > limits.countPerUser || remaining.bytes > limits.bytesPerUser {
            var oldest = try database.statement(
                "SELECT id FROM responses WHERE subject = ?1 AND id != ?2 ORDER BY createdAt, rowid LIMIT 1")
            try oldest.bind(1, response.owner.subject)
            try oldest.bind(2, response.id)
            guard try oldest.step(), let id = oldest.text(0) else { break }
            oldest.reset()
            for removed in try remove(where: "id = ?1", id, database) { remaining.subtract(bytes: removed.bytes) }
        }
        return remaining
    }

    /// - Returns: the number of responses deleted.
    private func delete(where condition: String, _ value: String) throws(StorageError) -> Int {
        let removed = try database.transaction { (database) throws(StorageError) in
            try Self.remove(where: condition, value, database)
        }
        for response in removed { totals.subtract(bytes: response.bytes, of: response.subject) }
        if !removed.isEmpty { eraseSoon() }
        return removed.count
    }

    /// Removes responses, and the items that no other has. Call it in a transaction.
    ///
    /// - Returns: for each response its owner, and the bytes that went with it.
    private static func remove(where condition: String, _ value: String, _ database: borrowing Database) throws(StorageError)
        -> [(subject: String, bytes: Int)]
    {
        var rows = try database.statement("SELECT subject, bytes, lastItem FROM responses WHERE \(condition)")
        try rows.bind(1, value)
        var found: [(subject: String, bytes: Int, lastItem: Int64?)] = []
        while try rows.step() {
            found.append((rows.text(0) ?? "", Int(rows.integer(1)), rows.isNull(2) ? nil : rows.integer(2)))
        }
        guard !found.isEmpty else { return [] }
        var delete = try database.statement("DELETE FROM responses WHERE \(condition)")
        try delete.bind(1, value)
        try delete.run()
        return try found.map { (response) throws(StorageError) in
            (response.subject, response.bytes + (try ItemChains.release(endingAt: response.lastItem, in: database)))
        }
    }

    /// Truncates the write-ahead log, to remove deleted content there too. While a backup reads the log, this is tried again.
    private func eraseSoon() {
        hasDeletedContent = true
        guard !isErasing else { return }
        isErasing = true
        Task {
            while hasDeletedContent {
                hasDeletedContent = (try? database.truncateLog()) != true
                try? await Task.sleep(for: Self.eraseInterval)
            }
            isErasing = false
        }
    }
}

/// What is known of a stored response apart from its content.
public struct StoredResponse: Sendable, Equatable {
    public var id: String
    public var owner: ResourceOwner
    /// Seconds since 1970.
    public var createdAt: UInt64
    public var label: DataLabel
    /// Upper bounds on the sizes of its parts, once it is stored.
    public internal(set) var responseBytes = 0
    public internal(set) var inputBytes = 0

    public init(id: String, owner: ResourceOwner, createdAt: UInt64, label: DataLabel = DataLabel()) {
        self.id = id
        self.owner = owner
        self.createdAt = createdAt
        self.label = label
    }
}
