import Base

/// Accepts database writes without waiting for the disk, and buffers them while the disk is full or failing.
public protocol DatabaseWriter: Sendable {
    /// The file's name in the state directory.
    var databaseName: String { get }
    /// Number of rows, or of items that will become rows, waiting to be written.
    var waitingCount: Int { get }
}

/// Counts file errors of all database connections since startup, such as a full disk or a lost file system. Used for metrics.
public enum DatabaseFailures {
    /// Keyed by file name; a node has only a few.
    private static let counts = Locked<[String: Int]>([:])

    static func note(_ path: String) {
        let name = path.split(separator: "/").last.map(String.init) ?? path
        counts.withLock { $0[name, default: 0] += 1 }
    }

    public static var all: [(file: String, count: Int)] {
        counts.withLock { $0 }.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }
}
