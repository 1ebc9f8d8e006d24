import CLinux
import Glibc
import Storage
import Trust

/// Puts files in the place of others in a state directory, all of them or none: what an interrupted change has moved is moved back before
/// anybody uses the directory again.
struct StateSwap {
    let directory: String

    /// Of a folder with files that are to be put in place.
    private static let newPrefix = "restoring-"
    /// Of one with the files whose places are being taken.
    private static let oldPrefix = "unfinished-restore-"
    /// Of that one afterwards.
    static let asidePrefix = "before-restore-"

    /// Makes the folder for new files.
    static func prepare(in directory: String) throws(CommandFailure) -> String {
        let new = "\(directory)/\(newPrefix)\(Digest.hex(Random.bytes(6)))"
        guard mkdir(new, 0o700) == 0 else { throw Backup.failure("make", new) }
        return new
    }

    /// Sets files aside and puts all that is in a folder in their place.
    ///
    /// - Parameter old: names; those that are not there are passed over.
    /// - Returns: the folder where the old ones are now; nil: there were none.
    func swap(_ old: [String], for new: String) throws(CommandFailure) -> String? {
        let time = mesh_realtime_ns() / 1_000_000
        let aside = "\(directory)/\(Self.oldPrefix)\(time)"
        guard mkdir(aside, 0o700) == 0 else { throw Backup.failure("make", aside) }
        do throws(CommandFailure) {
            for name in old where StateDirectory.isFile("\(directory)/\(name)") {
                try move(name, from: directory, to: aside)
            }
            for name in DirectoryNames.all(in: new) {
                try move(name, from: new, to: directory)
                give(name)
            }
        } catch {
            try undo()
            throw error
        }
        if rmdir(aside) == 0 { return nil }
        let name = "\(Self.asidePrefix)\(time)"
        guard rename(aside, "\(directory)/\(name)") == 0 else { throw Backup.failure("move", aside) }
        give(name)
        return "\(directory)/\(name)"
    }

    /// Takes back what was begun and not ended.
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
            throw Backup.failure("move", "\(folder)/\(name)")
        }
    }

    /// What root restores must be the node's.
    private func give(_ name: String) {
        var status = stat()
        if geteuid() == 0, stat(directory, &status) == 0 { _ = lchown("\(directory)/\(name)", status.st_uid, status.st_gid) }
    }
}
