import API
import APITypes
import Base
import OperatingSystem
import Selection
import Storage
import Trust

/// This node's blocks. They take effect immediately and are persisted in `blocks.db`.
package final class BlockStore: Sendable {
    private let state: Locked<[Block]>
    /// The blocks that are being lifted. They hold until the disk has lost them.
    private let lifting = Locked<[String]>([])
    /// The active blocks, as the rest of the node reads them.
    package let blocks: Blocks
    private let storage: BlockDatabase
    /// Nil unless the node is a replica.
    private let records: RecordLog?
    private let log: @Sendable (LogLevel, String) -> Void

    /// Opens the database. If it is damaged, its blocks are lost, so the node isolates itself until the operator lifts the isolation.
    ///
    /// - Throws: if the file is unusable; the error says what to do.
    init(
        path: String, thread: StorageThread, names: UserNames = UserNames(), nowSeconds: UInt64, records: RecordLog? = nil,
        log: @escaping @Sendable (LogLevel, String) -> Void
    ) throws(StorageError) {
        let database = try DatabaseFile.open(path, migrations: BlockDatabase.migrations, nowSeconds: nowSeconds)
        let stored = try BlockDatabase.load(database)
        var found = stored.filter { $0.isActive(nowSeconds: Retention.seconds(nowSeconds)) }
        if let damaged = database.damagedFile {
            let reason = "\(path) was damaged and is now \(damaged); the blocks in it are lost"
            log(.error, "\(reason): this node is isolated until its operator lifts that (meshnode isolate --off)")
            let isolation = Block(
                id: Self.makeID(), kind: .isolation, subject: "", reason: String(reason.suffix(Block.reasonBytes)),
                by: "this node", at: nowSeconds)
            try BlockDatabase.insert(isolation, database)
            found.append(isolation)
        }
        state = Locked(found)
        blocks = Blocks(names: names)
        blocks.set(found)
        self.log = log
        self.records = records
        storage = BlockDatabase(database: database, thread: thread, written: Set((stored + found).map(\.id)))
        for block in found {
            log(.warning, "active block: \(block.kind.rawValue) \(block.subject) is blocked by \(block.by): \(block.reason)")
        }
    }

    static func makeID() -> String { Digest.hex(Random.bytes(6)) }

    /// The active blocks, oldest first.
    func list(nowSeconds: UInt64) -> [Block] {
        state.withLock { $0 }.filter { $0.isActive(nowSeconds: nowSeconds) }
    }

    /// Adds a block, replacing any with the same kind and subject.
    func add(
        _ request: BlockRequest, by actor: String, nowSeconds: UInt64
    ) async throws(APIError) -> Block {
        let block = Block(
            id: Self.makeID(), kind: request.kind, subject: request.subject, reason: request.reason, by: actor,
            at: nowSeconds, until: request.seconds.map { nowSeconds + $0 })
        guard let removed = put(block, nowSeconds) else {
            throw APIError(
                409, code: "too_many_blocks", "this node holds \(Block.allowed) blocks, which is the limit: lift some")
        }
        // A block that has ended by this node's clock may still hold by the others'.
        let replaced = removed.filter { $0.isActive(nowSeconds: nowSeconds) }
        try await persist([block.record] + replaced.map(\.removal), "the block is active until a restart")
        return block
    }

    /// Tries again to save the blocks that hold only in memory.
    func saveBlocks() async { try? await save() }

    /// Makes the database equal to the memory as it is when the write begins. So the order of the calls does not matter.
    func save() async throws(StorageError) {
        try await storage.write { self.lifting.withLock { lifting in self.storedBlocks { !lifting.contains($0.id) } } }
    }

    /// Lifts blocks. Writes to disk first, so that a lifted block never returns after a restart.
    ///
    /// - Returns: the lifted blocks that were active.
    func lift(nowSeconds: UInt64, where matches: (Block) -> Bool) async throws(APIError) -> [Block] {
        let removed = storedBlocks(matches)
        guard !removed.isEmpty else { return [] }
        lifting.withLock { $0 += removed.map(\.id) }
        defer {
            lifting.withLock { ids in for block in removed { _ = ids.firstIndex(of: block.id).map { ids.remove(at: $0) } } }
        }
        do throws(StorageError) { try await save() } catch {
            throw failure(error, "the block is still active: it was to be lifted")
        }
        remove(removed)
        try await persist(removed.map(\.removal), "the block is lifted")
        return removed.filter { $0.isActive(nowSeconds: nowSeconds) }
    }

    private func put(_ block: Block, _ nowSeconds: UInt64) -> [Block]? {
        state.withLock { stored in
            let removed = stored.filter {
                !$0.isActive(nowSeconds: Retention.seconds(nowSeconds))
                    || $0.kind == block.kind && $0.subject == block.subject
            }
            guard stored.count - removed.count < Block.allowed else { return nil }
            stored.removeAll { removed.contains($0) }
            stored.append(block)
            // Update memory first, under the lock: the block takes effect now, even if the disk write fails.
            blocks.set(stored)
            return removed
        }
    }

    private func storedBlocks(_ matches: (Block) -> Bool) -> [Block] { state.withLock { $0.filter(matches) } }

    private func remove(_ removed: [Block]) {
        state.withLock { stored in
            stored.removeAll { removed.contains($0) }
            blocks.set(stored)
        }
    }

    /// Takes in the blocks of the site's replicas.
    ///
    /// - Returns: what has changed. It is in effect, and has yet to be saved.
    func merge(_ blocks: [Block], liftedIDs: Set<String>) -> (added: [Block], lifted: [Block]) {
        state.withLock { stored in
            let known = Set(stored.map(\.id))
            let added = blocks.filter { !known.contains($0.id) }
            let lifted = stored.filter { liftedIDs.contains($0.id) }
            stored = (stored + added).filter { !liftedIDs.contains($0.id) }
            self.blocks.set(stored)
            return (added, lifted)
        }
    }

    /// - Parameter changes: for the other replicas, which get them even if nothing can be saved. Nil stands for one that they do not share.
    private func persist(_ changes: [ReplicatedRecord?], _ state: String) async throws(APIError) {
        var problem: StorageError?
        do throws(StorageError) { try await records?.publish(changes.compactMap(\.self)) } catch { problem = error }
        do throws(StorageError) { try await save() } catch { problem = error }
        if let problem { throw failure(problem, state) }
    }

    private func failure(_ error: StorageError, _ state: String) -> APIError {
        log(.error, "cannot save a change to the blocks: \(error)")
        return APIError(
            503, type: "server_error", code: "storage_unavailable", "\(state), but that could not be saved: try again")
    }
}

/// Persists blocks so that they survive a restart.
actor BlockDatabase {
    private let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    /// The IDs of the rows.
    private var written: Set<String>

    static let migrations = [
        """
        CREATE TABLE blocks (
          id TEXT PRIMARY KEY, kind TEXT NOT NULL, subject TEXT NOT NULL, reason TEXT NOT NULL, set_by TEXT NOT NULL,
          at INTEGER NOT NULL, until INTEGER) STRICT;
        """
    ]

    init(database: consuming Database, thread: StorageThread, written: Set<String>) {
        self.written = written
        self.database = database
        self.thread = thread
    }

    /// Loads all blocks, oldest first.
    ///
    /// - Throws: `.damaged` for an unreadable row, so that no block is lost silently.
    static func load(_ database: borrowing Database) throws(StorageError) -> [Block] {
        var rows = try database.prepare("SELECT id, kind, subject, reason, set_by, at, until FROM blocks ORDER BY rowid")
        var found: [Block] = []
        while try rows.step() {
            guard let kind = BlockKind(rawValue: rows.text(1) ?? "") else {
                throw StorageError(.damaged, "\(database.path): a block of an unknown kind, \(rows.text(1) ?? "")")
            }
            found.append(
                Block(
                    id: rows.text(0) ?? "", kind: kind, subject: rows.text(2) ?? "", reason: rows.text(3) ?? "",
                    by: rows.text(4) ?? "", at: UInt64(clamping: rows.integer(5)),
                    until: rows.isNull(6) ? nil : UInt64(clamping: rows.integer(6))))
        }
        return found
    }

    static func insert(_ block: Block, _ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare("INSERT INTO blocks VALUES (?, ?, ?, ?, ?, ?, ?)")
        try statement.bind(1, block.id)
        try statement.bind(2, block.kind.rawValue)
        try statement.bind(3, block.subject)
        try statement.bind(4, block.reason)
        try statement.bind(5, block.by)
        try statement.bind(6, Int64(clamping: block.at))
        try statement.bind(7, block.until.map { Int64(clamping: $0) })
        try statement.run()
    }

    /// Writes what differs, in one transaction.
    ///
    /// - Parameter latest: is called in turn, so that an older state never overwrites a newer one.
    func write(_ latest: @Sendable () -> [Block]) throws(StorageError) {
        let blocks = latest()
        let ids = Set(blocks.map(\.id))
        guard ids != written else { return }
        try database.transaction { [written] (database) throws(StorageError) in
            var statement = try database.prepare("DELETE FROM blocks WHERE id = ?")
            for id in written.subtracting(ids) {
                try statement.bind(1, id)
                try statement.run()
                statement.reset()
            }
            for block in blocks where !written.contains(block.id) { try Self.insert(block, database) }
        }
        written = ids
    }
}

/// An operator's request to block something.
struct BlockRequest: Sendable, Equatable {
    var kind: BlockKind
    var subject: String
    var reason: String
    /// The duration; nil blocks until lifted.
    var seconds: UInt64?

    /// Maximum size of the request body.
    static let maxBodyBytes = 8192
    static let secondsRange: ClosedRange<UInt64> = 1...315_360_000

    private struct Body: Decodable {
        var kind: String?
        var subject: String?
        var reason: String?
        var seconds: Double?
        var isolated: Bool?
    }
}

extension BlockRequest {
    /// Reads the body of `POST /mesh/blocks`.
    init(json: [UInt8]) throws(APIError) {
        let body = try Self.read(json)
        guard let kind = body.kind.flatMap({ BlockKind(rawValue: $0) }), kind != .isolation else {
            throw .invalidParameter("kind", "kind must be peer, user, key or model")
        }
        guard let subject = body.subject, subject.isLine(maximumBytes: Block.subjectBytes) else {
            throw .invalidParameter("subject", "subject must name what to block, in 1 to \(Block.subjectBytes) bytes")
        }
        self.init(
            kind: kind, subject: subject, reason: try Self.reason(body.reason),
            seconds: try Self.secondsRange.seconds(body.seconds, of: "seconds"))
    }

    /// Parses the body of `POST /mesh/isolate`. Returns nil if it asks to end the isolation.
    static func isolation(json: [UInt8]) throws(APIError) -> BlockRequest? {
        let body = try read(json)
        guard let isolated = body.isolated else { throw .invalidParameter("isolated", "isolated must be true or false") }
        guard isolated else { return nil }
        return BlockRequest(
            kind: .isolation, subject: "", reason: try reason(body.reason),
            seconds: try secondsRange.seconds(body.seconds, of: "seconds"))
    }

    private static func read(_ json: [UInt8]) throws(APIError) -> Body {
        guard let body = JSONCoding.decode(Body.self, json) else {
            throw APIError(400, code: "invalid_json", "the body is not a JSON object with the fields of a block")
        }
        return body
    }

    private static func reason(_ value: String?) throws(APIError) -> String {
        guard let value, value.isLine(maximumBytes: Block.reasonBytes) else {
            throw .invalidParameter(
                "reason", "reason must be an explanation for other operators, 1 to \(Block.reasonBytes) bytes")
        }
        return value
    }
}
