/// A storage failure. It never contains the data that was being stored.
public struct StorageError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The machine-readable kind of failure.
    public enum Code: Sendable, Equatable {
        /// The path is unusable: it is a directory, permission is denied, or the disk is full.
        case file
        /// The file is corrupt or is not a database.
        case damaged
        /// A later version of MeshNode wrote the file.
        case newer
        /// Another process held a lock for longer than the busy timeout.
        case busy
        /// The data violates a table constraint.
        case constraint
        /// A per-user or global limit was exceeded.
        case limit
        /// Another owner has taken over the batch.
        case taken
        /// SQLite failed in a way that no input explains.
        case library
    }

    public var code: Code
    /// A human-readable line: what failed, where, and what to do.
    public var message: String

    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    /// Whether the same operation may succeed later.
    public var isTransient: Bool { code == .file || code == .busy }

    public var description: String { message }
}
