import Base
import Gossip
import Storage

/// Persists the last known peers across restarts, as addresses to try when no seed responds. The data is only a hint: it is never shown, used for
/// routing or gossiped, and any node at such an address must still authenticate. Runs on the storage thread.
package actor KnownPeerStore {
    package static let fileName = "mesh.db"

    nonisolated let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database

    /// The last known state of another node.
    package struct Node: Sendable, Equatable {
        package var site: String
        package var node: String
        /// `host:port` of its mesh port.
        package var address: String
        package var generation: UInt64
        /// The node's gossip state, or `goneState`.
        package var state: String
        /// Seconds since 1970.
        package var lastContactAt: Int64

        package var id: NodeID { NodeID(site: site, node: node) }

        package init(site: String, node: String, address: String, generation: UInt64, state: String, lastContactAt: Int64) {
            self.site = site
            self.node = node
            self.address = address
            self.generation = generation
            self.state = state
            self.lastContactAt = lastContactAt
        }
    }

    /// The result of opening the store.
    package struct Opened: Sendable {
        package let store: KnownPeerStore
        /// The stored nodes, most promising first.
        package let nodes: [Node]
        /// Where the previous file was moved, if it was corrupt.
        package let damagedFile: String?
    }

    static let migrations = [
        """
        CREATE TABLE nodes(
            site TEXT NOT NULL, node TEXT NOT NULL, address TEXT NOT NULL, generation INTEGER NOT NULL, state TEXT NOT NULL,
            heardAt INTEGER NOT NULL, PRIMARY KEY(site, node)) WITHOUT ROWID;
        """
    ]
    /// Maximum number of nodes stored; the least recently seen are deleted.
    package static let maxNodes = 1024
    /// A node that has not been seen for this long is deleted. Until then its certificate is valid, or can be renewed.
    package static let keptSeconds: Int64 = 60 * 86_400

    /// The state of a former member. Its row does not age, because its address may still be among the seeds.
    package static let goneState = "gone"

    /// Rows dated further than this in the future are ignored.
    private static let maxFutureSeconds: Int64 = 86_400

    /// - Throws: if the file is unusable. A corrupt file is moved aside instead.
    package static func open(_ path: String, thread: StorageThread, now: Int64) throws(StorageError) -> Opened {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: UInt64(max(0, now)))
        let nodes = try read(database, now: now)
        let damaged = database.damagedFile
        return Opened(store: KnownPeerStore(database, thread), nodes: nodes, damagedFile: damaged)
    }

    /// Reads a file that another process may be writing. It changes nothing, even if the file is corrupt or has an older schema.
    package static func readOnly(at path: String, now: Int64) throws(StorageError) -> [Node] {
        let database = try Database(path: path, creates: false)
        try database.execute("PRAGMA query_only=ON")
        return try read(database, now: now)
    }

    private init(_ database: consuming Database, _ thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    /// Inserts or updates nodes, then enforces the age and count limits.
    package func save(_ nodes: [Node], now: Int64) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in
            var insert = try database.prepare(
                """
                INSERT INTO nodes VALUES(?1,?2,?3,?4,?5,?6) ON CONFLICT(site, node) DO UPDATE SET
                address=excluded.address, generation=excluded.generation, state=excluded.state, heardAt=excluded.heardAt
                """)
            for node in nodes {
                try insert.bind(1, node.site)
                try insert.bind(2, node.node)
                try insert.bind(3, node.address)
                try insert.bind(4, Int64(clamping: node.generation))
                try insert.bind(5, node.state)
                try insert.bind(6, node.lastContactAt)
                try insert.run()
                insert.reset()
            }
            var old = try database.prepare("DELETE FROM nodes WHERE heardAt < ?1 AND state <> '\(Self.goneState)'")
            try old.bind(1, Retention.seconds(now) - Self.keptSeconds)
            try old.run()
            var excess = try database.prepare(
                """
                DELETE FROM nodes WHERE (site, node) IN
                (SELECT site, node FROM nodes ORDER BY heardAt DESC LIMIT -1 OFFSET ?1)
                """)
            try excess.bind(1, Int64(Self.maxNodes))
            try excess.run()
        }
    }

    /// The stored nodes, most promising first.
    private static func read(_ database: borrowing Database, now: Int64) throws(StorageError) -> [Node] {
        var rows = try database.prepare(
            """
            SELECT site, node, address, generation, state, heardAt FROM nodes
            WHERE (heardAt >= ?1 OR state = '\(goneState)') AND heardAt <= ?3
            ORDER BY state = 'alive' DESC, heardAt DESC, site, node LIMIT ?2
            """)
        try rows.bind(1, Retention.seconds(now) - keptSeconds)
        try rows.bind(2, Int64(maxNodes))
        try rows.bind(3, now + maxFutureSeconds)
        var found: [Node] = []
        while try rows.step() {
            found.append(
                Node(
                    site: rows.text(0) ?? "", node: rows.text(1) ?? "", address: rows.text(2) ?? "",
                    generation: UInt64(max(0, rows.integer(3))), state: rows.text(4) ?? "", lastContactAt: rows.integer(5)))
        }
        return found
    }
}
