import Base
import CLinux
import ClientCommands
import Configuration
import FoundationEssentials
import Glibc
import Gossip
import OperatingSystem
import Storage
import Trust

/// Backs up a running node: a consistent snapshot of each database, and a full copy of every other file.
struct Backup {
    /// The node's state directory.
    let directory: String
    /// Absolute paths of other files to include: the configuration, the files that it refers to, and `NodeFiles`.
    var files: [String]
    let node: BackupManifest.Node?
    var origin: BackupManifest.Origin?
    /// Users' files and batches; nil to leave them out. So are those that `presentBatches` has.
    var batches: BatchBackup?
    var presentBatches: BatchBackup?

    /// Maximum size of a file other than a database. A node reads none larger.
    static let maxFileBytes = 64 << 20
    /// Maximum number of attempts. The copy is repeated if the node changes the set of files meanwhile.
    private static let maxAttempts = 5
    /// The random part of an unfinished backup's name.
    private static let randomBytes = 6

    /// Writes the backup next to `target` and renames it, so that it appears atomically.
    ///
    /// - Parameter time: the time of the state, if that is itself a copy.
    /// - Throws: a failure with exit code 1. An existing target is left untouched.
    func write(to target: String, at time: String = Timestamp.now) throws(CommandFailure) -> BackupManifest {
        var status = stat()
        guard lstat(target, &status) != 0 else {
            throw CommandFailure(exitCode: 1, message: "\(target) already exists; a backup overwrites nothing")
        }
        Self.removeInterrupted(of: target)
        let temporary = "\(target).\(Digest.hex(Random.bytes(Self.randomBytes))).tmp"
        guard mkdir(temporary, 0o700) == 0 else { throw CommandFailure.system("make", temporary) }
        let lock = open(temporary, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(lock) }
        flock(lock, LOCK_EX)
        do throws(CommandFailure) {
            let manifest = try writeContents(temporary, at: time)
            guard rename(temporary, target) == 0 else { throw CommandFailure.system("make", target) }
            return manifest
        } catch {
            removeTree(temporary)
            throw error
        }
    }

    /// Removes what killed commands have left of a backup, since it has secrets. A running command holds a lock on its folder.
    private static func removeInterrupted(of target: String) {
        let parent = ConfigurationFile.directory(of: target)
        for path in DirectoryNames.all(in: "\(parent)/").map({ "\(parent)/\($0)" }) {
            let random = path.trimmingPrefix("\(target).").prefix(while: \.isHexDigit)
            guard random.count == 2 * randomBytes, path == "\(target).\(random).tmp" else { continue }
            let lock = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
            defer { close(lock) }
            if JoinFolder(path).owner == geteuid(), flock(lock, LOCK_EX | LOCK_NB) == 0 { removeTree(path) }
        }
    }

    private func writeContents(_ folder: String, at time: String) throws(CommandFailure) -> BackupManifest {
        var manifest = BackupManifest(at: time, node: node, origin: origin)
        // These come first: the databases then have their creators' keys, and the response of a background batch that ends meanwhile.
        if let batches {
            try batches.copy(to: BatchBackup(in: folder), except: presentBatches)
            manifest.batches = try BatchBackup(in: folder).summary()
        }
        for path in try copyState(to: folder) { manifest.files.append(try Self.manifestEntry(path, in: folder)) }
        for file in Set(files).sorted() where !isStateFile(file) {
            let path = BackupManifest.files + Self.normalized(file)
            try Self.copy(file, to: "\(folder)/\(path)")
            var entry = try Self.manifestEntry(path, in: folder)
            if access(file, X_OK) == 0 { entry.isExecutable = true }
            manifest.files.append(entry)
        }
        let text = try encode(manifest)
        try orFail { try SecretFile.write("\(folder)/\(BackupManifest.fileName)", Array(text.utf8)) }
        return manifest
    }

    private func isStateFile(_ file: String) -> Bool {
        ConfigurationFile.directory(of: file) == directory
            && StateDirectory.isStateFile(String(file.dropFirst(directory.count + 1)))
    }

    /// Normalizes an absolute path, removing empty components, `.` and `..`.
    static func normalized(_ path: String) -> String {
        var parts: [Substring] = []
        for part in path.split(separator: "/") where part != "." {
            if part == ".." { _ = parts.popLast() } else { parts.append(part) }
        }
        return "/" + parts.joined(separator: "/")
    }

    /// - Returns: the paths of the copies, below `folder`.
    private func copyState(to folder: String) throws(CommandFailure) -> [String] {
        let copies = folder + "/" + BackupManifest.state
        for attempt in 1...Self.maxAttempts {
            removeTree(copies)
            guard mkdir(copies, 0o700) == 0 else { throw CommandFailure.system("make", copies) }
            let names = stateNames
            guard names.contains(where: StateDirectory.isDatabase) else {
                throw CommandFailure(exitCode: 1, message: "\(directory) holds no node's state")
            }
            do throws(CommandFailure) {
                for name in names {
                    if StateDirectory.isDatabase(name) {
                        try Self.copyDatabase("\(directory)/\(name)", to: copies + name)
                    } else {
                        try Self.copy("\(directory)/\(name)", to: copies + name)
                    }
                }
            } catch {
                // A file that was renamed meanwhile is found in the next attempt.
                if stateNames == names || attempt == Self.maxAttempts { throw error }
                continue
            }
            if stateNames == names { return names.map { BackupManifest.state + $0 } }
        }
        throw CommandFailure(exitCode: 1, message: "the files in \(directory) change too fast: try again")
    }

    private var stateNames: [String] {
        DirectoryNames.all(in: directory).filter {
            StateDirectory.isStateFile($0) && StateDirectory.isFile("\(directory)/\($0)")
        }
    }

    private static func copyDatabase(_ path: String, to copy: String) throws(CommandFailure) {
        do throws(StorageError) {
            try DatabaseFile.copy(path, to: copy)
        } catch { throw CommandFailure(exitCode: 1, message: "\(path) cannot be copied: \(error.message)") }
    }

    /// Copies a file other than a database, creating its parent directories.
    fileprivate static func copy(_ path: String, to copy: String) throws(CommandFailure) {
        try orFail {
            let bytes = try PublicFile.read(path, maximumBytes: maxFileBytes)
            try SecretFile.makeDirectory(ConfigurationFile.directory(of: copy))
            try SecretFile.write(copy, bytes)
        }
    }

    private static func manifestEntry(_ path: String, in folder: String) throws(CommandFailure) -> BackupManifest.File {
        var status = stat()
        guard stat("\(folder)/\(path)", &status) == 0 else { throw CommandFailure.system("read", "\(folder)/\(path)") }
        let digest = try orFail { try Digest.sha256(file: "\(folder)/\(path)") }
        return BackupManifest.File(path: path, bytes: Int(status.st_size), sha256: digest.hex)
    }
}

/// The contents of a backup, stored in `manifest.json` at its root.
struct BackupManifest: Codable, Equatable {
    struct File: Codable, Equatable {
        /// The path inside the backup: `state/NAME`, or `files/` followed by the original path.
        var path: String
        var bytes: Int
        var sha256: String
        var isExecutable: Bool?

        /// Copies it out of a backup, for its owner only.
        func copy(from backup: String, to target: String) throws(CommandFailure) {
            try Backup.copy("\(backup)/\(path)", to: target)
            if isExecutable == true { chmod(target, 0o700) }
        }
    }

    /// The node's identity. Absent if the backup was made without its configuration.
    struct Node: Codable, Equatable {
        var federation: String
        var site: String
        var node: String
    }

    static let fileName = "manifest.json"
    static let currentFormat = 1
    static let state = "state/"
    static let files = "files"
    private static let maxBytes = 16 << 20
    private static let maxFiles = 100_000

    var format = BackupManifest.currentFormat
    /// The version of meshnode that made the backup.
    var meshnode = Version.text
    /// RFC 3339 in UTC.
    var at: String
    var node: Node?
    /// Absent without the configuration, and up to 0.3.0.
    var origin: Origin?
    var files: [File] = []
    /// Absent if users' files and batches were left out, as up to 0.5.0.
    var batches: BatchBackup.Summary?

    /// The names of the state files.
    var stateNames: [String] {
        files.filter { $0.path.hasPrefix(Self.state) }.map { String($0.path.dropFirst(Self.state.count)) }
    }

    /// Reads a backup's manifest and verifies each file against it.
    ///
    /// - Parameter withBatches: if false, the result is that of a backup without users' files and batches.
    /// - Throws: a failure with exit code 1 that says what is wrong with the backup.
    static func loadVerified(_ backup: String, withBatches: Bool = true) throws(CommandFailure) -> BackupManifest {
        func invalid(_ reason: String) -> CommandFailure {
            CommandFailure(exitCode: 1, message: "\(backup) is not a backup that can be restored: \(reason)")
        }
        let bytes: [UInt8]
        do throws(TrustError) {
            bytes = try PublicFile.read("\(backup)/\(fileName)", maximumBytes: maxBytes)
        } catch { throw invalid(error.message) }
        struct Head: Decodable { var format: Int }
        let data = Data(bytes)
        if let head = try? JSONDecoder().decode(Head.self, from: data), head.format > currentFormat {
            throw invalid("a later version of meshnode created it; restore it with that one")
        }
        guard var manifest = try? JSONDecoder().decode(BackupManifest.self, from: data),
            manifest.files.count <= maxFiles, manifest.files.allSatisfy({ isSafe($0.path) })
        else { throw invalid("its \(fileName) is damaged") }
        for file in manifest.files {
            let digest: SHA256Digest
            do throws(TrustError) {
                digest = try Digest.sha256(file: "\(backup)/\(file.path)")
            } catch { throw invalid(error.message) }
            guard digest.hex == file.sha256 else { throw invalid("\(file.path) was altered after it was written") }
        }
        if !withBatches { manifest.batches = nil }
        if let expected = manifest.batches, try BatchBackup(in: backup).summary() != expected {
            throw invalid("\(BatchBackup.name)/ was altered after it was written; --without-batches restores the rest")
        }
        return manifest
    }

    /// Whether the path stays inside the backup and, if it is under `state/`, names a state file.
    private static func isSafe(_ path: String) -> Bool {
        let parts = path.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.allSatisfy({ !$0.isEmpty && $0 != "." && $0 != ".." }), !path.utf8.contains(0) else { return false }
        return path.hasPrefix(state)
            ? parts.count == 2 && StateDirectory.isStateFile(String(parts[1])) : parts.first == "files"
    }
}
