import CLinux
import Glibc

/// Owns the audit log file on the storage thread. It is the only writer of the chain.
actor AuditStore {
    private let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private var database: Database
    private var start: ChainHead
    private var head: ChainHead
    private let directory: String
    private let owner: AuditOwner
    private let settings: AuditSettings
    /// The file was archived and its successor is not open yet.
    private var mustReopen = false

    /// The result of writing a batch.
    enum Outcome: Sendable {
        /// - notices: side effects of the write that should also be logged.
        case written([AuditEntry], ChainHead, notices: [String])
        case failed(StorageError)
    }

    init(
        _ opened: consuming AuditFile, directory: String, owner: AuditOwner, settings: AuditSettings,
        thread: StorageThread
    ) {
        start = opened.start
        head = opened.head
        database = opened.database
        self.directory = directory
        self.owner = owner
        self.settings = settings
        self.thread = thread
    }

    /// A barrier: returns once all earlier calls have finished.
    func barrier() {}

    func append(_ events: [AuditEvent]) -> Outcome {
        do throws(StorageError) {
            var notices: [String] = []
            if mustReopen || head.sequence - start.sequence >= settings.entriesPerFile { notices = try rotate() }
            var last = head
            var entries: [AuditEntry] = []
            for event in events {
                let entry = AuditEntry(event, sequence: last.sequence + 1, after: last.hash)
                entries.append(entry)
                last = ChainHead(sequence: entry.sequence, hash: entry.hash)
            }
            try database.transaction { (database) throws(StorageError) in try AuditFile.insert(entries, database) }
            head = last
            return .written(entries, head, notices: notices)
        } catch { return .failed(error) }
    }

    // MARK: Files

    /// Archives the full file and continues in a new one that starts from the last entry's hash. If interrupted at any point, the next open
    /// recovers.
    private func rotate() throws(StorageError) -> [String] {
        let path = "\(directory)/\(AuditFile.name)"
        if !mustReopen {
            try makeNext()
            // Checkpoint the WAL into the main file, which is read-only from now on.
            try database.execute("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA journal_mode=DELETE")
            let archivePath = AuditArchive.path(directory, first: start.sequence + 1, last: head.sequence)
            guard rename(path, archivePath) == 0 else {
                throw StorageError(.file, "cannot archive \(path): \(String(cString: strerror(errno)))")
            }
            chmod(archivePath, 0o400)
            mustReopen = true
        }
        let opened = try AuditFile.open(directory, owner, nowSeconds: mesh_realtime_ns() / 1_000_000_000)
        start = opened.start
        head = opened.head
        database = opened.database
        mustReopen = false
        return removeOldest()
    }

    private func makeNext() throws(StorageError) {
        let path = "\(directory)/\(AuditFile.nextName)"
        unlink(path)
        let descriptor = open(path, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            throw StorageError(.file, "cannot create \(path): \(String(cString: strerror(errno)))")
        }
        close(descriptor)
        let next = try Database(path: path)
        for (index, migration) in AuditFile.migrations.enumerated() {
            try next.execute(migration)
            try next.execute("PRAGMA user_version=\(index + 1)")
        }
        try AuditFile.begin(next, owner, after: head)
        for witness in try AuditWitness.all(database) { try witness.insert(next) }
    }

    private func removeOldest() -> [String] {
        let files = AuditArchive.list(directory)
        var notices: [String] = []
        for file in files.prefix(max(0, files.count - settings.retainedFiles)) where unlink(file.path) == 0 {
            notices.append(
                "the entries \(file.first) to \(file.last) were removed: \(settings.retainedFiles) older files are kept")
        }
        return notices
    }

    // MARK: Reading

    /// Entries in sequence order, including archived ones.
    func entries(after sequence: UInt64, limit: Int) throws(StorageError) -> [AuditEntry] {
        var found: [AuditEntry] = []
        var last = sequence
        for file in AuditArchive.list(directory) where file.last > last && found.count < limit {
            found += try file.entries(after: last, limit: limit - found.count)
            last = found.last?.sequence ?? last
        }
        if found.count < limit { found += try AuditFile.entries(database, after: last, limit: limit - found.count) }
        return found
    }

    // MARK: Witnesses

    /// Stores another node's chain head.
    ///
    /// - Returns: how it contradicts that node's earlier heads, or nil if it does not.
    func save(_ witness: AuditWitness) throws(StorageError) -> String? {
        let known = try AuditWitness.all(database, site: witness.site, node: witness.node)
        if known.contains(where: { $0.head == witness.head }) { return nil }
        try witness.insert(database)
        if known.count >= AuditWitness.maxHeadsPerNode {
            let all = try AuditWitness.all(database, site: witness.site, node: witness.node)
            try all[AuditWitness.evictionIndex(all)].delete(database)
        }
        return witness.contradiction(to: known)
    }

    func witnesses(site: String?, node: String?, limit: Int) throws(StorageError) -> [AuditWitness] {
        try AuditWitness.all(database, site: site, node: node, limit: limit)
    }
}
