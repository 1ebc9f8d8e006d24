import Base
import OperatingSystem
import Selection
import Storage

/// Stores the active and recent batches that this node submitted to Globus Compute, in `site-batches.db`. Runs on the storage thread.
package actor SiteBatchStore {
    nonisolated let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database

    /// How long a batch is retained after it ends.
    static let retentionDays: UInt64 = 90
    /// Maximum batches stored per user. The oldest ended batches are deleted first.
    static let maxStoredPerUser = 1000

    /// The result of adding a batch.
    enum InsertResult: Sendable, Equatable {
        case inserted
        /// The same request already added this batch.
        case alreadyExists
        /// The user has reached the limit of active batches.
        case limitReached
        /// Another active batch reads the same file.
        case duplicateInput(id: String)
    }

    static let migrations = [
        """
        CREATE TABLE batches(
            id TEXT NOT NULL UNIQUE, subject TEXT NOT NULL, username TEXT NOT NULL, proof BLOB, cluster TEXT NOT NULL,
            framework TEXT NOT NULL, model TEXT NOT NULL, inputFile TEXT NOT NULL, outputFolder TEXT, endpoint TEXT NOT NULL,
            task TEXT, secretDigest BLOB, state TEXT NOT NULL, createdAt INTEGER NOT NULL, startedAt INTEGER, endedAt INTEGER,
            progress TEXT, result TEXT, failure TEXT) STRICT;
        CREATE INDEX batchesBySubject ON batches(subject, createdAt);
        CREATE INDEX batchesByName ON batches(username, createdAt);
        CREATE INDEX batchesUnderWay ON batches(inputFile) WHERE endedAt IS NULL;
        """,
        """
        ALTER TABLE batches ADD COLUMN entry TEXT NOT NULL DEFAULT '';
        ALTER TABLE batches ADD COLUMN project TEXT;
        """,
        "ALTER TABLE batches ADD COLUMN token BLOB;",
        """
        ALTER TABLE batches ADD COLUMN key TEXT;
        ALTER TABLE batches ADD COLUMN endUserID TEXT;
        ALTER TABLE batches ADD COLUMN endUserName TEXT;
        ALTER TABLE batches ADD COLUMN endUserAccount TEXT;
        ALTER TABLE batches ADD COLUMN label TEXT;
        """,
    ]

    /// The result of opening the store.
    package struct Opened: Sendable {
        package let store: SiteBatchStore
        /// Where the previous file was moved, if it was corrupt.
        package let damagedFile: String?
    }

    /// - Parameter now: seconds since 1970.
    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    package static func open(_ path: String, thread: StorageThread, now: UInt64) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now)
        let damaged = database.damagedFile
        try database.execute(
            """
            UPDATE batches SET state = 'failed', endedAt = \(now), failure =
                'the node stopped while this was handed to Globus Compute, which may run it or not: look into the output folder '
                || 'before you send it again'
            WHERE endedAt IS NULL AND task IS NULL
            """)
        return Opened(store: SiteBatchStore(database, thread), damagedFile: damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    /// Adds a batch and deletes expired ones.
    ///
    /// - Parameters:
    ///   - maxActivePerUser: maximum active batches per user.
    ///   - elsewhere: the user's `activeInputs` at the site's other replicas.
    func add(_ batch: SiteBatch, maxActivePerUser: Int, elsewhere: [String: String] = [:]) throws(StorageError)
        -> InsertResult
    {
        try database.transaction { (database) throws(StorageError) -> InsertResult in
            var known = try database.prepare("SELECT 1 FROM batches WHERE id = ?1")
            try known.bind(1, batch.id)
            if try known.step() { return .alreadyExists }
            let active = try Self.activeInputs(of: batch.owner.subject, database).merging(elsewhere) { own, _ in own }
            if let same = active.first(where: { $0.value == batch.inputFile }) { return .duplicateInput(id: same.key) }
            guard active.count < maxActivePerUser else { return .limitReached }
            try Self.insert(batch, database)
            try Self.deleteExpired(database, batch.owner.subject, now: Retention.seconds(batch.createdAt))
            return .inserted
        }
    }

    /// The input file of each of a user's active batches, by the batch's ID.
    func activeInputs(of subject: String) throws(StorageError) -> [String: String] {
        try Self.activeInputs(of: subject, database)
    }

    private static func activeInputs(of subject: String, _ database: borrowing Database) throws(StorageError)
        -> [String: String]
    {
        var rows = try database.prepare("SELECT id, inputFile FROM batches WHERE subject = ?1 AND endedAt IS NULL")
        try rows.bind(1, subject)
        var inputs: [String: String] = [:]
        while try rows.step() { inputs[rows.text(0) ?? ""] = rows.text(1) }
        return inputs
    }

    private static func insert(_ batch: SiteBatch, _ database: borrowing Database) throws(StorageError) {
        var insert = try database.prepare(
            """
            INSERT INTO batches(id, subject, username, proof, cluster, framework, model, inputFile, outputFolder, endpoint,
                secretDigest, state, createdAt, entry, project, token, key, endUserID, endUserName, endUserAccount, label)
            VALUES(?1,?2,?3,?4,?5,?6,?7,?8,?9,?10,?11,?12,?13,?14,?15,?16,?17,?18,?19,?20,?21)
            """)
        try insert.bind(1, batch.id)
        try insert.bind(2, batch.owner.subject)
        try insert.bind(3, batch.owner.username)
        if let proof = batch.owner.proof { try insert.bind(4, proof) }
        try insert.bind(5, batch.cluster)
        try insert.bind(6, batch.framework)
        try insert.bind(7, batch.model)
        try insert.bind(8, batch.inputFile)
        try insert.bind(9, batch.outputFolder)
        try insert.bind(10, batch.endpoint)
        if let digest = batch.secretDigest { try insert.bind(11, digest) }
        try insert.bind(12, batch.state.rawValue)
        try insert.bind(13, Int64(clamping: batch.createdAt))
        try insert.bind(14, batch.entry)
        try insert.bind(15, batch.project)
        if let token = batch.token { try insert.bind(16, token) }
        try insert.bind(17, batch.key)
        try insert.bind(18, batch.endUser?.id)
        try insert.bind(19, batch.endUser?.name)
        try insert.bind(20, batch.owner.endUserAccount)
        try insert.bind(21, JSONCoding.encode(batch.label).map { String(decoding: $0, as: UTF8.self) })
        try insert.run()
    }

    private static func deleteExpired(
        _ database: borrowing Database, _ subject: String, now: UInt64
    ) throws(StorageError) {
        try database.execute("DELETE FROM batches WHERE endedAt < \(Int64(clamping: now) - Int64(retentionDays) * 86_400)")
        var excess = try database.prepare(
            """
            DELETE FROM batches WHERE endedAt IS NOT NULL AND subject = ?1 AND rowid NOT IN (
                SELECT rowid FROM batches WHERE subject = ?1 ORDER BY createdAt DESC, rowid DESC LIMIT \(maxStoredPerUser))
            """)
        try excess.bind(1, subject)
        try excess.run()
    }

    /// Deletes all batches of a user. Those still running at Globus Compute end when their next report finds no batch.
    ///
    /// - Parameter user: the subject, the user name, or an end user's account.
    /// - Returns: the number of batches deleted.
    package func purge(user: String) async throws(StorageError) -> Int {
        var delete = try database.prepare(
            "DELETE FROM batches WHERE subject = ?1 OR username = ?1 COLLATE NOCASE OR endUserAccount = ?1 COLLATE NOCASE")
        try delete.bind(1, user)
        try delete.run()
        let count = database.changes
        try database.scrubDeletedData()
        return count
    }

    // MARK: Reading

    private static let columns = """
        id, subject, username, proof, cluster, framework, model, inputFile, outputFolder, endpoint, task, secretDigest, state,
        createdAt, startedAt, endedAt, progress, result, failure, entry, project, token, key, endUserID, endUserName,
        endUserAccount, label
        """

    package func find(_ id: String) throws(StorageError) -> SiteBatch? {
        var row = try database.prepare("SELECT \(Self.columns) FROM batches WHERE id = ?1")
        try row.bind(1, id)
        return try row.step() ? Self.batch(row) : nil
    }

    /// The batches that may belong to a user, newest first. The caller must check ownership.
    package func list(subject: String, username: String, proof: [UInt8]?) throws(StorageError) -> [SiteBatch] {
        var rows = try database.prepare(
            """
            SELECT \(Self.columns) FROM batches WHERE subject = ?1 OR username = ?2 OR proof = ?3
            ORDER BY createdAt DESC, rowid DESC LIMIT \(Self.maxStoredPerUser)
            """)
        try rows.bind(1, subject)
        try rows.bind(2, username)
        if let proof { try rows.bind(3, proof) }
        return try Self.all(&rows)
    }

    /// The batches that have not ended.
    func activeBatches() throws(StorageError) -> [SiteBatch] {
        var rows = try database.prepare("SELECT \(Self.columns) FROM batches WHERE endedAt IS NULL ORDER BY createdAt")
        return try Self.all(&rows)
    }

    private static func all(_ rows: inout Statement) throws(StorageError) -> [SiteBatch] {
        var batches: [SiteBatch] = []
        while try rows.step() { batches.append(batch(rows)) }
        return batches
    }

    private static func batch(_ row: borrowing Statement) -> SiteBatch {
        func time(_ column: Int) -> UInt64? { row.isNull(column) ? nil : UInt64(max(0, row.integer(column))) }
        var batch = SiteBatch(
            id: row.text(0) ?? "",
            owner: ResourceOwner(
                subject: row.text(1) ?? "", username: row.text(2) ?? "", proof: row.isNull(3) ? nil : row.bytes(3),
                endUserAccount: row.text(25)),
            entry: row.text(19) ?? "", project: row.text(20), cluster: row.text(4) ?? "", framework: row.text(5) ?? "",
            model: row.text(6) ?? "", inputFile: row.text(7) ?? "",
            outputFolder: row.text(8), endpoint: row.text(9) ?? "", secretDigest: row.isNull(11) ? nil : row.bytes(11),
            createdAt: time(13) ?? 0)
        batch.token = row.isNull(21) ? nil : row.bytes(21)
        batch.key = row.text(22)
        if let id = row.text(23), let name = row.text(24) { batch.endUser = EndUser(id: id, name: name) }
        if let text = row.text(26), let label = JSONCoding.decode(DataLabel.self, text.utf8) { batch.label = label }
        batch.task = row.text(10)
        batch.state = row.text(12).flatMap { SiteBatch.State(rawValue: $0) } ?? .failed
        batch.startedAt = time(14)
        batch.endedAt = time(15)
        batch.progress = row.text(16)
        batch.result = row.text(17)
        batch.failure = row.text(18)
        return batch
    }

    // State transitions. Each returns false and changes nothing if the batch has ended or does not exist.

    /// Records that Globus Compute accepted the batch.
    func submitted(_ id: String, task: String) throws(StorageError) -> Bool {
        var update = try database.prepare("UPDATE batches SET task = ?2 WHERE id = ?1 AND endedAt IS NULL")
        try update.bind(1, id)
        try update.bind(2, task)
        return try changed(&update)
    }

    /// Records that the batch is running.
    ///
    /// - Parameters:
    ///   - progress: the function's progress report as JSON, if any.
    ///   - at: seconds since 1970.
    package func running(_ id: String, progress: String? = nil, at: UInt64) throws(StorageError) -> Bool {
        var update = try database.prepare(
            """
            UPDATE batches SET state = 'running', startedAt = coalesce(startedAt, ?2), progress = coalesce(?3, progress)
            WHERE id = ?1 AND endedAt IS NULL
            """)
        try update.bind(1, id)
        try update.bind(2, Int64(clamping: at))
        try update.bind(3, progress)
        return try changed(&update)
    }

    /// Records that the batch ended.
    ///
    /// - Parameters:
    ///   - result: the function's return value, as JSON.
    ///   - failure: a description of why there is no result.
    ///   - at: seconds since 1970.
    func ended(
        _ id: String, _ state: SiteBatch.State, result: String? = nil, failure: String? = nil, at: UInt64
    ) throws(StorageError) -> Bool {
        precondition(state.isFinal, "\(state) is not a terminal state")
        var update = try database.prepare(
            "UPDATE batches SET state = ?2, result = ?3, failure = ?4, endedAt = ?5 WHERE id = ?1 AND endedAt IS NULL")
        try update.bind(1, id)
        try update.bind(2, state.rawValue)
        try update.bind(3, result)
        try update.bind(4, failure)
        try update.bind(5, Int64(clamping: at))
        return try changed(&update)
    }

    private func changed(_ update: inout Statement) throws(StorageError) -> Bool {
        try update.run()
        return database.changes > 0
    }
}

/// A batch of requests in a file on a site's own file system, processed by a Globus Compute function.
package struct SiteBatch: Sendable, Equatable {
    package enum State: String, Sendable, CaseIterable, Codable {
        case pending, running, completed, failed, cancelled

        /// Whether this state is terminal.
        var isFinal: Bool { self != .pending && self != .running }
    }

    var id: String
    var owner: ResourceOwner
    /// The node where the user submitted the batch, and the project charged there, if any.
    var entry: String
    var project: String?
    /// The target, as the user specified it.
    var cluster: String
    var framework: String
    var model: String
    /// Paths at the site.
    var inputFile: String
    var outputFolder: String?
    /// UUID of the Globus Compute endpoint that runs it.
    var endpoint: String
    /// The Globus Compute task ID; nil until the batch is submitted.
    var task: String?
    /// SHA-256 of the secret that authenticates the function's reports; nil if it does not report.
    var secretDigest: [UInt8]?
    /// SHA-256 of the static token that started the batch at this node; nil for other tokens, other nodes, or rows from an earlier version.
    var token: [UInt8]?
    /// ID of the API key that started the batch at this node, if any.
    var key: String?
    /// Whom the batch counts for, if its key may name others.
    var endUser: EndUser?
    /// Decides which sites may see the batch with its paths.
    var label = DataLabel()
    var state = State.pending
    /// Seconds since 1970.
    var createdAt: UInt64
    package var startedAt: UInt64?
    var endedAt: UInt64?
    /// The function's latest progress report, as JSON.
    var progress: String?
    /// What the function returned, JSON.
    var result: String?
    /// A user-facing explanation of why there is no result.
    var failure: String?
}
