import API
import Base
import OperatingSystem
import Selection
import Storage

/// The site's choices of variants. They take effect at once, and are kept in `variants.db`.
final class ChoiceStore: Sendable {
    struct Entry: Sendable {
        let record: ReplicatedRecord
        let choice: VariantChoice
        let binding: VariantBinding
    }

    static let fileName = "variants.db"
    /// Other sites make up names, so none of them may fill the store.
    static let maxChoicesPerSite = 1024
    static let maxChoices = 16_384

    private let site: String
    private let entries = Locked<[String: Entry]>([:])
    private let file: ChoiceDatabase

    /// - Parameter site: this node's.
    init(path: String, thread: StorageThread, site: String, log: Logger) throws(StorageError) {
        let database = try DatabaseFile.open(path, migrations: ChoiceDatabase.migrations, nowSeconds: wallSeconds())
        if let damaged = database.damagedFile {
            log.finding(.storage).error("the variants of embeddings are lost, and are chosen again: damaged=\(damaged)")
        }
        let records = try ChoiceDatabase.load(database)
        self.site = site
        file = ChoiceDatabase(database: database, thread: thread)
        merge(records)
    }

    subscript(name: VectorName) -> Entry? {
        let id = name.id
        return entries.withLock { $0[id] }
    }

    var all: [Entry] { entries.withLock { Array($0.values) } }

    /// Whether one more name may be bound to a site's weights.
    func hasRoom(forWeightsOf site: String) -> Bool {
        let known = all
        return known.count < Self.maxChoices
            && known.count(where: { $0.choice.weights.site == site }) < Self.maxChoicesPerSite
    }

    private func merge(_ records: [ReplicatedRecord]) {
        for record in records {
            guard var choice = record.decoded(as: VariantChoice.self) else { continue }
            if choice.isOwn { choice.weights.site = site }
            let entry = Entry(record: record, choice: choice, binding: VariantBinding(choice.weights, .same))
            entries.withLock { entries in
                if let known = entries[record.id], known.record >= record { return }
                entries[record.id] = entry
            }
        }
    }
}

extension ChoiceStore: ReplicatedStore {
    var recordKind: String { VariantChoice.recordKind }

    func versions() -> [String: Int64] { entries.withLock { $0.mapValues(\.record.version) } }

    func records(ids: [String]) -> [ReplicatedRecord] {
        entries.withLock { entries in ids.compactMap { entries[$0]?.record } }
    }

    func apply(_ changes: [ReplicatedRecord]) async throws(StorageError) {
        merge(changes)
        try await file.save { self.records(ids: changes.map(\.id)) }
    }
}

private actor ChoiceDatabase {
    private let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database

    static let migrations = [
        "CREATE TABLE choices (id TEXT PRIMARY KEY, version INTEGER NOT NULL, value TEXT NOT NULL) STRICT;"
    ]

    init(database: consuming Database, thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    static func load(_ database: borrowing Database) throws(StorageError) -> [ReplicatedRecord] {
        var rows = try database.prepare("SELECT id, version, value FROM choices")
        var records: [ReplicatedRecord] = []
        while try rows.step() {
            records.append(
                ReplicatedRecord(
                    kind: VariantChoice.recordKind, id: rows.text(0) ?? "", version: rows.integer(1), value: rows.text(2)))
        }
        return records
    }

    /// - Parameter latest: is called in turn, so that an older record never overwrites a newer one.
    func save(_ latest: @Sendable () -> [ReplicatedRecord]) throws(StorageError) {
        for record in latest() {
            var insert = try database.statement("INSERT OR REPLACE INTO choices VALUES (?, ?, ?)")
            try insert.bind(1, record.id)
            try insert.bind(2, record.version)
            try insert.bind(3, record.value)
            try insert.run()
        }
    }
}
