import Glibc
import Storage
import Trust

/// The directory in which a node keeps what must survive a restart. docs/backup.md says what is there.
enum StateDirectory {
    static let lockName = "lock"
    /// A node that was told to end may still be at its last words.
    private static let lockSeconds = 3

    /// Makes the directory where it is not there, and holds it for this process: two nodes that write to the same one would undo each
    /// other's work.
    ///
    /// - Returns: the hold, which ends with the object.
    /// - Throws: exit 1 and what to do.
    static func claim(_ path: String) throws(CommandFailure) -> FileLock {
        try refuseShared(path)
        if access(path, F_OK) != 0 {
            do throws(TrustError) {
                try SecretFile.makeDirectory(path)
            } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        }
        let hold = try FileLock.take(
            "\(path)/\(lockName)", seconds: lockSeconds,
            held: "a node runs with the state in \(path): stop it first, or name another stateDirectory")
        try StateSwap(directory: path).undo()
        return hold
    }

    /// Whether a node, or a command, uses it now.
    static func isInUse(_ path: String) -> Bool { FileLock.isHeld("\(path)/\(lockName)") }

    /// - Throws: exit 1 where databases would not be safe there.
    static func refuseShared(_ path: String) throws(CommandFailure) {
        guard let obstacle = obstacle(path) else { return }
        throw CommandFailure(exitCode: 1, message: "\(path) cannot hold a node's state: \(obstacle)")
    }

    /// Why databases would not be safe there, and what to do; nil: they are.
    static func obstacle(_ path: String) -> String? {
        SharedFileSystem.under(path).map {
            "it is on \($0.name), which machines share, and databases are damaged there; "
                + "name a directory on a disk of this machine, such as /var/lib/meshnode"
        }
    }

    /// Whether a file in it makes the node what it is, so that a backup takes it and a restore puts it back. What else is there was set
    /// aside, belongs to a moment, or is a log.
    static func keeps(_ name: String) -> Bool {
        guard name != lockName, !name.contains(".damaged"), EarlierCopy(path: name) == nil else { return false }
        return !passing.contains { name.hasSuffix($0) }
    }

    /// Of some names, those that belong to the state, with what SQLite has beside its databases.
    static func files(among names: [String]) -> [String] {
        names.filter { name in
            let side = databaseSides.first { name.hasSuffix($0) }
            return keeps(side.map { String(name.dropLast($0.count)) } ?? name)
        }
    }

    private static let passing = databaseSides + [".tmp", ".next", ".log", ".ready"]
    /// What SQLite has beside a database that is in use.
    static let databaseSides = ["-wal", "-shm", "-journal"]

    static func isDatabase(_ name: String) -> Bool { name.hasSuffix(".db") }

    /// After the last write: each database is one file, which can be copied by itself.
    static func settle(_ path: String) {
        for name in DirectoryNames.all(in: path) where isDatabase(name) {
            // What cannot be done now SQLite does when the file is opened again.
            try? DatabaseFile.settle("\(path)/\(name)")
        }
    }

    static func isFile(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
    }
}
