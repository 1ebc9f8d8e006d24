import Glibc
import Trust

/// The configuration file of a client or a node. It is replaced atomically, and its previous content is saved next to it.
package struct FileText {
    /// The file's path, with symbolic links resolved.
    package let path: String
    /// The file's content, or empty if it does not exist.
    package let bytes: [UInt8]
    private let mode: mode_t?
    /// Where `replace` keeps the previous content.
    package var backup: String

    package static func exists(_ path: String) -> Bool { access(path, F_OK) == 0 }

    package init(reading path: String) throws(TrustError) {
        let target = realpath(path, nil)
        defer { free(target) }
        self.path = target.map { String(cString: $0) } ?? path
        backup = Self.usualBackup(of: self.path)
        var status = stat()
        guard stat(self.path, &status) == 0 else {
            (bytes, mode) = ([], nil)
            return
        }
        bytes = try PublicFile.read(self.path)
        mode = status.st_mode
    }

    package static func usualBackup(of path: String) -> String { "\(path).before-meshnode" }

    /// Replaces the file without widening its permissions. New files are readable only by their owner.
    package func replace(with text: [UInt8], isSecret: Bool) throws(TrustError) {
        let folder = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
        if !folder.isEmpty, !Self.exists(folder) { try SecretFile.makeDirectory(folder) }
        let isPublic = (mode ?? 0) & 0o004 != 0
        if mode != nil { isPublic ? try PublicFile.write(backup, bytes) : try SecretFile.write(backup, bytes) }
        isPublic && !isSecret ? try PublicFile.write(path, text) : try SecretFile.write(path, text)
    }
}
