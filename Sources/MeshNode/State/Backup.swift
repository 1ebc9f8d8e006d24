import API
import Base
import Glibc
import Storage
import Trust

/// Copies what makes a node, while it runs: each database as it was at one moment, everything else whole.
struct Backup {
    /// The node's state directory.
    let directory: String
    /// Files beside the state directory, absolute: the configuration and what it names.
    let files: [String]
    let node: BackupManifest.Node?

    /// Of a file that is no database: the largest that a node reads.
    static let fileBytes = 64 << 20
    /// The node may change which files there are while they are copied: then it is done again.
    private static let attempts = 5

    /// Writes the backup beside `target` and then gives it its name: it is there whole or not at all.
    ///
    /// - Parameter time: of the state, where that is a copy itself.
    /// - Throws: exit 1; a target that is there already is not touched.
    func write(to target: String, at time: String = Timestamp.now) throws(CommandFailure) -> BackupManifest {
        var status = stat()
        guard lstat(target, &status) != 0 else {
            throw CommandFailure(exitCode: 1, message: "\(target) is there already; a backup overwrites nothing")
        }
        let beside = "\(target).\(Digest.hex(Random.bytes(6))).tmp"
        do throws(CommandFailure) {
            let manifest = try make(beside, at: time)
            guard rename(beside, target) == 0 else { throw Self.failure("make", target) }
            return manifest
        } catch {
            removeTree(beside)
            throw error
        }
    }

    private func make(_ folder: String, at time: String) throws(CommandFailure) -> BackupManifest {
        guard mkdir(folder, 0o700) == 0 else { throw Self.failure("make", folder) }
        var paths = try copyState(to: folder)
        for file in Set(files).sorted() where !isOfState(file) {
            let path = BackupManifest.files + Self.plain(file)
            try Self.copy(file, to: "\(folder)/\(path)")
            paths.append(path)
        }
        var manifest = BackupManifest(at: time, node: node)
        for path in paths { manifest.files.append(try Self.described(path, in: folder)) }
        try Self.write("\(folder)/\(BackupManifest.fileName)", Array(try encode(manifest).utf8))
        return manifest
    }

    private func isOfState(_ file: String) -> Bool {
        ConfigurationFile.directory(of: file) == directory
            && StateDirectory.keeps(String(file.dropFirst(directory.count + 1)))
    }

    /// An absolute path without empty parts, `.` and `..`.
    private static func plain(_ path: String) -> String {
        var parts: [Substring] = []
        for part in path.split(separator: "/") where part != "." {
            if part == ".." { _ = parts.popLast() } else { parts.append(part) }
        }
        return "/" + parts.joined(separator: "/")
    }

    /// - Returns: the paths of the copies, below `folder`.
    private func copyState(to folder: String) throws(CommandFailure) -> [String] {
        let copies = folder + "/" + BackupManifest.state
        for attempt in 1...Self.attempts {
            removeTree(copies)
            guard mkdir(copies, 0o700) == 0 else { throw Self.failure("make", copies) }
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
                // A file that has another name by now is found the next time.
                if stateNames == names || attempt == Self.attempts { throw error }
                continue
            }
            if stateNames == names { return names.map { BackupManifest.state + $0 } }
        }
        throw CommandFailure(exitCode: 1, message: "the files in \(directory) change too fast: try again")
    }

    private var stateNames: [String] {
        DirectoryNames.all(in: directory).filter { StateDirectory.keeps($0) && StateDirectory.isFile("\(directory)/\($0)") }
    }

    private static func copyDatabase(_ path: String, to copy: String) throws(CommandFailure) {
        do throws(StorageError) {
            try DatabaseFile.copy(path, to: copy)
        } catch { throw CommandFailure(exitCode: 1, message: "\(path) cannot be copied: \(error.message)") }
    }

    /// Copies a file that is no database, and makes the folders that it is in.
    private static func copy(_ path: String, to copy: String) throws(CommandFailure) {
        do throws(TrustError) {
            let bytes = try PublicFile.read(path, maximumBytes: fileBytes)
            try SecretFile.makeDirectory(ConfigurationFile.directory(of: copy))
            try SecretFile.write(copy, bytes)
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    private static func write(_ path: String, _ bytes: [UInt8]) throws(CommandFailure) {
        do throws(TrustError) {
            try SecretFile.write(path, bytes)
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    private static func described(_ path: String, in folder: String) throws(CommandFailure) -> BackupManifest.File {
        var status = stat()
        guard stat("\(folder)/\(path)", &status) == 0 else { throw failure("read", "\(folder)/\(path)") }
        do throws(TrustError) {
            let digest = try Digest.sha256(file: "\(folder)/\(path)")
            return BackupManifest.File(path: path, bytes: Int(status.st_size), sha256: digest.hex)
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    static func failure(_ verb: String, _ path: String) -> CommandFailure {
        CommandFailure(exitCode: 1, message: "cannot \(verb) \(path): \(String(cString: strerror(errno)))")
    }
}
