import CLinux
import Glibc
import Storage
import Trust

/// Replaces files in a state directory, all or none: an interrupted swap is rolled back before the directory is used again.
package struct StateSwap {
    package let directory: String

    package init(directory: String) {
        self.directory = directory
    }

    /// Name prefix of the folder with the new files.
    private static let newPrefix = "restoring-"
    /// Name prefix of the folder with the old files, during the swap.
    private static let oldPrefix = "unfinished-restore-"
    /// Name prefix of the folder with the old files, after the swap.
    private static let backupPrefix = "before-restore-"

    /// Creates the folder for the new files.
    package static func prepare(in directory: String) throws(CommandFailure) -> String {
        let new = "\(directory)/\(newPrefix)\(Digest.hex(Random.bytes(6)))"
        guard mkdir(new, 0o700) == 0 else { throw CommandFailure.system("make", new) }
        return new
    }

    /// Moves files aside and replaces them with the contents of a folder.
    ///
    /// - Parameter old: The file names; missing files are skipped.
    /// - Returns: The folder that now holds the old files; nil if there were none.
    package func swap(_ old: [String], for new: String) throws(CommandFailure) -> String? {
        let time = mesh_realtime_ns() / 1_000_000
        let aside = "\(directory)/\(Self.oldPrefix)\(time)"
        guard mkdir(aside, 0o700) == 0 else { throw CommandFailure.system("make", aside) }
        do throws(CommandFailure) {
            for name in old where StateDirectory.isFile("\(directory)/\(name)") {
                try move(name, from: directory, to: aside)
            }
            for name in DirectoryNames.all(in: new) {
                try move(name, from: new, to: directory)
                restoreOwner(name)
            }
        } catch {
            try undo()
            throw error
        }
        if rmdir(aside) == 0 { return nil }
        let name = "\(Self.backupPrefix)\(time)"
        guard rename(aside, "\(directory)/\(name)") == 0 else { throw CommandFailure.system("move", aside) }
        restoreOwner(name)
        return "\(directory)/\(name)"
    }

    /// Rolls back an unfinished swap.
    func undo() throws(CommandFailure) {
        for folder in DirectoryNames.all(in: directory) {
            if folder.hasPrefix(Self.oldPrefix) {
                let aside = "\(directory)/\(folder)"
                for name in DirectoryNames.all(in: aside) { try move(name, from: aside, to: directory) }
                rmdir(aside)
            } else if folder.hasPrefix(Self.newPrefix) {
                removeTree("\(directory)/\(folder)")
            }
        }
    }

    private func move(_ name: String, from folder: String, to target: String) throws(CommandFailure) {
        guard rename("\(folder)/\(name)", "\(target)/\(name)") == 0 else {
            throw CommandFailure.system("move", "\(folder)/\(name)")
        }
    }

    /// When run as root, hands a restored file to the directory's owner.
    private func restoreOwner(_ name: String) {
        var status = stat()
        if geteuid() == 0, stat(directory, &status) == 0 { _ = lchown("\(directory)/\(name)", status.st_uid, status.st_gid) }
    }
}
