import API
import Gossip
import Host
import Routing
import Storage

/// Keeps `UserNames` in `names.db`.
struct NameStore: Sendable {
    /// A name that nobody has used for this long is free again at the next start.
    static let keptDays = 400

    let names: UserNames
    private let file: NameDatabase

    init(path: String, thread: StorageThread, nowSeconds: UInt64, log: Logger) throws(StorageError) {
        let database = try DatabaseFile.open(path, migrations: NameDatabase.migrations, nowSeconds: nowSeconds)
        if let damaged = database.damagedFile {
            log.error("the users' names are lost, and go to whoever uses them next: damaged=\(damaged)")
        }
        try database.execute("PRAGMA secure_delete=ON")
        try database.execute("DELETE FROM names WHERE day < \(Int(nowSeconds / 86_400) - Self.keptDays)")
        let entries = try NameDatabase.load(database)
        let file = NameDatabase(database: database, thread: thread)
        self.file = file
        names = UserNames(entries) { entry in
            Task {
                do throws(StorageError) { try await file.save(entry) } catch {
                    log.warnThrottled("names", "a user's name cannot be saved: reason=\(error.message)")
                }
            }
        }
    }
}

extension NameStore: PersonalStore {
    var storeName: String { "names" }

    func purge(user: String) async throws -> Int {
        let subjects = Set(
            names.entries.filter { [$0.subject, $0.person].contains(user) || $0.name.lowercased() == user.lowercased() }.map(
                \.subject))
        try await file.delete(subjects)
        return names.forget { subjects.contains($0.subject) }.count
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

    func delete(_ subjects: Set<String>) throws(StorageError) {
        for subject in subjects {
            var delete = try database.prepare("DELETE FROM names WHERE subject = ?1")
            try delete.bind(1, subject)
            try delete.run()
        }
        try database.scrubDeletedData()
    }
}
