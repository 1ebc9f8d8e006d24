import API
import Base
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// Keeps `UserNames` in `names.db`.
struct NameStore: Sendable {
    /// A name that nobody has used for this long is free again at the next start.
    static let keptDays = 400

    let names: UserNames
    fileprivate let file: NameDatabase
    /// Nil unless the node is a replica.
    fileprivate let records: RecordLog?

    init(path: String, thread: StorageThread, nowSeconds: UInt64, records: RecordLog? = nil, log: Logger)
        throws(StorageError)
    {
        let database = try DatabaseFile.open(path, migrations: NameDatabase.migrations, nowSeconds: nowSeconds)
        if let damaged = database.damagedFile {
            log.error("the users' names are lost, and go to whoever uses them next: damaged=\(damaged)")
        }
        try database.execute("PRAGMA secure_delete=ON")
        try database.execute("DELETE FROM names WHERE day < \(Int(Retention.seconds(nowSeconds) / 86_400) - Self.keptDays)")
        let entries = try NameDatabase.load(database)
        let file = NameDatabase(database: database, thread: thread)
        self.file = file
        self.records = records
        names = UserNames(entries) { entry in
            Task {
                do throws(StorageError) {
                    try await file.save(entry)
                    try await records?.publish([entry.record])
                } catch {
                    log.finding(.storage).warnThrottled("names", "a user's name cannot be saved: reason=\(error.message)")
                }
            }
        }
    }
}

extension NameStore {
    /// All entries of those who have a subject or have had a name.
    func entries(of user: String) -> [UserNames.Entry] {
        let (all, name) = (names.entries, user.lowercased())
        let subjects = Set(
            all.filter { [$0.subject, $0.person].contains(user) || $0.name.lowercased() == name }.map(\.subject))
        return all.filter { subjects.contains($0.subject) }
    }
}

extension NameStore: ReplicatedStore {
    var recordKind: String { UserNames.Entry.recordKind }

    func versions() -> [String: Int64] { Dictionary(names.entries.map { ($0.recordID, $0.version) }, uniquingKeysWith: max) }

    func records(ids: [String]) -> [ReplicatedRecord] {
        let wanted = Set(ids)
        return names.entries.filter { wanted.contains($0.recordID) }.map(\.record)
    }

    func apply(_ records: [ReplicatedRecord]) async throws(StorageError) {
        let entries = records.compactMap { $0.decoded(as: UserNames.Entry.self) }.filter(\.hasValidDay)
        for entry in entries { names.merge(entry) }
        let removed = Set(records.filter(\.isRemoval).map(\.id))
        let forgotten = removed.isEmpty ? [] : names.forget { removed.contains($0.recordID) }
        for entry in entries { try await file.save(entry) }
        if !forgotten.isEmpty { try await file.delete(forgotten) }
    }
}

/// A purged person may come back. So a removal is not final: it wins over the uses up to its day.
extension UserNames.Entry {
    fileprivate static let recordKind = "name"

    /// It does not show the name, because it stays after a purge.
    fileprivate var recordID: String { SHA256Digest.of("\(person) \(isExclusive) \(name.lowercased())").hex }
    fileprivate var version: Int64 { 2 * Int64(day) }
    fileprivate var hasValidDay: Bool { (0...Int(Int32.max)).contains(day) }

    fileprivate var record: ReplicatedRecord {
        ReplicatedRecord(kind: Self.recordKind, id: recordID, version: version, encoding: self, expiresAt: expiresAt)
    }

    fileprivate func removal(nowSeconds: UInt64) -> ReplicatedRecord {
        var last = self
        last.day = max(day, Int(nowSeconds / 86_400))
        return ReplicatedRecord(
            kind: Self.recordKind, id: recordID, version: last.version + 1, value: nil, expiresAt: last.expiresAt)
    }

    private var expiresAt: UInt64 { UInt64(day + NameStore.keptDays + 1) * 86_400 }
}

/// The names as a store of personal data.
struct NameHistory: PersonalStore {
    let store: NameStore
    let blocks: BlockStore

    var storeName: String { "names" }

    /// An end user's blocked name stays. The block has it anyway, and would no longer hold under another address.
    func purge(user: String) async throws -> Int {
        let blocked = Set(blocks.list(nowSeconds: wallSeconds()).filter { $0.kind == .user }.map { $0.subject.lowercased() })
        let entries = store.entries(of: user).filter { entry in
            let isEndUser = EndUser.owner(in: entry.subject) != entry.subject
            return !(isEndUser && blocked.contains(entry.name.lowercased()))
        }
        try await store.records?.publish(entries.map { $0.removal(nowSeconds: wallSeconds()) })
        try await store.records?.scrubDeletedData()
        try await store.file.delete(entries)
        return store.names.forget { found in entries.contains { $0.person == found.person && $0.name == found.name } }.count
    }
}

private actor NameDatabase {
    private let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database

    static let migrations = [
        """
        CREATE TABLE names(
            person TEXT NOT NULL, subject TEXT NOT NULL, name TEXT NOT NULL, isExclusive INTEGER NOT NULL, site TEXT NOT NULL,
            day INTEGER NOT NULL, PRIMARY KEY(person, name, isExclusive)) STRICT, WITHOUT ROWID;
        """
    ]

    init(database: consuming Database, thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    static func load(_ database: borrowing Database) throws(StorageError) -> [UserNames.Entry] {
        var rows = try database.prepare("SELECT person, subject, name, isExclusive, site, day FROM names")
        var entries: [UserNames.Entry] = []
        while try rows.step() {
            entries.append(
                UserNames.Entry(
                    person: rows.text(0) ?? "", subject: rows.text(1) ?? "", name: rows.text(2) ?? "",
                    isExclusive: rows.integer(3) != 0, site: rows.text(4) ?? "", day: Int(rows.integer(5))))
        }
        return entries
    }

    func save(_ entry: UserNames.Entry) throws(StorageError) {
        var insert = try database.prepare("INSERT OR REPLACE INTO names VALUES(?1,?2,?3,?4,?5,?6)")
        try insert.bind(1, entry.person)
        try insert.bind(2, entry.subject)
        try insert.bind(3, entry.name)
        try insert.bind(4, Int64(entry.isExclusive ? 1 : 0))
        try insert.bind(5, entry.site)
        try insert.bind(6, Int64(entry.day))
        try insert.run()
    }

    func delete(_ entries: [UserNames.Entry]) throws(StorageError) {
        for entry in entries {
            var delete = try database.prepare("DELETE FROM names WHERE person = ?1 AND name = ?2")
            try delete.bind(1, entry.person)
            try delete.bind(2, entry.name)
            try delete.run()
        }
        try database.scrubDeletedData()
    }
}
