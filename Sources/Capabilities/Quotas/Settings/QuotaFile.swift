import Base
import FoundationEssentials
import Glibc
import Gossip
import OperatingSystem
import Trust

/// Persists a node's quota counters across restarts.
package final class QuotaFile: Sendable {
    package static let name = "quotas.json"
    /// Maximum file size, enough for about 300,000 counters with five replicas' tallies of each.
    private static let maximumFileBytes = 256 << 20

    private let path: String
    private let log: Logger
    /// Whether the final state has been written.
    private let isClosed = Locked(false)

    package init(directory: String, log: Logger) {
        path = directory + "/" + Self.name
        self.log = log
    }

    /// Returns nil if there is no file. A damaged file is moved aside, with a warning.
    package func load() -> QuotaSnapshot? {
        guard access(path, F_OK) == 0 else { return nil }
        if let snapshot = Self.snapshot(at: path) { return snapshot }
        let aside = path + ".damaged"
        rename(path, aside)
        log.warning("the quota file was damaged, so the counts restart on this node; it is set aside as \(aside)")
        return nil
    }

    /// Returns nil if there is no readable file.
    package static func memory(in directory: String) -> QuotaSnapshot? { snapshot(at: "\(directory)/\(name)") }

    private static func snapshot(at path: String) -> QuotaSnapshot? {
        guard let bytes = try? PublicFile.read(path, maximumBytes: maximumFileBytes) else { return nil }
        return JSONCoding.decode(QuotaSnapshot.self, bytes)
    }

    /// Saves the counters. After a complete (final) state, nothing more is written.
    package func save(_ snapshot: QuotaSnapshot) {
        isClosed.withLock { isClosed in
            guard !isClosed else { return }
            isClosed = snapshot.isComplete
            do {
                try SecretFile.write(path, Array(JSONEncoder().encode(snapshot)))
            } catch {
                log.finding(.storage).warnThrottled("quotas", "cannot save quota counts, a restart will lose them: \(error)")
            }
        }
    }
}
