import Base
import Storage

/// Stores what a node needs to sign records of past requests, in `provenance.db`, limited by count and age. Runs on the storage thread.
actor ProvenanceStore {
    nonisolated let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database
    private let limits: Limits
    /// Sequence number of the latest request.
    private var newest: Int64

    /// Retention limits. The oldest requests are deleted first.
    struct Limits: Sendable, Equatable {
        var count: Int
        var days: Int

        init(count: Int = 1_000_000, days: Int = 90) {
            self.count = count
            self.days = days
        }
    }

    /// The data to sign for a request.
    enum Record: Sendable, Equatable {
        /// The format of release ce80511.
        case whole(String)
        /// `shared` is the same for many requests.
        case parts(shared: String, inputTokens: Int?, outputTokens: Int?)
    }

    /// One request.
    struct Row: Sendable, Equatable {
        var id: RequestID
        /// The entry node. It is part of the key because a malicious node could reuse another node's request ID.
        var entry: String
        /// Milliseconds since 1970.
        var at: UInt64
        var user: String
        var subject: String
        /// The data to sign; nil if the request did not run here.
        var record: Record?
        /// For a request that arrived here and was served at least partly elsewhere: all nodes that contributed to the response, in order.
        var nodes: [String]?
    }

    /// Schema version 1 has one row per request in `requests`. Those rows are still read until they expire.
    ///
    /// A group's ID is the sequence number of its last request, so the newest N requests are those above the highest ID minus N. `places` maps
    /// request keys to groups.
    static let migrations = [
        """
        CREATE TABLE requests(
            id INTEGER PRIMARY KEY, requestId TEXT NOT NULL, entry TEXT NOT NULL, at INTEGER NOT NULL, user TEXT NOT NULL,
            subject TEXT NOT NULL, record TEXT, nodes TEXT, UNIQUE(requestId, entry)) STRICT;
        CREATE INDEX requestsByTime ON requests(at);
        """,
        """
        CREATE TABLE groups(id INTEGER PRIMARY KEY, latest INTEGER NOT NULL, requests BLOB NOT NULL) STRICT;
        CREATE TABLE places(
            key INTEGER NOT NULL, groupId INTEGER NOT NULL, PRIMARY KEY(key, groupId)) STRICT, WITHOUT ROWID;
        """,
    ]

    /// - Parameter now: milliseconds since 1970.
    /// - Returns: the store, and where the previous file was moved if it was corrupt.
    /// - Throws: if the file is unusable.
    static func open(
        _ path: String, thread: StorageThread, limits: Limits = Limits(), now: UInt64
    ) throws(StorageError) -> (store: ProvenanceStore, damagedFile: String?) {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: now / 1000)
        let newest = try database.integer(
            "SELECT max(ifnull((SELECT max(id) FROM requests), 0), ifnull((SELECT max(id) FROM groups), 0))")
        // Apply lowered limits immediately.
        try trim(database, limits, newest: newest ?? 0, now: now)
        let damaged = database.damagedFile
        return (ProvenanceStore(database, thread, limits, newest: newest ?? 0), damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread, _ limits: Limits, newest: Int64) {
        self.database = database
        self.thread = thread
        self.limits = limits
        self.newest = newest
    }

    /// Writes rows atomically, then enforces the retention limits.
    ///
    /// - Parameters:
    ///   - rows: produces the rows on the storage thread, so that the next lookup finds them; nil if there are no more.
    ///   - onFinished: called before any other lookup can run, with nil on success or with the error.
    ///   - now: milliseconds since 1970.
    /// - Returns: whether there may be more rows.
    @discardableResult
    func save(
        _ rows: @Sendable () -> [Row]?, onFinished: @Sendable (StorageError?) -> Void = { _ in }, now: UInt64
    ) throws(StorageError) -> Bool {
        guard let rows = rows() else { return false }
        do throws(StorageError) {
            if !rows.isEmpty { try write(rows, now: now) }
        } catch {
            onFinished(error)
            throw error
        }
        onFinished(nil)
        return true
    }

    private func write(_ rows: [Row], now: UInt64) throws(StorageError) {
        let (limits, end) = (limits, newest + Int64(rows.count))
        try database.transaction { (database) throws(StorageError) in
            var group = try database.statement("INSERT INTO groups(id, latest, requests) VALUES(?1, ?2, ?3)")
            try group.bind(1, end)
            try group.bind(2, Int64(clamping: rows.reduce(0) { max($0, $1.at) }))
            try group.bind(3, PackedRequests.pack(rows))
            try group.run()
            var place = try database.statement("INSERT OR IGNORE INTO places(key, groupId) VALUES(?1, ?2)")
            try place.bind(2, end)
            var last: Int64?
            for key in rows.indices.lazy.map({ Row.key(of: rows[$0].id) }) where key != last {
                last = key
                try place.bind(1, key)
                try place.run()
                place.reset()
            }
            try Self.trim(database, limits, newest: end, now: now)
        }
        newest = end
    }

    /// Deletes groups whose requests are all beyond the age or count limit.
    private static func trim(_ database: borrowing Database, _ limits: Limits, newest: Int64, now: UInt64)
        throws(StorageError)
    {
        let now = Retention.milliseconds(now)
        let span = UInt64(max(0, limits.days)) * 86_400_000
        let (first, since) = (newest - Int64(max(0, limits.count)), Int64(clamping: now > span ? now - span : 0))
        while true {
            var oldest = try database.statement("SELECT id, latest FROM groups ORDER BY id LIMIT 1")
            guard try oldest.step(), oldest.integer(0) <= first || oldest.integer(1) < since else { break }
            try replace(oldest.integer(0), with: [], database)
        }
        var old = try database.statement("SELECT 1 FROM requests LIMIT 1")
        guard try old.step() else { return }
        var delete = try database.statement("DELETE FROM requests WHERE id <= ?1 OR at < ?2")
        try delete.bind(1, first)
        try delete.bind(2, since)
        try delete.run()
    }

    /// Rewrites a group with a subset of its requests.
    private static func replace(_ group: Int64, with rows: [Row], _ database: borrowing Database) throws(StorageError) {
        var places = Set(try self.rows(of: group, database).map(\.key))
        places.subtract(rows.map(\.key))
        var delete = try database.statement("DELETE FROM places WHERE key = ?1 AND groupId = ?2")
        try delete.bind(2, group)
        for key in places {
            try delete.bind(1, key)
            try delete.run()
            delete.reset()
        }
        var change = try database.statement(
            rows.isEmpty ? "DELETE FROM groups WHERE id = ?1" : "UPDATE groups SET requests = ?2 WHERE id = ?1")
        try change.bind(1, group)
        if !rows.isEmpty { try change.bind(2, PackedRequests.pack(rows)) }
        try change.run()
    }

    private static func rows(of group: Int64, _ database: borrowing Database) throws(StorageError) -> [Row] {
        var statement = try database.statement("SELECT requests FROM groups WHERE id = ?1")
        try statement.bind(1, group)
        guard try statement.step() else { return [] }
        guard let rows = PackedRequests.rows(statement.bytes(0)) else {
            throw StorageError(.damaged, "\(database.path): a group of requests cannot be read")
        }
        return rows
    }

    /// Finds a request. One that ran here and continued elsewhere is stored as two partial rows, which are merged.
    ///
    /// - Parameter entry: the entry node.
    func find(requestID: String, entry: String) throws(StorageError) -> Row? {
        let id = RequestID(requestID)
        var found = try findLegacy(requestID: requestID, entry: entry)
        var places = try database.prepare("SELECT groupId FROM places WHERE key = ?1 ORDER BY groupId")
        try places.bind(1, Row.key(of: id))
        while try places.step() {
            let rows = try Self.rows(of: places.integer(0), database)
            // Skip the rows of a group that are already beyond the count limit.
            let excess = newest - Int64(max(0, limits.count)) - places.integer(0) + Int64(rows.count)
            for row in rows.dropFirst(Int(clamping: max(0, excess))) where row.id == id && row.entry == entry {
                found = found?.merged(with: row) ?? row
            }
        }
        return found
    }

    private func findLegacy(requestID: String, entry: String) throws(StorageError) -> Row? {
        var row = try database.prepare(
            "SELECT at, user, subject, record, nodes FROM requests WHERE requestId = ?1 AND entry = ?2")
        try row.bind(1, requestID)
        try row.bind(2, entry)
        guard try row.step() else { return nil }
        return Row(
            id: RequestID(requestID), entry: entry, at: UInt64(clamping: row.integer(0)), user: row.text(1) ?? "",
            subject: row.text(2) ?? "", record: row.text(3).map(Record.whole),
            nodes: row.text(4)?.split(separator: " ").map(String.init))
    }

    /// Deletes all requests of a user.
    ///
    /// - Parameter user: the user name or subject.
    /// - Returns: the number of requests deleted.
    func purge(user: String) throws(StorageError) -> Int {
        let count = try database.transaction { (database) throws(StorageError) in
            var delete = try database.prepare("DELETE FROM requests WHERE user = ?1 COLLATE NOCASE OR subject = ?1")
            try delete.bind(1, user)
            try delete.run()
            var count = database.changes
            for group in try Self.groups(with: user, database) {
                let rows = try Self.rows(of: group, database)
                let others = rows.filter { $0.user.lowercased() != user.lowercased() && $0.subject != user }
                guard others.count < rows.count else { continue }
                try Self.replace(group, with: others, database)
                count += rows.count - others.count
            }
            return count
        }
        try database.scrubDeletedData()
        return count
    }

    private static func groups(with text: String, _ database: borrowing Database) throws(StorageError) -> [Int64] {
        var statement = try database.prepare(
            "SELECT id FROM groups WHERE instr(CAST(lower(requests) AS BLOB), CAST(lower(?1) AS BLOB))")
        try statement.bind(1, text)
        var found: [Int64] = []
        while try statement.step() { found.append(statement.integer(0)) }
        return found
    }
}

extension ProvenanceStore.Row {
    /// Merges this row with a later partial row of the same request.
    fileprivate func merged(with later: ProvenanceStore.Row) -> ProvenanceStore.Row {
        var row = self
        row.record = later.record ?? record
        row.nodes = later.nodes ?? nodes
        return row
    }
}

/// The on-disk encoding of `ProvenanceStore` rows: concatenated, with repeated strings deduplicated. Rows are rarely read back.
struct PackedRequests {
    /// The dictionary of one field's strings. A string is encoded as its distance back in the dictionary, or as 0 followed by the string.
    private struct Column {
        /// Number of recent strings that the writer searches.
        private static let window = 16
        private var texts: [String] = []

        mutating func write(_ text: String, to bytes: inout [UInt8]) {
            for back in 0..<min(texts.count, Self.window) where texts[texts.count - 1 - back] == text {
                return bytes.append(UInt8(back + 1))
            }
            texts.append(text)
            bytes.append(0)
            bytes.append(packed: text)
        }

        mutating func read(from reader: inout PackedReader) -> String? {
            guard let back = reader.byte(), back <= texts.count else { return nil }
            if back > 0 { return texts[texts.count - Int(back)] }
            guard let text = reader.text() else { return nil }
            texts.append(text)
            return text
        }
    }

    private enum RecordKind: UInt8 { case absent, whole, parts }

    private var entries = Column()
    private var users = Column()
    private var subjects = Column()
    private var nodes = Column()
    private var records = Column()

    static func pack(_ rows: [ProvenanceStore.Row]) -> [UInt8] {
        var columns = PackedRequests()
        var bytes: [UInt8] = []
        bytes.reserveCapacity(1024 + rows.count * 64)
        let rows = rows.span
        for index in rows.indices { columns.write(rows[index], to: &bytes) }
        return bytes
    }

    /// Decodes rows; nil if the data is corrupt.
    static func rows(_ bytes: [UInt8]) -> [ProvenanceStore.Row]? {
        var columns = PackedRequests()
        var reader = PackedReader(bytes)
        var rows: [ProvenanceStore.Row] = []
        while !reader.isAtEnd {
            guard let row = columns.read(from: &reader) else { return nil }
            rows.append(row)
        }
        return rows
    }

    private mutating func write(_ row: ProvenanceStore.Row, to bytes: inout [UInt8]) {
        bytes.append(packed: row.at)
        row.id.withBytes {
            bytes.append(packed: UInt64($0.count))
            bytes.append(contentsOf: $0)
        }
        entries.write(row.entry, to: &bytes)
        users.write(row.user, to: &bytes)
        subjects.write(row.subject, to: &bytes)
        // Node names contain no spaces.
        nodes.write(row.nodes?.joined(separator: " ") ?? "", to: &bytes)
        switch row.record {
        case nil: bytes.append(RecordKind.absent.rawValue)
        case .whole(let text):
            bytes.append(RecordKind.whole.rawValue)
            records.write(text, to: &bytes)
        case .parts(let shared, let input, let output):
            bytes.append(RecordKind.parts.rawValue)
            records.write(shared, to: &bytes)
            // Add one, so that 0 means a count that the server did not report.
            bytes.append(packed: input.map { UInt64(clamping: $0) + 1 } ?? 0)
            bytes.append(packed: output.map { UInt64(clamping: $0) + 1 } ?? 0)
        }
    }

    private mutating func read(from reader: inout PackedReader) -> ProvenanceStore.Row? {
        guard let at = reader.number(), let id = reader.text(), let entry = entries.read(from: &reader),
            let user = users.read(from: &reader), let subject = subjects.read(from: &reader),
            let nodes = nodes.read(from: &reader), let kind = reader.byte().flatMap(RecordKind.init)
        else { return nil }
        var row = ProvenanceStore.Row(
            id: RequestID(id), entry: entry, at: at, user: user, subject: subject,
            nodes: nodes.isEmpty ? nil : nodes.split(separator: " ").map(String.init))
        switch kind {
        case .absent: break
        case .whole:
            guard let text = records.read(from: &reader) else { return nil }
            row.record = .whole(text)
        case .parts:
            guard let shared = records.read(from: &reader), let input = reader.number(), let output = reader.number()
            else { return nil }
            row.record = .parts(
                shared: shared, inputTokens: input == 0 ? nil : Int(clamping: input - 1),
                outputTokens: output == 0 ? nil : Int(clamping: output - 1))
        }
        return row
    }
}

extension ProvenanceStore.Row {
    /// The index key of a request. For MeshNode's own IDs it is the embedded time, to a quarter of a second, so that a group has few keys; for
    /// other IDs it is a 64-bit FNV-1a hash. Collisions are resolved by reading the group.
    static func key(of id: RequestID) -> Int64 {
        if let number = id.number { return Int64(number.milliseconds >> 8) }
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in id.description.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        return Int64(bitPattern: hash)
    }

    var key: Int64 { Self.key(of: id) }
    var requestID: String { id.description }
}
