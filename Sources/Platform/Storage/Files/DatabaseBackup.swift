import Glibc

/// A copy of a database made before a schema migration and stored next to it, to allow a downgrade.
///
/// `keys.db.version1-1766083678` is schema version 1 of `keys.db`, copied at that Unix time. Only the newest copy is retained, for `retentionSeconds`.
public struct MigrationBackup: Sendable, Equatable {
    public let path: String
    /// Path of the database that was copied.
    public let original: String
    public let version: Int
    /// Seconds since 1970.
    public let createdAt: UInt64

    public static let retentionSeconds: UInt64 = 30 * 86_400

    /// Fails if the file name is not that of a migration backup.
    public init?(path: String) {
        guard let mark = path.ranges(of: ".version").last else { return nil }
        let numbers = path[mark.upperBound...].split(separator: "-", omittingEmptySubsequences: false)
        guard numbers.count == 2, let version = Int(numbers[0]), version > 0, let createdAt = UInt64(numbers[1]) else {
            return nil
        }
        self.path = path
        original = String(path[..<mark.lowerBound])
        self.version = version
        self.createdAt = createdAt
    }

    private init(of original: String, version: Int, createdAt: UInt64) {
        path = "\(original).version\(version)-\(createdAt)"
        self.original = original
        self.version = version
        self.createdAt = createdAt
    }

    /// The backups of a database, oldest first.
    static func list(of original: String) -> [MigrationBackup] {
        let directory = original.lastIndex(of: "/").map { String(original[...$0]) } ?? ""
        let prefix = "\(original.dropFirst(directory.count)).version"
        return DirectoryNames.all(in: directory.isEmpty ? "." : directory).filter { $0.hasPrefix(prefix) }
            .compactMap { MigrationBackup(path: directory + $0) }.sorted { $0.createdAt < $1.createdAt }
    }

    /// Backs up a database that is about to be migrated, replacing all earlier backups.
    static func create(
        _ database: borrowing Database, version: Int, nowSeconds: UInt64
    ) throws(StorageError) {
        let earlier = list(of: database.path)
        let copy = MigrationBackup(of: database.path, version: version, createdAt: nowSeconds)
        // An interrupted upgrade may have left this file. Older backups stay until the copy is complete.
        unlink(copy.path)
        do throws(StorageError) { try database.copy(to: copy.path) } catch {
            throw StorageError(
                error.code,
                "\(database.path) needs a migration for this version of meshnode, but the backup failed: \(error.message)"
            )
        }
        for old in earlier where old != copy { unlink(old.path) }
    }

    static func removeOld(of original: String, nowSeconds: UInt64) {
        guard nowSeconds > retentionSeconds else { return }
        for copy in list(of: original) where copy.createdAt < nowSeconds - retentionSeconds { unlink(copy.path) }
    }

    /// Deletes all backups, because data deleted from a database must not survive in them.
    static func removeAll(of original: String) { for copy in list(of: original) { unlink(copy.path) } }
}

extension Database {
    /// Writes a snapshot of the database to a new file with mode 0600. Other connections may keep writing, and deleted data is not copied.
    ///
    /// - Throws: `.file` if the target exists or the disk is full. No partial copy remains.
    func copy(to target: String) throws(StorageError) {
        let descriptor = open(target, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else {
            throw StorageError(.file, "cannot create \(target): \(String(cString: strerror(errno)))")
        }
        defer { close(descriptor) }
        do throws(StorageError) {
            var statement = try prepare("VACUUM INTO ?1")
            try statement.bind(1, Self.resolvingDirectory(of: target))
            try statement.run()
            // SQLite does not sync the copy itself.
            guard fsync(descriptor) == 0 else {
                throw StorageError(.file, "cannot write \(target): \(String(cString: strerror(errno)))")
            }
        } catch {
            unlink(target)
            throw error
        }
    }

    private func attach(_ other: String, as name: String) throws(StorageError) {
        var statement = try prepare("ATTACH ?1 AS \(name)")
        try statement.bind(1, Self.resolvingDirectory(of: other))
        try statement.run()
    }

    /// Runs statements in one transaction, with another database attached as `present`.
    fileprivate func amend(from other: String, _ statements: [String]) throws(StorageError) {
        try execute("PRAGMA secure_delete=ON")
        try attach(other, as: "present")
        try transaction { (database) throws(StorageError) in
            for statement in statements { try database.execute(statement) }
        }
    }
}

extension DatabaseFile {
    /// Copies a database, which another process may be using, to a new file.
    public static func copy(_ path: String, to target: String) throws(StorageError) {
        let database = try Database(path: path, creates: false)
        try database.copy(to: target)
    }

    /// Checkpoints the write-ahead log so that the database file is self-contained. Does nothing while another connection is reading or writing.
    public static func settle(_ path: String) throws(StorageError) {
        try Database(path: path, creates: false).execute("PRAGMA busy_timeout=0; PRAGMA wal_checkpoint(TRUNCATE)")
    }

    /// Checks the integrity of a database that is about to replace another.
    ///
    /// - Throws: `.damaged` with the problem found, or `.file`.
    public static func check(_ path: String) throws(StorageError) {
        try rejectEmpty(path)
        try quickCheck(try Database(path: path, creates: false))
    }

    /// Atomically updates a database with data from another.
    ///
    /// - Parameter statements: SQL that refers to the other database as `present`.
    /// - Throws: `.damaged` if the other database is corrupt; `.library` if it lacks the referenced tables.
    public static func amend(_ path: String, from present: String, _ statements: [String]) throws(StorageError) {
        try check(present)
        try Database(path: path, creates: false).amend(from: present, statements)
    }
}
