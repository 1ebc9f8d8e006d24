import Base
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// A note of the copies of keys that a change is about to make. If the command is killed, the next one finds them by it.
///
/// Several nodes may share the folder of keys, so a copy that one configuration lacks need not be unused.
struct PendingKeys {
    private let path: String

    init(ofConfiguration file: String) { path = "\(file).pending-keys" }

    func record(_ keyFiles: [String]) throws(CommandFailure) {
        guard !keyFiles.isEmpty else { return }
        try orFail { try SecretFile.write(path, JSONCoding.encode(keyFiles) ?? []) }
    }

    /// Deletes the recorded copies that are not in use, and what is left of writing them.
    func removeAll(but used: Set<String>) {
        guard let bytes = try? SecretFile.readOwnedByCurrentUser(path) else { return }
        for file in JSONCoding.decode([String].self, bytes) ?? [] {
            let folder = ConfigurationFile.directory(of: file)
            let neighbors = DirectoryNames.all(in: folder).map { "\(folder)/\($0)" }
            for other in neighbors where other.hasPrefix("\(file).") && other.hasSuffix(".tmp") { unlink(other) }
            if !used.contains(file) { unlink(file) }
        }
        unlink(path)
    }
}
