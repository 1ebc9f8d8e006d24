import APITypes
import BatchesSettings
import Glibc
import OperatingSystem
import Storage
import Trust

/// Moves the files and batches of a lost node into the directory of a node that continues them.
///
/// Moved items are removed from the source, and work on them there stops. If interrupted, run it again.
package struct BatchTransfer: Sendable {
    private let source: String
    private let target: String
    private let site: String

    /// - Parameter site: the site of both nodes. An item's ID names the site where users request it.
    package init(from source: String, to target: String, site: String) {
        self.source = source
        self.target = target
        self.site = site
    }

    /// - Throws: if nothing can be moved at all. Failures of individual items are in the outcome.
    package func run() throws(StorageError) -> BatchTransferOutcome {
        var outcome = BatchTransferOutcome()
        guard BatchFolder.allCases.contains(where: { access("\(source)/\($0.rawValue)", R_OK | X_OK) == 0 }) else {
            throw StorageError(.file, "\(source) holds neither files nor batches that this user can read")
        }
        for kind in BatchFolder.allCases {
            let (from, to) = ("\(source)/\(kind.rawValue)", "\(target)/\(kind.rawValue)")
            try withStorageError { try SecretFile.makeDirectory(to) }
            try checkOwner(of: to)
            for name in kind.items(in: source) {
                guard name.dropFirst(name.hasPrefix("file-") ? 5 : 6).hasPrefix("\(site)_") else {
                    outcome.left.append("\(from)/\(name) belongs to another site: it cannot be used at site \(site)")
                    continue
                }
                do throws(StorageError) {
                    if kind == .batches { try fence(BatchDirectory(path: "\(from)/\(name)")) }
                    try moveItem("\(from)/\(name)", to: "\(to)/\(name)", incompleteSuffix: kind.incompleteSuffix)
                    if kind == .batches { outcome.batches += 1 } else { outcome.files += 1 }
                } catch { outcome.left.append(error.message) }
            }
        }
        return outcome
    }

    /// The node could not read files that a different user moved in.
    private func checkOwner(of folder: String) throws(StorageError) {
        var status = stat()
        guard stat(folder, &status) == 0 else { throw .fileOperation("read", folder) }
        guard status.st_uid == geteuid() else {
            throw StorageError(
                .file, "\(folder) belongs to user \(status.st_uid): run this as that user, like the node itself")
        }
    }

    /// Fences off any node still working on the batch: its further results do not count.
    private func fence(_ batch: BatchDirectory) throws(StorageError) {
        _ = try batch.manifest()
        if try !batch.state().state.status.isFinal { _ = try batch.claim() }
    }

    private func moveItem(_ from: String, to: String, incompleteSuffix: String) throws(StorageError) {
        // If the target exists, a previous run already moved it.
        if access(to, F_OK) != 0, rename(from, to) != 0 {
            guard errno == EXDEV else { throw .fileOperation("move", from) }
            let staging = to + incompleteSuffix
            removeTree(staging)
            do throws(StorageError) {
                try copyFolder(from, to: staging)
                guard rename(staging, to) == 0 else { throw .fileOperation("make", to) }
            } catch {
                removeTree(staging)
                throw error
            }
        }
        try syncFolder(String(to[..<(to.lastIndex(of: "/") ?? to.startIndex)]))
        // Rename first, so that a partly removed item is not mistaken for a complete one.
        if rename(from, from + BatchFolder.removedSuffix) == 0 { removeTree(from + BatchFolder.removedSuffix) }
    }

    private func copyFolder(_ from: String, to: String) throws(StorageError) {
        guard mkdir(to, 0o700) == 0 else { throw .fileOperation("make", to) }
        for name in DirectoryNames.all(in: from) {
            var status = stat()
            guard lstat("\(from)/\(name)", &status) == 0 else { throw .fileOperation("read", "\(from)/\(name)") }
            switch status.st_mode & S_IFMT {
            case S_IFDIR: try copyFolder("\(from)/\(name)", to: "\(to)/\(name)")
            case S_IFREG: try FilePart(path: "\(from)/\(name)", bytes: Int(status.st_size)).copy(to: "\(to)/\(name)")
            default: throw StorageError(.file, "\(from)/\(name) is neither a file nor a folder")
            }
        }
        try syncFolder(to)
    }

    private func syncFolder(_ path: String) throws(StorageError) {
        let folder = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard folder >= 0 else { throw .fileOperation("read", path) }
        defer { close(folder) }
        // Some file systems do not support fsync on a directory and persist names without it.
        guard fsync(folder) == 0 || errno == EINVAL else { throw .fileOperation("write", path) }
    }
}
