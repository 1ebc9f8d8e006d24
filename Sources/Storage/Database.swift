import CSQLite
import Glibc

/// One connection to an SQLite file; closed with its owner. To be used by one thread at a time.
///
/// `@unchecked Sendable`: it cannot be copied, so that one owner at a time has it, and SQLite lets a connection go from
/// thread to thread as long as two never use it at once (SQLITE_OPEN_NOMUTEX; sqlite.org/threadsafe.html, multi-thread).
public struct Database: ~Copyable, @unchecked Sendable {
    private let handle: OpaquePointer
    private let kept = KeptStatements()
    public let path: String
    /// Where a damaged file is now that was found at the path; nil: none was.
    public internal(set) var damagedFile: String?

    /// Milliseconds that a statement waits for another process.
    static let busyMilliseconds: Int32 = 5000
    private static let pieceBytes: Int32 = 1200
    private static let pieces: Int32 = 100

    /// Opens a file, or makes it, as it is: `DatabaseFile.open` is what looks after it.
    ///
    /// - Parameter creates: make a file that is not there.
    init(path: String, creates: Bool = true) throws(StorageError) {
        var opened: OpaquePointer?
        let base = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_NOFOLLOW
        let flags = creates ? base | SQLITE_OPEN_CREATE : base
        let result = sqlite3_open_v2(Self.resolvingDirectory(of: path), &opened, flags, nil)
        guard let opened else { throw StorageError(.library, "no memory to open \(path)") }
        guard result == SQLITE_OK else {
            let error = Self.error(opened, result, path)
            sqlite3_close_v2(opened)
            throw error
        }
        handle = opened
        self.path = path
        // Room for the small pieces that a statement needs while it runs, so that few of them come from the heap.
        _ = mesh_sqlite_lookaside(handle, Self.pieceBytes, Self.pieces)
        sqlite3_extended_result_codes(handle, 1)
        sqlite3_busy_timeout(handle, Self.busyMilliseconds)
    }

    /// The path without links in its directories. SQLite refuses them from 3.39 on, where only the file itself must not be one.
    static func resolvingDirectory(of path: String) -> String {
        guard let slash = path.lastIndex(of: "/"), let directory = realpath(String(path[..<slash]), nil) else { return path }
        defer { free(directory) }
        return String(cString: directory) + path[slash...]
    }

    // Statements that outlive it keep it open until they end too.
    deinit { sqlite3_close_v2(handle) }

    /// Runs statements that give nothing back.
    public func execute(_ sql: String) throws(StorageError) {
        let result = sqlite3_exec(handle, sql, nil, nil, nil)
        guard result == SQLITE_OK else { throw Self.error(handle, result, path) }
    }

    /// Makes one statement ready. Values go in by `bind`, never into the text.
    public func prepare(_ sql: String) throws(StorageError) -> Statement {
        var made: OpaquePointer?
        let result = sqlite3_prepare_v2(handle, sql, -1, &made, nil)
        guard result == SQLITE_OK, let made else { throw Self.error(handle, result, path) }
        return Statement(adopting: made, path: path)
    }

    /// The same for a text that is used again and again: it is parsed once, and the statement waits here between its uses.
    public func statement(_ sql: String) throws(StorageError) -> Statement {
        if let waiting = kept.take(sql) { return Statement(adopting: waiting, path: path, keptAs: sql, in: kept) }
        var made: OpaquePointer?
        let result = sqlite3_prepare_v3(handle, sql, -1, UInt32(SQLITE_PREPARE_PERSISTENT), &made, nil)
        guard result == SQLITE_OK, let made else { throw Self.error(handle, result, path) }
        return Statement(adopting: made, path: path, keptAs: sql, in: kept)
    }

    /// Runs one statement that gives nothing back, and keeps it for the next time.
    func run(_ sql: String) throws(StorageError) {
        var statement = try statement(sql)
        try statement.run()
    }

    /// Runs `body` as a whole or not at all.
    public func transaction<Result>(
        _ body: (borrowing Database) throws(StorageError) -> Result
    ) throws(StorageError) -> Result {
        try run("BEGIN IMMEDIATE")
        do throws(StorageError) {
            let result = try body(self)
            try run("COMMIT")
            return result
        } catch {
            // What failed may have ended the transaction already.
            if sqlite3_get_autocommit(handle) == 0 { sqlite3_exec(handle, "ROLLBACK", nil, nil, nil) }
            throw error
        }
    }

    /// Reads as if nobody wrote meanwhile; nothing waits for it.
    func snapshot<Result>(_ body: (borrowing Database) throws(StorageError) -> Result) throws(StorageError) -> Result {
        try run("BEGIN")
        defer { sqlite3_exec(handle, "COMMIT", nil, nil, nil) }
        return try body(self)
    }

    /// Brings what was deleted to its end: until then it still stands in the file of changes beside this one, and in a copy that was kept
    /// for the way back to an earlier version.
    ///
    /// - Throws: `.busy` while a reader still needs the write-ahead log.
    public func forgetDeleted() throws(StorageError) {
        EarlierCopy.removeAll(of: path)
        sqlite3_busy_timeout(handle, 1000)
        defer { sqlite3_busy_timeout(handle, Self.busyMilliseconds) }
        // A blocked checkpoint is no error to SQLite: it says so in its row.
        guard try integer("PRAGMA wal_checkpoint(TRUNCATE)") == 0 else {
            throw StorageError(
                .busy, "\(path): deleted data stays in the write-ahead log until another program stops reading")
        }
    }

    /// Rows that the last statement changed.
    public var changes: Int { Int(sqlite3_changes(handle)) }

    /// The first column of the first row, as a number; nil without a row.
    func integer(_ sql: String) throws(StorageError) -> Int64? {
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
        if code == .file { DatabaseFailures.note(path) }
        return StorageError(code, "\(path): \(text)")
    }
}
