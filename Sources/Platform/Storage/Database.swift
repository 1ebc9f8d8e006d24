import Base
import CSQLite
import Glibc

/// A connection to an SQLite file, closed on deinit. Use it from one thread at a time.
///
/// `@unchecked Sendable`: the type is noncopyable, so it has one owner at a time, and SQLite allows a connection to move between threads as long
/// as two never use it at once (SQLITE_OPEN_NOMUTEX; sqlite.org/threadsafe.html, multi-thread).
public struct Database: ~Copyable, @unchecked Sendable {
    private let handle: OpaquePointer
    private let statementCache = StatementCache()
    public let path: String
    /// Where the previous file at this path was moved if it was corrupt; otherwise nil.
    public internal(set) var damagedFile: String?

    /// How long a statement waits for another process's lock.
    static let busyMilliseconds: Int32 = 5000
    private static let lookasideSlotBytes: Int32 = 1200
    private static let lookasideSlots: Int32 = 100

    /// Opens or creates a file without checks or migrations; `DatabaseFile.open` does those.
    ///
    /// - Parameter creates: whether to create a missing file.
    public init(path: String, creates: Bool = true) throws(StorageError) {
        var opened: OpaquePointer?
        let base = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_NOFOLLOW
        let flags = creates ? base | SQLITE_OPEN_CREATE : base
        let result = sqlite3_open_v2(Self.resolvingDirectory(of: path), &opened, flags, nil)
        guard let opened else { throw StorageError(.library, "out of memory while opening \(path)") }
        guard result == SQLITE_OK else {
            let error = Self.error(opened, result, path)
            sqlite3_close_v2(opened)
            throw error
        }
        handle = opened
        self.path = path
        // Lookaside memory serves a statement's small allocations, so that few of them use the heap.
        _ = mesh_sqlite_lookaside(handle, Self.lookasideSlotBytes, Self.lookasideSlots)
        sqlite3_extended_result_codes(handle, 1)
        sqlite3_busy_timeout(handle, Self.busyMilliseconds)
    }

    /// The path with symbolic links in its directories resolved. SQLite 3.39 and later reject those too, although only the file itself must not
    /// be a link.
    static func resolvingDirectory(of path: String) -> String {
        guard let slash = path.lastIndex(of: "/"), let directory = realpath(String(path[..<slash]), nil) else { return path }
        defer { free(directory) }
        return String(cString: directory) + path[slash...]
    }

    // The connection stays open until any remaining statements are finalized.
    deinit { sqlite3_close_v2(handle) }

    /// Runs statements that return no rows.
    public func execute(_ sql: String) throws(StorageError) {
        let result = sqlite3_exec(handle, sql, nil, nil, nil)
        guard result == SQLITE_OK else { throw Self.error(handle, result, path) }
    }

    /// Prepares a statement. Pass values with `bind`, never in the SQL text.
    public func prepare(_ sql: String) throws(StorageError) -> Statement {
        var created: OpaquePointer?
        let result = sqlite3_prepare_v2(handle, sql, -1, &created, nil)
        guard result == SQLITE_OK, let created else { throw Self.error(handle, result, path) }
        return Statement(adopting: created, path: path)
    }

    /// Like `prepare`, but caches the statement, so that frequently used SQL is parsed only once.
    public func statement(_ sql: String) throws(StorageError) -> Statement {
        if let cached = statementCache.take(sql) {
            return Statement(adopting: cached, path: path, cacheKey: sql, in: statementCache)
        }
        var created: OpaquePointer?
        let result = sqlite3_prepare_v3(handle, sql, -1, UInt32(SQLITE_PREPARE_PERSISTENT), &created, nil)
        guard result == SQLITE_OK, let created else { throw Self.error(handle, result, path) }
        return Statement(adopting: created, path: path, cacheKey: sql, in: statementCache)
    }

    /// Runs a cached statement that returns no rows.
    func run(_ sql: String) throws(StorageError) {
        var statement = try statement(sql)
        try statement.run()
    }

    /// Runs `body` in a transaction, which is rolled back if it throws.
    public func transaction<Result>(
        _ body: (borrowing Database) throws(StorageError) -> Result
    ) throws(StorageError) -> Result {
        try run("BEGIN IMMEDIATE")
        do throws(StorageError) {
            let result = try body(self)
            try run("COMMIT")
            return result
        } catch {
            // The failure may already have rolled back the transaction.
            if sqlite3_get_autocommit(handle) == 0 { sqlite3_exec(handle, "ROLLBACK", nil, nil, nil) }
            throw error
        }
    }

    /// Runs `body` on a consistent snapshot without blocking writers.
    public func snapshot<Result>(_ body: (borrowing Database) throws(StorageError) -> Result) throws(StorageError) -> Result
    {
        try run("BEGIN")
        defer { sqlite3_exec(handle, "COMMIT", nil, nil, nil) }
        return try body(self)
    }

    /// Erases deleted data from the places where it remains: the write-ahead log and pre-migration backups.
    ///
    /// - Throws: `.busy` while a reader still needs the write-ahead log.
    public func scrubDeletedData() throws(StorageError) {
        MigrationBackup.removeAll(of: path)
        guard try truncateLog(waitMilliseconds: 1000) else {
            throw StorageError(
                .busy, "\(path): deleted data stays in the write-ahead log until another program stops reading")
        }
    }

    /// Moves the write-ahead log's content into the file, and empties the log.
    ///
    /// - Returns: false if a reader still needs the log after this wait.
    func truncateLog(waitMilliseconds: Int32 = 0) throws(StorageError) -> Bool {
        sqlite3_busy_timeout(handle, waitMilliseconds)
        defer { sqlite3_busy_timeout(handle, Self.busyMilliseconds) }
        // SQLite reports a blocked checkpoint in the result row, not as an error.
        return try integer("PRAGMA wal_checkpoint(TRUNCATE)") == 0
    }

    /// Rows that the last statement changed.
    public var changes: Int { Int(sqlite3_changes(handle)) }

    /// The row ID of the latest insertion.
    var lastRowID: Int64 { sqlite3_last_insert_rowid(handle) }

    /// The first column of the first row, as a number; nil without a row.
    public func integer(_ sql: String) throws(StorageError) -> Int64? {
        var statement = try prepare(sql)
        return try statement.step() ? statement.integer(0) : nil
    }

    static func error(_ handle: OpaquePointer?, _ result: Int32, _ path: String) -> StorageError {
        let text = handle.flatMap { sqlite3_errmsg($0) }.map { String(cString: $0) } ?? "error \(result)"
        let code: StorageError.Code
        switch result & 0xff {
        case SQLITE_CORRUPT, SQLITE_NOTADB: code = .damaged
        case SQLITE_BUSY, SQLITE_LOCKED: code = .busy
        case SQLITE_CONSTRAINT: code = .constraint
        case SQLITE_CANTOPEN, SQLITE_PERM, SQLITE_READONLY, SQLITE_IOERR, SQLITE_FULL: code = .file
        default: code = .library
        }
        if code == .file { DatabaseFailures.record(path) }
        return StorageError(code, "\(path): \(text)")
    }
}

/// A prepared statement. On deinit it is finalized or returned to the cache. As in SQLite, parameters count from 1 and columns from 0.
public struct Statement: ~Copyable {
    private let handle: OpaquePointer
    private let path: String
    private let sql: String
    private let statementCache: StatementCache?

    /// Takes ownership of a statement handle.
    ///
    /// - Parameters:
    ///   - sql: the SQL text, if the statement is to be cached.
    ///   - statementCache: the cache to return it to; if nil, it is finalized.
    init(adopting handle: OpaquePointer, path: String, cacheKey sql: String = "", in statementCache: StatementCache? = nil) {
        self.handle = handle
        self.path = path
        self.sql = sql
        self.statementCache = statementCache
    }

    deinit { if let statementCache { statementCache.put(handle, sql) } else { sqlite3_finalize(handle) } }

    // MARK: Binding

    /// Binds a string; nil binds NULL.
    public mutating func bind(_ index: Int, _ text: String?) throws(StorageError) {
        guard let text else { return try check(sqlite3_bind_null(handle, Int32(index))) }
        try check(sqlite3_bind_text(handle, Int32(index), text, Int32(text.utf8.count), mesh_sqlite_transient()))
    }

    public mutating func bind(_ index: Int, _ id: RequestID) throws(StorageError) {
        guard id.number != nil else { return try bind(index, id.description) }
        let result = id.withBytes {
            sqlite3_bind_text(
                handle, Int32(index), $0.baseAddress?.assumingMemoryBound(to: CChar.self), Int32($0.count),
                mesh_sqlite_transient())
        }
        try check(result)
    }

    /// Binds an integer; nil binds NULL.
    public mutating func bind(_ index: Int, _ integer: Int64?) throws(StorageError) {
        guard let integer else { return try check(sqlite3_bind_null(handle, Int32(index))) }
        try check(sqlite3_bind_int64(handle, Int32(index), integer))
    }

    /// Binds a blob, never NULL.
    public mutating func bind(_ index: Int, _ bytes: [UInt8]) throws(StorageError) {
        // An empty array may have no pointer, which SQLite would bind as NULL.
        guard !bytes.isEmpty else { return try check(sqlite3_bind_zeroblob(handle, Int32(index), 0)) }
        let result = bytes.withUnsafeBytes {
            sqlite3_bind_blob(handle, Int32(index), $0.baseAddress, Int32($0.count), mesh_sqlite_transient())
        }
        try check(result)
    }

    /// Binds UTF-8 text without copying it. The bytes must stay valid until the statement has run.
    mutating func bind(_ index: Int, borrowing text: UnsafeRawBufferPointer) throws(StorageError) {
        try check(
            sqlite3_bind_text(
                handle, Int32(index), text.baseAddress?.assumingMemoryBound(to: CChar.self), Int32(text.count), nil))
    }

    // MARK: Execution

    /// Advances to the next row; returns false if there is none.
    public mutating func step() throws(StorageError) -> Bool {
        let result = sqlite3_step(handle)
        switch result {
        case SQLITE_ROW: return true
        case SQLITE_DONE: return false
        default:
            throw Database.error(sqlite3_db_handle(handle), result, path)
        }
    }

    /// Runs the statement to completion, ignoring any rows.
    public mutating func run() throws(StorageError) { while try step() {} }

    /// Resets the statement for another run, keeping its bindings.
    public mutating func reset() { sqlite3_reset(handle) }

    // MARK: Column values

    public func integer(_ column: Int) -> Int64 { sqlite3_column_int64(handle, Int32(column)) }

    /// nil for NULL.
    public func real(_ column: Int) -> Double? { isNull(column) ? nil : sqlite3_column_double(handle, Int32(column)) }

    public func isNull(_ column: Int) -> Bool { sqlite3_column_type(handle, Int32(column)) == SQLITE_NULL }

    /// nil for NULL.
    public func text(_ column: Int) -> String? {
        guard let bytes = sqlite3_column_text(handle, Int32(column)) else { return nil }
        let count = Int(sqlite3_column_bytes(handle, Int32(column)))
        return String(decoding: UnsafeBufferPointer(start: bytes, count: count), as: UTF8.self)
    }

    public func bytes(_ column: Int) -> [UInt8] { Array(borrowedBytes(column)) }

    /// Valid until the next step.
    func borrowedBytes(_ column: Int) -> UnsafeRawBufferPointer {
        let bytes = sqlite3_column_blob(handle, Int32(column))
        return UnsafeRawBufferPointer(
            start: bytes, count: bytes == nil ? 0 : Int(sqlite3_column_bytes(handle, Int32(column))))
    }

    private func check(_ result: Int32) throws(StorageError) {
        guard result == SQLITE_OK else { throw Database.error(sqlite3_db_handle(handle), result, path) }
    }
}

/// Caches the prepared statements of one database. Use it only on the thread that owns the database.
final class StatementCache {
    private static let limit = 64

    private var cached: [(sql: String, handle: OpaquePointer)] = []

    deinit { for statement in cached { sqlite3_finalize(statement.handle) } }

    /// Removes and returns the cached statement for `sql`, if any.
    func take(_ sql: String) -> OpaquePointer? {
        guard
            let index = cached.indices.last(where: {
                cached[$0].sql.utf8.count == sql.utf8.count && cached[$0].sql == sql
            })
        else { return nil }
        return cached.remove(at: index).handle
    }

    func put(_ handle: OpaquePointer, _ sql: String) {
        sqlite3_reset(handle)
        // Bindings hold users' names.
        sqlite3_clear_bindings(handle)
        guard cached.count < Self.limit else {
            sqlite3_finalize(handle)
            return
        }
        cached.append((sql, handle))
    }
}
