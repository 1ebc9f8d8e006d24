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

    /// Archives the full file and continues in a new one.
    private func rotate() throws(StorageError) -> [String] {
        if !mustReopen {
            try AuditFile.archive(database, in: directory, start: start, head: head, successorsOwner: owner)
            mustReopen = true
        }
        let opened = try AuditFile.open(directory, owner, nowSeconds: mesh_realtime_ns() / 1_000_000_000)
        start = opened.start
        head = opened.head
        database = opened.database
        mustReopen = false
        return removeOldest()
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
