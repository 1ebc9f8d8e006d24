import CLinux
import ClientCommands
import Glibc
import Membership
import OperatingSystem

/// The service that the Debian and RPM packages install.
package enum PackagedService {
    package static let directory = JoinFolder.packagedDirectory
    static let user = "meshnode"
    static let startCommand = "systemctl enable --now meshnode"

    package static var isInstalled: Bool { owner(of: directory) != nil }

    /// The service's user and group ids, if that user owns the directory.
    private static func owner(of path: String) -> (user: uid_t, group: gid_t)? {
        var status = stat()
        guard stat(path, &status) == 0, status.st_uid != 0, status.st_uid == getpwnam(user)?.pointee.pw_uid else {
            return nil
        }
        return (status.st_uid, status.st_gid)
    }

    /// Refuses to write as root into the service's state: the service could not read those files.
    package static func refuseRoot(in stateDirectory: String) throws(CommandFailure) {
        guard geteuid() == 0, owner(of: stateDirectory) != nil else { return }
        throw CommandFailure(
            exitCode: 1,
            message:
                "\(stateDirectory) belongs to the user \(user), who could not read what root writes there: run this with sudo -u \(user), or start the node with \(startCommand)"
        )
    }

    /// Transfers ownership of the files that root just wrote to the service's user. Symbolic links are not followed, because that user could have
    /// created them.
    package static func transferOwnership(_ folder: JoinFolder, also others: [String] = []) throws(CommandFailure) {
        guard geteuid() == 0, let (user, group) = owner(of: folder.path) else { return }
        let paths =
            [
                folder.keyFile, folder.certificateFile, folder.rootsFile, folder.configurationFile, folder.operatorTokenFile,
                folder.issuerFile, folder.issuerKeyFile, folder.stateDirectory, folder.apiRootFile, folder.apiRootKeyFile,
            ] + others
        let state = open(folder.stateDirectory, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        defer { close(state) }
        for (base, path) in (state < 0 ? [] : [(state, StatementStore.fileName)]) + paths.map({ (AT_FDCWD, $0) }) {
            guard fchownat(base, path, user, group, AT_SYMLINK_NOFOLLOW) == 0 || errno == ENOENT else {
                throw CommandFailure(
                    exitCode: 1, message: "cannot give \(path) to the user \(Self.user): \(String(cString: strerror(errno)))"
                )
            }
        }
    }
}
