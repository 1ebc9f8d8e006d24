import CSQLite
import Glibc

/// Opens the files that a node keeps its state in.
public enum DatabaseFile {
    /// Opens a file for its owner alone (mode 0600), checks it, and brings its tables up to date. A damaged file is set aside
    /// as `PATH.damaged-TIME` and a new one begun: a node goes on without what it held rather than not at all. So is a directory that
    /// stands in its place. Before its tables are changed, a copy is kept (`EarlierCopy`).
    ///
    /// - Parameters:
    ///   - migrations: what each version adds, the first from nothing; as many as there are is the file's version.
    ///   - nowSeconds: since 1970, for the names of files that are set aside or kept.
    /// - Throws: `.file`, `.newer`, `.busy`; never `.damaged`.
    public static func open(
        _ path: String, migrations: [String], nowSeconds: UInt64
    ) throws(StorageError) -> Database {
        // On a full disk a new file stays empty, and must not look damaged at the next start.
        let isNew = access(path, F_OK) != 0
        defer { if isNew, isEmpty(path) { unlink(path) } }
        do throws(StorageError) {
            try refuseEmpty(path)
            try prepare(path)
            return try checked(path, migrations, nowSeconds)
        } catch {
            guard error.code == .damaged else { throw error }
        }
        let aside = try setAside(path, nowSeconds: nowSeconds)
        var database = try checked(path, migrations, nowSeconds)
        database.damagedFile = aside
        return database
    }

    /// SQLite would take an empty file for a new database.
    static func refuseEmpty(_ path: String) throws(StorageError) {
        if isEmpty(path) { throw StorageError(.damaged, "\(path) is empty") }
    }

    private static func isEmpty(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG && status.st_size == 0
    }

    /// Sees that the path can hold a database that nobody else reads. SQLite gives its side files the same mode.
    private static func prepare(_ path: String) throws(StorageError) {
        var status = stat()
        if lstat(path, &status) == 0 {
            switch status.st_mode & S_IFMT {
            case S_IFREG: break
            case S_IFDIR: throw StorageError(.damaged, "\(path) is a directory; a database should be there")
            default: throw StorageError(.file, "\(path) is no regular file; a database should be there")
            }
            guard status.st_mode & 0o077 != 0 else { return }
            guard chmod(path, 0o600) == 0 else { throw failure("protect", path) }
            return
        }
        let descriptor = Glibc.open(path, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw failure("make", path) }
        close(descriptor)
    }

    private static func checked(
        _ path: String, _ migrations: [String], _ nowSeconds: UInt64
    ) throws(StorageError) -> Database {
        let database = try Database(path: path)
        let found = try database.integer("PRAGMA user_version") ?? 0
        guard found >= 0 else { throw StorageError(.damaged, "\(path): its version is \(found)") }
        guard found <= migrations.count else { throw newer(path, version: found, than: migrations.count) }
        try quickCheck(database)
        // Readers and the writer do not wait for each other; a crash loses at most what the last moment wrote. What is deleted is
        // overwritten, not only given up.
        try database.execute(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=NORMAL; PRAGMA foreign_keys=ON; PRAGMA secure_delete=ON")
        if found > 0, found < migrations.count {
            try EarlierCopy.keep(database, version: Int(found), nowSeconds: nowSeconds)
        } else {
            EarlierCopy.removeOld(of: path, nowSeconds: nowSeconds)
        }
        for version in Int(found)..<migrations.count {
            try database.transaction { (database) throws(StorageError) in
                try database.execute(understood(migrations[version], by: sqlite3_libversion_number()))
                try database.execute("PRAGMA user_version=\(version + 1)")
            }
        }
        return database
    }

    /// SQLite before 3.37 (RHEL 9 has 3.34) does not know strict tables. Without the word they hold the same: this program binds what
    /// their columns say, and the word is a guard against its mistakes alone.
    static func understood(_ sql: String, by library: Int32) -> String {
        if library >= 3_037_000 { return sql }
        return sql.replacing(") STRICT, WITHOUT ROWID", with: ") WITHOUT ROWID").replacing(") STRICT", with: ")")
    }

    /// What to do about a file that this program cannot read yet.
    private static func newer(_ path: String, version: Int64, than known: Int) -> StorageError {
        let back =
            EarlierCopy.list(of: path).last(where: { $0.version <= known })
            .map { "go back to how it was before that one changed it: meshnode restore \($0.path)" }
            ?? "restore a backup (meshnode restore), or move the file away"
        return StorageError(
            .newer,
            "\(path) was written by a later version of meshnode (its version is \(version), this program's \(known)): "
                + "run that one, or \(back)")
    }

    static func quickCheck(_ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare("PRAGMA quick_check(1)")
        guard try statement.step(), statement.text(0) == "ok" else {
            throw StorageError(.damaged, "\(database.path): \(statement.text(0) ?? "it cannot be checked")")
        }
    }

    private static func setAside(_ path: String, nowSeconds: UInt64) throws(StorageError) -> String {
        var aside = "\(path).damaged-\(nowSeconds)"
        var number = 1
        while access(aside, F_OK) == 0, number < 100 {
            number += 1
            aside = "\(path).damaged-\(nowSeconds)-\(number)"
        }
        guard rename(path, aside) == 0 else { throw failure("set aside", path) }
        // They belong to the damaged file, and would spoil the new one.
        for side in ["-wal", "-shm", "-journal"] where access(path + side, F_OK) == 0 { rename(path + side, aside + side) }
        try prepare(path)
        return aside
    }

    private static func failure(_ verb: String, _ path: String) -> StorageError {
        StorageError(.file, "cannot \(verb) \(path): \(String(cString: strerror(errno)))")
    }
}
