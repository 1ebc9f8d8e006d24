import Glibc
import Trust

/// The node that owns an audit log. It determines the genesis hash.
public struct AuditOwner: Sendable, Equatable {
    public let federation: String
    public let site: String
    public let node: String

    public init(federation: String, site: String, node: String) {
        self.federation = federation
        self.site = site
        self.node = node
    }

    var genesis: SHA256Digest { AuditChain.genesis(federation: federation, site: site, node: node) }
}

/// The open, current audit log file and the position of its chain.
struct AuditFile: ~Copyable {
    let database: Database
    /// The chain head that precedes this file's first entry.
    let start: ChainHead
    let head: ChainHead
    /// Anything notable that happened while opening the file, to be written to the audit log.
    var notice: String?

    static let name = "audit.db"
    /// Name of the successor file during rotation.
    static let nextName = "audit.db.next"

    /// `chain`: the log's owner and the head that precedes the first entry. `entries`: append-only. `witnesses`: chain heads reported by other
    /// nodes.
    static let migrations = [
        """
        CREATE TABLE chain (
          one INTEGER PRIMARY KEY CHECK (one = 1), federation TEXT NOT NULL, site TEXT NOT NULL, node TEXT NOT NULL,
          sequence INTEGER NOT NULL, hash TEXT NOT NULL) STRICT;
        CREATE TABLE entries (
          sequence INTEGER PRIMARY KEY, at INTEGER NOT NULL, first_at INTEGER NOT NULL, count INTEGER NOT NULL,
          kind TEXT NOT NULL, actor TEXT NOT NULL, subject TEXT NOT NULL, detail TEXT NOT NULL, hash TEXT NOT NULL) STRICT;
        CREATE TABLE witnesses (
          site TEXT NOT NULL, node TEXT NOT NULL, sequence INTEGER NOT NULL, hash TEXT NOT NULL, heard_at INTEGER NOT NULL,
          PRIMARY KEY (site, node, sequence, hash)) STRICT, WITHOUT ROWID;
        CREATE TRIGGER entries_are_not_changed BEFORE UPDATE ON entries
          BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END;
        CREATE TRIGGER entries_are_not_deleted BEFORE DELETE ON entries
          BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END;
        CREATE TRIGGER entries_follow_each_other BEFORE INSERT ON entries
          WHEN NEW.sequence <> 1 + coalesce((SELECT max(sequence) FROM entries), (SELECT sequence FROM chain))
          BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END;
        CREATE TRIGGER chain_is_not_changed BEFORE UPDATE ON chain
          BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END;
        CREATE TRIGGER chain_is_not_deleted BEFORE DELETE ON chain
          BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END;
        """
    ]

    /// Opens or creates the log in a directory. A new log continues from the last archive, if there is one.
    static func open(_ directory: String, _ owner: AuditOwner, nowSeconds: UInt64) throws(StorageError) -> AuditFile {
        let path = "\(directory)/\(name)"
        // Complete or discard an interrupted rotation.
        if access(path, F_OK) != 0 { rename("\(directory)/\(nextName)", path) } else { unlink("\(directory)/\(nextName)") }
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: nowSeconds)
        // Entries reported to peers as written must survive a power failure.
        try database.execute("PRAGMA synchronous=FULL")
        let damaged = database.damagedFile
        var notice: String?
        if try database.integer("SELECT count(*) FROM chain") == 0 {
            let last = try AuditArchive.list(directory).last?.head()
            try begin(database, owner, after: last ?? ChainHead(sequence: 0, hash: owner.genesis))
            notice =
                last == nil ? "the audit log begins" : "the audit log goes on after its last file, the newest was missing"
        }
        if let damaged { notice = "the audit log was damaged and is now \(damaged); it begins anew" }
        return try read(database, owner, notice)
    }

    private static func read(
        _ database: consuming Database, _ owner: AuditOwner, _ notice: String?
    ) throws(StorageError) -> AuditFile {
        let (found, start) = try chain(database)
        try found.check(is: owner, path: database.path)
        let head = try head(database, start)
        return AuditFile(database: database, start: start, head: head, notice: notice)
    }

    static func begin(_ database: borrowing Database, _ owner: AuditOwner, after head: ChainHead) throws(StorageError) {
        var statement = try database.prepare("INSERT INTO chain VALUES (1, ?, ?, ?, ?, ?)")
        try statement.bind(1, owner.federation)
        try statement.bind(2, owner.site)
        try statement.bind(3, owner.node)
        try statement.bind(4, Int64(clamping: head.sequence))
        try statement.bind(5, head.hash.hex)
        try statement.run()
    }

    /// Archives an open file, and prepares a successor that starts from its last entry's hash. If interrupted at any point, the next `open`
    /// recovers.
    static func archive(
        _ database: borrowing Database, in directory: String, start: ChainHead, head: ChainHead,
        successorsOwner owner: AuditOwner
    ) throws(StorageError) {
        try makeSuccessor(of: database, at: "\(directory)/\(nextName)", owner, after: head)
        // Checkpoint the WAL into the main file, which is read-only from now on.
        try database.execute("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA journal_mode=DELETE")
        let path = "\(directory)/\(name)"
        guard head != start else {
            guard unlink(path) == 0 else { throw .fileOperation("remove", path) }
            return
        }
        let archivePath = AuditArchive.path(directory, first: start.sequence + 1, last: head.sequence)
        guard rename(path, archivePath) == 0 else {
            throw StorageError(.file, "cannot archive \(path): \(String(cString: strerror(errno)))")
        }
        chmod(archivePath, 0o400)
    }

    private static func makeSuccessor(
        of database: borrowing Database, at path: String, _ owner: AuditOwner, after head: ChainHead
    )
        throws(StorageError)
    {
        unlink(path)
        let descriptor = Glibc.open(path, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            throw StorageError(.file, "cannot create \(path): \(String(cString: strerror(errno)))")
        }
        close(descriptor)
        let next = try Database(path: path)
        for (index, migration) in migrations.enumerated() {
            try next.execute(migration)
            try next.execute("PRAGMA user_version=\(index + 1)")
        }
        try begin(next, owner, after: head)
        for witness in try AuditWitness.all(database) { try witness.insert(next) }
    }

    /// The file's owner and the chain head that precedes its first entry.
    static func chain(_ database: borrowing Database) throws(StorageError) -> (owner: AuditOwner, start: ChainHead) {
        var statement = try database.prepare("SELECT federation, site, node, sequence, hash FROM chain")
        guard try statement.step(), let hash = SHA256Digest(hex: statement.text(4) ?? "") else {
            throw StorageError(.damaged, "\(database.path) does not identify its node")
        }
        let owner = AuditOwner(
            federation: statement.text(0) ?? "", site: statement.text(1) ?? "", node: statement.text(2) ?? "")
        return (owner, ChainHead(sequence: UInt64(clamping: statement.integer(3)), hash: hash))
    }

    static func head(_ database: borrowing Database, _ start: ChainHead) throws(StorageError) -> ChainHead {
        var statement = try database.prepare("SELECT sequence, hash FROM entries ORDER BY sequence DESC LIMIT 1")
        guard try statement.step() else { return start }
        guard let hash = SHA256Digest(hex: statement.text(1) ?? "") else {
            throw StorageError(.damaged, "\(database.path): the last entry has no hash")
        }
        return ChainHead(sequence: UInt64(clamping: statement.integer(0)), hash: hash)
    }

    /// Entries in sequence order.
    ///
    /// - Parameter limit: maximum number of entries.
    static func entries(
        _ database: borrowing Database, after sequence: UInt64, limit: Int
    ) throws(StorageError) -> [AuditEntry] {
        var statement = try database.prepare(
            """
            SELECT sequence, at, first_at, count, kind, actor, subject, detail, hash FROM entries
            WHERE sequence > ? ORDER BY sequence LIMIT ?
            """)
        try statement.bind(1, Int64(clamping: sequence))
        try statement.bind(2, Int64(limit))
        var found: [AuditEntry] = []
        while try statement.step() {
            guard let hash = SHA256Digest(hex: statement.text(8) ?? "") else {
                throw StorageError(.damaged, "\(database.path): entry \(statement.integer(0)) has no hash")
            }
            found.append(
                AuditEntry(
                    sequence: UInt64(clamping: statement.integer(0)), at: UInt64(clamping: statement.integer(1)),
                    firstAt: UInt64(clamping: statement.integer(2)), count: UInt64(clamping: statement.integer(3)),
                    kind: statement.text(4) ?? "", actor: statement.text(5) ?? "", subject: statement.text(6) ?? "",
                    detail: statement.text(7) ?? "", hash: hash))
        }
        return found
    }

    static func insert(_ entries: [AuditEntry], _ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare("INSERT INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)")
        for entry in entries {
            try statement.bind(1, Int64(clamping: entry.sequence))
            try statement.bind(2, Int64(clamping: entry.at))
            try statement.bind(3, Int64(clamping: entry.firstAt))
            try statement.bind(4, Int64(clamping: entry.count))
            try statement.bind(5, entry.kind)
            try statement.bind(6, entry.actor)
            try statement.bind(7, entry.subject)
            try statement.bind(8, entry.detail)
            try statement.bind(9, entry.hash.hex)
            try statement.run()
            statement.reset()
        }
    }
}

/// A full audit log file that has been rotated out.
struct AuditArchive: Sendable, Equatable {
    let path: String
    let first: UInt64
    let last: UInt64

    static func path(_ directory: String, first: UInt64, last: UInt64) -> String { "\(directory)/audit-\(first)-\(last).db" }

    /// The archives in a directory, oldest first.
    static func list(_ directory: String) -> [AuditArchive] {
        var found: [AuditArchive] = []
        for name in DirectoryNames.all(in: directory) where name.hasPrefix("audit-") && name.hasSuffix(".db") {
            let numbers = name.dropFirst(6).dropLast(3).split(separator: "-", omittingEmptySubsequences: false)
            guard numbers.count == 2, let first = UInt64(numbers[0]), let last = UInt64(numbers[1]), first <= last else {
                continue
            }
            found.append(AuditArchive(path: "\(directory)/\(name)", first: first, last: last))
        }
        return found.sorted { $0.first < $1.first }
    }

    func head() throws(StorageError) -> ChainHead {
        let database = try Database(path: path, creates: false)
        let (_, start) = try AuditFile.chain(database)
        return try AuditFile.head(database, start)
    }

    func entries(after sequence: UInt64, limit: Int) throws(StorageError) -> [AuditEntry] {
        let database = try Database(path: path, creates: false)
        return try AuditFile.entries(database, after: sequence, limit: limit)
    }
}

/// Blocking queries on the audit log of a state directory, which a running node may be writing to.
public enum AuditFiles {
    /// Throws if the log belongs to another node. A missing or corrupt log passes, because the node starts a new one.
    ///
    /// - Parameter former: the node's earlier names.
    public static func checkOwner(of directory: String, is owner: AuditOwner, or former: [AuditOwner]) throws(StorageError) {
        guard let found = currentOwner(in: directory), !former.contains(found) else { return }
        try found.check(is: owner, path: "\(directory)/\(AuditFile.name)")
    }

    /// Continues a node's log under its new name. Does nothing unless the log has one of the former names, and must not be open.
    public static func handOver(in directory: String, from former: [AuditOwner], to owner: AuditOwner) throws(StorageError) {
        guard let found = currentOwner(in: directory), found != owner, former.contains(found) else { return }
        let database = try Database(path: "\(directory)/\(AuditFile.name)", creates: false)
        let start = try AuditFile.chain(database).start
        try AuditFile.archive(
            database, in: directory, start: start, head: try AuditFile.head(database, start), successorsOwner: owner)
    }

    private static func currentOwner(in directory: String) -> AuditOwner? {
        let path = "\(directory)/\(AuditFile.name)"
        guard access(path, R_OK | W_OK) == 0 else { return nil }
        return try? AuditFile.chain(Database(path: path, creates: false)).owner
    }

    /// Whether any file has an entry of the given kind and subject after the given time.
    public static func contain(_ kind: AuditKind, about subject: String, sinceSeconds: Int64, in directory: String)
        throws(StorageError) -> Bool
    {
        for path in ["\(directory)/\(AuditFile.name)"] + AuditArchive.list(directory).map(\.path) {
            let database = try Database(path: path, creates: false)
            var query = try database.prepare(
                "SELECT 1 FROM entries WHERE kind = ? AND subject = ? AND at / 1000 > ? LIMIT 1")
            try query.bind(1, kind.rawValue)
            try query.bind(2, subject)
            try query.bind(3, sinceSeconds)
            if try query.step() { return true }
        }
        return false
    }
}

extension AuditOwner {
    func check(is expected: AuditOwner, path: String) throws(StorageError) {
        guard self != expected else { return }
        throw StorageError(
            .file,
            "\(path) is the audit log of \(site)/\(node) in \(federation), not of this node: move it out of the state directory"
        )
    }
}
