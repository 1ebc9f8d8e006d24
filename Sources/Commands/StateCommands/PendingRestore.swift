import BatchesSettings
import CLinux
import Configuration
import Glibc
import OperatingSystem
import Storage

/// A backup that is staged while the node runs, and replaces its state at the next start.
package enum PendingRestore {
    static let folder = "waiting-restore"
    private static let refusedPrefix = "refused-restore-"

    /// Stages a verified backup, replacing any that is already staged.
    static func stage(_ restore: Restore) throws(CommandFailure) {
        let backup = restore.backup
        let manifest = restore.manifest
        let directory = restore.directory
        for name in manifest.stateNames where StateDirectory.isDatabase(name) {
            try Restore.check("\(backup)/state/\(name)")
        }
        let staged = "\(directory)/\(folder)"
        discard(in: directory)
        var copy = Backup(directory: "\(backup)/state", files: [], node: manifest.node, origin: manifest.origin)
        if manifest.batches != nil { copy.batches = BatchBackup(in: backup) }
        copy.presentBatches = restore.batches
        _ = try copy.write(to: staged, at: manifest.at)
        handOver(staged, toOwnerOf: directory)
    }

    /// When run as root, gives a file or a tree to the owner of the state directory.
    static func handOver(_ path: String, toOwnerOf directory: String) {
        var owner = stat()
        if geteuid() == 0, stat(directory, &owner) == 0 { changeOwner(path, in: AT_FDCWD, to: owner) }
    }

    static func discard(in directory: String) { removeTree("\(directory)/\(folder)") }

    /// Restores the staged backup, if any. One that cannot be restored is moved aside, and the state stays unchanged.
    ///
    /// This process must have locked the state directory, and not yet opened its databases.
    package static func run(for node: NodeConfiguration, log: Logger) {
        let directory = node.stateDirectory
        let staged = "\(directory)/\(folder)"
        guard access(staged, F_OK) == 0 else { return }
        do throws(CommandFailure) {
            let manifest = try BackupManifest.loadVerified(staged)
            let outcome = try Restore(
                backup: staged, manifest: manifest, directory: directory, federation: node.federation,
                batches: BatchBackup(directory: node.batchDirectory)
            ).run()
            removeTree(staged)
            log.warning(
                "the state is restored to \(manifest.at), as requested; the previous state is in \(outcome.previousState ?? "no directory")"
            )
            for warning in outcome.warnings { log.warning("restored: \(warning)") }
        } catch {
            let movedTo = "\(directory)/\(refusedPrefix)\(mesh_realtime_ns() / 1_000_000)"
            _ = rename(staged, movedTo)
            log.error(
                "the staged backup is not restored, and was moved to \(movedTo); the state is unchanged: \(error.message)")
        }
    }

    /// Hands files staged by root to the node's user: contents first, and without following symbolic links.
    private static func changeOwner(_ name: String, in folder: Int32, to owner: stat) {
        let descriptor = openat(folder, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        if descriptor >= 0 {
            for child in DirectoryNames.all(in: "/proc/self/fd/\(descriptor)") {
                changeOwner(child, in: descriptor, to: owner)
            }
            close(descriptor)
        }
        _ = fchownat(folder, name, owner.st_uid, owner.st_gid, AT_SYMLINK_NOFOLLOW)
    }
}
