import Base
import CSQLite
import Glibc

/// Opens the databases that hold a node's state.
public enum DatabaseFile {
    /// SQLite keeps files with these suffixes beside a database.
    public static let auxiliarySuffixes = ["-wal", "-shm", "-journal"]

    /// Opens a file with mode 0600, checks its integrity and migrates its schema. A corrupt file, or a directory at the path, is moved to
    /// `PATH.damaged-TIME` and a new file is created, so that the node can still start. A backup (`MigrationBackup`) is made before migrating.
    ///
    /// - Parameters:
    ///   - migrations: the SQL for each schema version, starting from an empty database. Their count is the current version.
    ///   - nowSeconds: seconds since 1970, used to name backups and corrupt files.
    /// - Throws: `.file`, `.newer`, `.busy`; never `.damaged`.
    public static func open(
        _ path: String, migrations: [String], nowSeconds: UInt64
    ) throws(StorageError) -> Database {
        do throws(StorageError) {
            try rejectEmpty(path)
            try ensurePrivateFile(path)
            return try openAndMigrate(path, migrations, nowSeconds)
        } catch {
            guard error.code == .damaged else { throw error }
        }
        let damagedPath = try moveAside(path, nowSeconds: nowSeconds)
        var database = try openAndMigrate(path, migrations, nowSeconds)
        database.damagedFile = damagedPath
        return database
    }

    /// SQLite would treat an empty file as a new database.
    static func rejectEmpty(_ path: String) throws(StorageError) {
        if isEmpty(path) { throw StorageError(.damaged, "\(path) is empty") }
    }

    private static func isEmpty(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG && status.st_size == 0
    }

    /// Ensures that the path is a regular file that only its owner can access. SQLite gives its auxiliary files the same mode.
    private static func ensurePrivateFile(_ path: String) throws(StorageError) {
        var status = stat()
        if lstat(path, &status) == 0 {
            switch status.st_mode & S_IFMT {
            case S_IFREG: break
            case S_IFDIR: throw StorageError(.damaged, "\(path) is a directory; expected a database file")
            default: throw StorageError(.file, "\(path) is not a regular file; expected a database file")
            }
            guard status.st_mode & 0o077 != 0 else { return }
            guard chmod(path, 0o600) == 0 else { throw .fileOperation("protect", path) }
            return
        }
        try create(path)
    }

    /// The file gets its name only once it has a header. An empty file, as a crash or a full disk would leave it, counts as damaged.
    private static func create(_ path: String) throws(StorageError) {
        let draft = path + ".new"
        func removeDraft() { for suffix in [""] + auxiliarySuffixes { unlink(draft + suffix) } }
        removeDraft()
        defer { removeDraft() }
        let descriptor = Glibc.open(draft, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw .fileOperation("make", path) }
        close(descriptor)
        try writeHeader(draft)
        // SQLite would apply the log of a database that someone has removed.
        for suffix in auxiliarySuffixes { unlink(path + suffix) }
        guard rename(draft, path) == 0 else { throw .fileOperation("make", path) }
    }

    private static func writeHeader(_ path: String) throws(StorageError) {
        try Database(path: path).execute("PRAGMA journal_mode=WAL")
    }

    private static func openAndMigrate(
        _ path: String, _ migrations: [String], _ nowSeconds: UInt64
    ) throws(StorageError) -> Database {
        let database = try Database(path: path)
        let found = try database.integer("PRAGMA user_version") ?? 0
        guard found >= 0 else { throw StorageError(.damaged, "\(path): its version is \(found)") }
        guard found <= migrations.count else { throw newerSchemaError(path, version: found, than: migrations.count) }
        try quickCheck(database)
        // Readers and the writer do not block each other, and a crash loses at most the latest writes. Deleted content is overwritten, not just
        // freed.
        try database.execute(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=NORMAL; PRAGMA foreign_keys=ON; PRAGMA secure_delete=ON")
        if found > 0, found < migrations.count {
            try MigrationBackup.create(database, version: Int(found), nowSeconds: nowSeconds)
        } else {
            MigrationBackup.removeOld(of: path, nowSeconds: Retention.seconds(nowSeconds))
        }
        for version in Int(found)..<migrations.count {
            try database.transaction { (database) throws(StorageError) in
                try database.execute(compatibleSQL(migrations[version], for: sqlite3_libversion_number()))
                try database.execute("PRAGMA user_version=\(version + 1)")
            }
        }
        return database
    }

    /// Removes `STRICT` for SQLite before 3.37 (RHEL 9 has 3.34), which does not support it. The stored data is the same: values are always bound
    /// with their column's type, and `STRICT` only guards against bugs.
    static func compatibleSQL(_ sql: String, for library: Int32) -> String {
        if library >= 3_037_000 { return sql }
        return sql.replacing(") STRICT, WITHOUT ROWID", with: ") WITHOUT ROWID").replacing(") STRICT", with: ")")
    }

    /// The error, with advice, for a file whose schema is newer than this program supports.
    private static func newerSchemaError(_ path: String, version: Int64, than supported: Int) -> StorageError {
        let advice =
            MigrationBackup.list(of: path).last(where: { $0.version <= supported })
            .map { "restore the backup from before the upgrade: meshnode restore \($0.path)" }
            ?? "restore a backup (meshnode restore), or move the file away"
        return StorageError(
            .newer,
            "\(path) was written by a later version of meshnode (its version is \(version), this program's \(supported)): "
                + "run that version, or \(advice)")
    }

    static func quickCheck(_ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare("PRAGMA quick_check(1)")
        guard try statement.step(), statement.text(0) == "ok" else {
            throw StorageError(.damaged, "\(database.path): \(statement.text(0) ?? "it cannot be checked")")
        }
    }

    private static func moveAside(_ path: String, nowSeconds: UInt64) throws(StorageError) -> String {
        var damagedPath = "\(path).damaged-\(nowSeconds)"
        var number = 1
        while access(damagedPath, F_OK) == 0, number < 100 {
            number += 1
            damagedPath = "\(path).damaged-\(nowSeconds)-\(number)"
        }
        guard rename(path, damagedPath) == 0 else { throw .fileOperation("set aside", path) }
        // These belong to the corrupt file and would corrupt the new one.
        for suffix in auxiliarySuffixes where access(path + suffix, F_OK) == 0 {
            rename(path + suffix, damagedPath + suffix)
        }
        try ensurePrivateFile(path)
        return damagedPath
    }

}

/// Accepts database writes without waiting for the disk, and buffers them while the disk is full or failing.
public protocol DatabaseWriter: Sendable {
    /// The file's name in the state directory.
    var databaseName: String { get }
    /// Number of rows, or of items that will become rows, waiting to be written.
    var waitingCount: Int { get }
}

/// Counts file errors of all database connections since startup, such as a full disk or a lost file system. Used for metrics.
public enum DatabaseFailures {
    /// Keyed by file name; a node has only a few.
    private static let counts = Locked<[String: Int]>([:])

    static func record(_ path: String) {
        let name = path.split(separator: "/").last.map(String.init) ?? path
        counts.withLock { $0[name, default: 0] += 1 }
    }

    public static var all: [(file: String, count: Int)] {
        counts.withLock { $0 }.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }
}
