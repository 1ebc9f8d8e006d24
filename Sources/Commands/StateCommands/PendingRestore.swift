import CLinux
import Glibc
import OperatingSystem
import Storage

/// A backup that is staged while the node runs, and replaces its state at the next start.
package enum PendingRestore {
    static let folder = "waiting-restore"
    private static let refusedPrefix = "refused-restore-"

    /// Stages a verified backup, replacing any that is already staged.
    static func stage(_ backup: String, _ manifest: BackupManifest, in directory: String) throws(CommandFailure) {
        for name in manifest.stateNames where StateDirectory.isDatabase(name) {
            try Restore.check("\(backup)/state/\(name)")
        }
        let staged = "\(directory)/\(folder)"
        discard(in: directory)
        _ = try Backup(directory: "\(backup)/state", files: [], node: manifest.node, origin: manifest.origin).write(
            to: staged, at: manifest.at)
        handOver(folder, in: directory)
    }

    /// When run as root, gives an entry of the state directory to that directory's owner.
    static func handOver(_ name: String, in directory: String) {
        var owner = stat()
        if geteuid() == 0, stat(directory, &owner) == 0 { changeOwner("\(directory)/\(name)", in: AT_FDCWD, to: owner) }
    }

    static func discard(in directory: String) { removeTree("\(directory)/\(folder)") }

    /// Restores the staged backup, if any. One that cannot be restored is moved aside, and the state stays unchanged.
    ///
    /// - Parameter directory: The state directory, locked by this process, with its databases not yet open.
    package static func run(in directory: String, federation: String, log: Logger) {
        let staged = "\(directory)/\(folder)"
        guard access(staged, F_OK) == 0 else { return }
        do throws(CommandFailure) {
            let manifest = try BackupManifest.loadVerified(staged)
            let outcome = try Restore(backup: staged, manifest: manifest, directory: directory, federation: federation).run()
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
