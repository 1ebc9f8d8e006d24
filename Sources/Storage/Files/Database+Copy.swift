import Glibc

extension Database {
    /// Writes all that is in it at this moment to a new file, for its owner alone (0600). Others may go on writing meanwhile; what was
    /// deleted before is not in the copy.
    ///
    /// - Throws: `.file` where the file is there already, or there is no room; nothing is left of it then.
    func copy(to target: String) throws(StorageError) {
        let descriptor = open(target, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else {
            throw StorageError(.file, "cannot make \(target): \(String(cString: strerror(errno)))")
        }
        defer { close(descriptor) }
        do throws(StorageError) {
            var statement = try prepare("VACUUM INTO ?1")
            try statement.bind(1, Self.resolvingDirectory(of: target))
            try statement.run()
            // SQLite leaves that to whoever asked for the copy.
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

    /// Changes it as a whole or not at all by statements that find another database under the name `present`.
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

    /// Brings what stands in the file of changes beside a database into the database, so that it is whole by itself. Does nothing where somebody
    /// is reading or writing it.
    public static func settle(_ path: String) throws(StorageError) {
        try Database(path: path, creates: false).execute("PRAGMA busy_timeout=0; PRAGMA wal_checkpoint(TRUNCATE)")
    }

    /// Reads a whole database that is to be used in another's place.
    ///
    /// - Throws: `.damaged`, with what is wrong; `.file`.
    public static func check(_ path: String) throws(StorageError) {
        try refuseEmpty(path)
        try quickCheck(try Database(path: path, creates: false))
    }

    /// Changes a database, as a whole or not at all, by what another one has.
    ///
    /// - Parameter statements: these find the other one under the name `present`.
    /// - Throws: `.damaged` where the other one is; `.library` where it has not the tables that are asked for.
    public static func amend(_ path: String, from present: String, _ statements: [String]) throws(StorageError) {
        try check(present)
        try Database(path: path, creates: false).amend(from: present, statements)
    }
}
