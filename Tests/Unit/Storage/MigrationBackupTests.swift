import FoundationEssentials
import TestSupport
import Testing

@testable import Storage

private let first = ["CREATE TABLE fruit (name TEXT)"]
private let second = first + ["ALTER TABLE fruit ADD COLUMN colour TEXT DEFAULT 'green'"]
private let third = second + ["ALTER TABLE fruit ADD COLUMN weight INTEGER"]

private func open(_ folder: Folder, _ migrations: [String], _ now: UInt64) throws(StorageError) -> Database {
    try DatabaseFile.open(folder.file, migrations: migrations, nowSeconds: now)
}

@Test func backupIsMadeBeforeAMigration() throws {
    let folder = try Folder()
    do {
        let database = try open(folder, first, 1000)
        try database.execute("INSERT INTO fruit VALUES ('pear')")
        #expect(folder.names.allSatisfy { !$0.contains(".version") }, "a new file has no past")
    }
    do { _ = try open(folder, second, 2000) }
    let copy = folder.file + ".version1-2000"
    #expect(folder.mode(copy) == 0o600)
    // An older version names the backup in its error, and can open that backup.
    let error = #expect(throws: StorageError.self) { _ = try open(folder, first, 2500) }
    #expect(error?.code == .newer)
    #expect(error?.message.contains("meshnode restore \(copy)") == true, "\(error?.message ?? "")")
    let old = try DatabaseFile.open(copy, migrations: first, nowSeconds: 3000)
    #expect(try old.integer("SELECT count(*) FROM fruit WHERE name = 'pear'") == 1)
}

@Test func onlyTheNewestBackupIsRetainedUntilItExpires() throws {
    let folder = try Folder()
    do { _ = try open(folder, first, 1000) }
    do { _ = try open(folder, second, 2000) }
    do { _ = try open(folder, third, 3000) }
    #expect(folder.names.filter { $0.contains(".version") } == ["keys.db.version2-3000"])
    do { _ = try open(folder, third, 3000 + MigrationBackup.retentionSeconds) }
    #expect(folder.names.contains("keys.db.version2-3000"))
    do { _ = try open(folder, third, 3001 + MigrationBackup.retentionSeconds) }
    #expect(folder.names.allSatisfy { !$0.contains(".version") })
}

@Test func scrubbingRemovesBackups() throws {
    let folder = try Folder()
    do { _ = try open(folder, first, 1000) }
    let database = try open(folder, second, 2000)
    #expect(folder.names.contains("keys.db.version1-2000"))
    try database.scrubDeletedData()
    #expect(folder.names.allSatisfy { !$0.contains(".version") })
}

@Test func copyIsConsistentWhileOthersWrite() throws {
    let folder = try Folder()
    let database = try open(folder, first, 1000)
    try database.execute("INSERT INTO fruit VALUES ('pear')")
    let copy = folder.path + "/copy.db"
    try DatabaseFile.copy(folder.file, to: copy)
    try database.execute("INSERT INTO fruit VALUES ('fig')")
    try DatabaseFile.check(copy)
    #expect(folder.mode(copy) == 0o600)
    #expect(try DatabaseFile.open(copy, migrations: first, nowSeconds: 1).integer("SELECT count(*) FROM fruit") == 1)
    let error = #expect(throws: StorageError.self) { try DatabaseFile.copy(folder.file, to: copy) }
    #expect(error?.code == .file, "nothing is overwritten")
}

@Test(arguments: [
    ("keys.db.version1-1766083678", true), ("keys.db.version1-", false), ("keys.db.version0-5", false), ("keys.db", false),
    ("keys.db.version1-2-3", false), ("keys.db.damaged-5", false),
])
func backupNamesAreParsed(_ name: String, _ isOne: Bool) {
    let copy = MigrationBackup(path: "/state/\(name)")
    #expect((copy != nil) == isOne)
    #expect(copy == nil || copy?.original == "/state/keys.db" && copy?.version == 1 && copy?.createdAt == 1_766_083_678)
}
