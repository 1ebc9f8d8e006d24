import CLinux
import Glibc
import Storage
import Trust

/// The directory in which a node stores what must survive a restart. docs/reference/files.md lists its contents.
package enum StateDirectory {
    package static let lockName = "lock"
    /// How long to wait for the lock, because a node that was asked to stop may still be shutting down.
    private static let lockSeconds = 3

    /// Creates the directory if necessary and locks it for this process. Two nodes that wrote to the same one would undo each other's work.
    ///
    /// - Returns: the lock, which is released with the object.
    /// - Throws: a failure with exit code 1 and advice.
    package static func claim(_ path: String) throws(CommandFailure) -> FileLock {
        try refuseShared(path)
        if access(path, F_OK) != 0 {
            try orFail { try SecretFile.makeDirectory(path) }
        }
        let directoryLock = try FileLock.take(
            "\(path)/\(lockName)", seconds: lockSeconds,
            held: "a node is running with the state in \(path): stop it first, or name another stateDirectory")
        try StateSwap(directory: path).undo()
        return directoryLock
    }

    /// Where the files of a former federation are.
    package static func folder(ofFormer federation: String, in stateDirectory: String) -> String {
        "\(stateDirectory)/before-join-\(federation)"
    }

    /// Whether a node or a command is using the directory.
    package static func isInUse(_ path: String) -> Bool { FileLock.isHeld("\(path)/\(lockName)") }

    /// - Throws: a failure with exit code 1 if databases would not be safe at this path.
    package static func refuseShared(_ path: String) throws(CommandFailure) {
        guard let problem = problem(path) else { return }
        throw CommandFailure(exitCode: 1, message: "\(path) cannot hold a node's state: \(problem)")
    }

    /// Explains why databases would not be safe at this path and what to do, or returns nil if they are safe.
    package static func problem(_ path: String) -> String? {
        SharedFileSystem.under(path).map {
            "it is on \($0.name), a shared file system, which corrupts databases; "
                + "name a directory on a disk of this machine, such as /var/lib/meshnode"
        }
    }

    /// Whether a file is part of the node's state, and so is backed up and restored. Other files are set-aside copies, temporary files or logs.
    package static func isStateFile(_ name: String) -> Bool {
        guard name != lockName, !name.contains(".damaged"), MigrationBackup(path: name) == nil else { return false }
        return !transientSuffixes.contains { name.hasSuffix($0) }
    }

    /// Filters names down to the state files, including SQLite's auxiliary files.
    package static func files(among names: [String]) -> [String] {
        names.filter { name in
            let suffix = auxiliaryFileSuffixes.first { name.hasSuffix($0) }
            return isStateFile(suffix.map { String(name.dropLast($0.count)) } ?? name)
        }
    }

    private static let transientSuffixes = auxiliaryFileSuffixes + [".tmp", ".next", ".log", ".ready"]
    /// Suffixes of the auxiliary files that SQLite keeps next to an open database.
    package static let auxiliaryFileSuffixes = DatabaseFile.auxiliarySuffixes

    package static func isDatabase(_ name: String) -> Bool { name.hasSuffix(".db") }

    /// Checkpoints each database after the last write, so that it is a single file that can be copied on its own.
    package static func settle(_ path: String) {
        for name in DirectoryNames.all(in: path) where isDatabase(name) {
            // If this fails, SQLite does it when the file is next opened.
            try? DatabaseFile.settle("\(path)/\(name)")
        }
    }

    package static func isFile(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
    }
}

/// Removes a directory recursively. Symbolic links are not followed, because root may call this on directories of the node's user.
package func removeTree(_ path: String) {
    var status = stat()
    guard lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
        unlink(path)
        return
    }
    for name in DirectoryNames.all(in: path) { removeTree("\(path)/\(name)") }
    rmdir(path)
}
