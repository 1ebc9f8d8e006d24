import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Trust

/// Ties a node's folder, which all machines of a cluster may see, to the state on the disk of one of them.
///
/// `state` in the folder is then a symbolic link, and `state.host` has that machine's name.
package struct StateLink {
    package let folder: JoinFolder
    package let host: String

    /// Nil for a folder whose state `share` has not put elsewhere.
    package init?(_ folder: JoinFolder) {
        guard let bytes = try? PublicFile.read(folder.stateHostFile) else { return nil }
        // A copy of the folder may have the state itself in the link's place.
        var status = stat()
        guard lstat(folder.stateDirectory, &status) != 0 || status.st_mode & S_IFMT == S_IFLNK else { return nil }
        self.folder = folder
        host = String(decoding: bytes, as: UTF8.self).filter { !$0.isNewline }
    }

    /// Nil unless a configuration is the one of such a folder.
    package init?(ofFile path: String) {
        let folder = JoinFolder(ConfigurationFile.directory(of: path))
        guard folder.configurationFile == ConfigurationFile.absolute(path) else { return nil }
        self.init(folder)
    }

    /// Nil if the link was removed.
    package var target: String? {
        var bytes = [UInt8](repeating: 0, count: Int(PATH_MAX))
        let count = readlink(folder.stateDirectory, &bytes, bytes.count)
        return count > 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
    }

    /// Whether the state is on this machine. After a cleaner has removed it, anybody can put something else under its name.
    package var isIntact: Bool {
        var status = stat()
        guard let target, lstat(target, &status) == 0 else { return false }
        return status.st_mode & S_IFMT == S_IFDIR && status.st_uid == folder.owner
    }

    /// A machine that has the state is the node's, even after a change of its name.
    package var isElsewhere: Bool { target != nil && host != NodeName.hostName && !isIntact }

    /// Why the state cannot be used on this machine now; nil if it can.
    package var problem: String? {
        if isElsewhere { return "your node runs on \(Quoting.cut(host, scalars: 255)), which has its state: log in there" }
        return isIntact ? nil : "your node has lost its state: meshnode share starts it with a new one"
    }

    /// Fails if a configuration's state is lost, or on another machine.
    package static func check(file path: String) throws(CommandFailure) {
        if let problem = StateLink(ofFile: path)?.problem { throw CommandFailure(exitCode: 1, message: problem) }
    }
}

extension JoinFolder {
    package var stateHostFile: String { path + "/state.host" }

    package var owner: uid_t? {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_uid : nil
    }
}
