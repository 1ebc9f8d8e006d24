import BatchesSettings
import CLinux
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// Users' files, batches and tables, in a node's batch directory or in a backup's copy of it.
struct BatchBackup {
    let directory: String

    /// What a backup's manifest says of them. They have one digest together, since there may be too many to list.
    struct Summary: Codable, Equatable {
        var files = 0
        var batches = 0
        var bytes = 0
        var sha256 = ""
    }

    /// The name of the batch directory in a backup, and by default in the state directory.
    static let name = "batches"

    init(directory: String) { self.directory = directory }
    init(in parent: String) { directory = "\(parent)/\(Self.name)" }

    /// Copies the items to another directory, also while a node uses them. Each appears there whole, or not at all.
    ///
    /// - Parameter present: a directory whose items are left out.
    /// - Returns: how many were copied.
    @discardableResult
    func copy(to target: BatchBackup, except present: BatchBackup? = nil) throws(CommandFailure) -> Int {
        var count = 0
        for folder in BatchFolder.allCases {
            guard try StoredItem.exists(folder: "\(directory)/\(folder.rawValue)") else { continue }
            for name in folder.items(in: directory) {
                let item = "\(folder.rawValue)/\(name)"
                if let present, access("\(present.directory)/\(item)", F_OK) == 0 { continue }
                let copy = "\(target.directory)/\(item)"
                let staging = copy + folder.incompleteSuffix
                defer { removeTree(staging) }
                guard try StoredItem(path: "\(directory)/\(item)").copy(to: staging) else { continue }
                guard rename(staging, copy) == 0 else { throw .system("make", copy) }
                count += 1
            }
        }
        return count
    }

    /// Adds the items that a node lacks. Those that it has are the same, or further on.
    ///
    /// - Parameter stateDirectory: the node's. When run as root, its owner gets the files.
    /// - Returns: how many were added.
    func restore(to target: BatchBackup, ownedLike stateDirectory: String) throws(CommandFailure) -> Int {
        var top = target.directory
        while top.count > 1, access(ConfigurationFile.directory(of: top), F_OK) != 0 {
            top = ConfigurationFile.directory(of: top)
        }
        defer { PendingRestore.handOver(top, toOwnerOf: stateDirectory) }
        return try copy(to: target, except: target)
    }

    /// Reads all items. Nothing may change them meanwhile.
    func summary() throws(CommandFailure) -> Summary {
        var summary = Summary()
        for folder in BatchFolder.allCases {
            for name in folder.items(in: directory) {
                if folder == .files { summary.files += 1 } else { summary.batches += 1 }
                let item = "\(folder.rawValue)/\(name)"
                for (file, bytes) in try StoredItem(path: "\(directory)/\(item)").files() {
                    let digest = try orFail { try Digest.sha256(file: "\(directory)/\(item)/\(file)") }
                    summary.sha256 = Digest.hex(Digest.sha256(Array("\(summary.sha256) \(digest.hex) \(item)/\(file)".utf8)))
                    summary.bytes += bytes
                }
            }
        }
        return summary
    }
}

/// The directory of one file or batch.
///
/// Its `.json` files are small, and are replaced whole. All others only grow. So the contents of the former and the lengths of the latter
/// at one moment are what a crash at that moment would have left, and a node goes on from that.
private struct StoredItem {
    let path: String

    /// A batch changes its state a few times in its life.
    private static let maxAttempts = 20
    private static let maxRecordBytes = 1 << 20
    /// A batch has a directory for each epoch.
    private static let maxDepth = 1

    /// - Throws: if it exists, but its entries cannot be listed.
    static func exists(folder: String) throws(CommandFailure) -> Bool {
        if access(folder, R_OK | X_OK) == 0 { return true }
        guard errno == ENOENT || errno == ENOTDIR else { throw .system("read", folder) }
        return false
    }

    /// - Returns: false if the item has been deleted.
    func copy(to target: String) throws(CommandFailure) -> Bool {
        var failure = CommandFailure(exitCode: 1, message: "\(path) changes too fast: try again")
        for _ in 1...Self.maxAttempts {
            removeTree(target)
            let before = try files().map(\.name)
            if before.isEmpty { return false }
            do throws(CommandFailure) {
                if try copyOneMoment(to: target) { return true }
            } catch {
                // A batch that ends drops its input, and a user may delete a result.
                guard try files().map(\.name) != before else { throw error }
                failure = error
            }
        }
        throw failure
    }

    /// - Returns: false if the state changed while the lengths were read.
    private func copyOneMoment(to target: String) throws(CommandFailure) -> Bool {
        let records = try readRecords()
        let files = try files()
        guard !files.isEmpty, try readRecords() == records else { return false }
        try orFail {
            for (name, bytes) in files {
                let copy = "\(target)/\(name)"
                try SecretFile.makeDirectory(ConfigurationFile.directory(of: copy))
                if let record = records[name] {
                    try SecretFile.write(copy, record)
                } else {
                    try FilePart(path: "\(path)/\(name)", bytes: bytes).copy(to: copy)
                }
            }
        }
        return true
    }

    private func readRecords() throws(CommandFailure) -> [String: [UInt8]] {
        var records: [String: [UInt8]] = [:]
        for (name, _) in try files() where name.hasSuffix(".json") {
            records[name] = try orFail { try PublicFile.read("\(path)/\(name)", maximumBytes: Self.maxRecordBytes) }
        }
        return records
    }

    /// The regular files, sorted by their paths below the item. Symbolic links are not followed.
    func files(depth: Int = 0) throws(CommandFailure) -> [(name: String, bytes: Int)] {
        var status = stat()
        guard lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR, try Self.exists(folder: path) else { return [] }
        var found: [(name: String, bytes: Int)] = []
        for name in DirectoryNames.all(in: path) where !name.hasSuffix(".tmp") {
            guard lstat("\(path)/\(name)", &status) == 0 else { continue }
            if status.st_mode & S_IFMT == S_IFREG {
                found.append((name, Int(status.st_size)))
            } else if depth < Self.maxDepth {
                let inner = try StoredItem(path: "\(path)/\(name)").files(depth: depth + 1)
                found += inner.map { ("\(name)/\($0.name)", $0.bytes) }
            }
        }
        return found
    }
}
