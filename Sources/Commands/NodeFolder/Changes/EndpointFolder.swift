import CLinux
import Configuration
import Glibc
import OperatingSystem
import Trust

/// The folder with the recipes and templates that the endpoint's user installs. That is often not the node's user.
package enum EndpointFolder {
    /// Makes it readable for all. One that exists keeps its mode, because its owner may keep secrets there.
    package static func make(_ path: String) throws(CommandFailure) {
        let isNew = access(path, F_OK) != 0
        try orFail { try SecretFile.makeDirectory(path) }
        guard isNew else { return }
        let folder = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        defer { close(folder) }
        guard fchmod(folder, 0o755) == 0 else { throw .system("make", path) }
    }

    /// What to do if other users cannot reach a path, as below a node's private folder; nil if they can.
    package static func accessNote(_ path: String, option: String) -> String? {
        let ancestors = sequence(first: ConfigurationFile.resolvingLinks(path)) { ConfigurationFile.directory(of: $0) }
        let closed = ancestors.prefix { !$0.isEmpty }.first { folder in
            var status = stat()
            return stat(folder, &status) == 0 && status.st_mode & S_IXOTH == 0
        }
        return closed.map {
            "\($0) is private: if the endpoint has another user, hand over copies, or name a folder for both with \(option)"
        }
    }
}
