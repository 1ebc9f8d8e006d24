import Glibc
import Testing
import Trust

@testable import Configuration
@testable import Federation
@testable import OperatingSystem
@testable import StateCommands
@testable import Storage
@testable import Usage

private func write(_ text: String, _ path: String) throws {
    try SecretFile.makeDirectory(ConfigurationFile.directory(of: path))
    try SecretFile.write(path, Array(text.utf8))
}

/// A temporary path, removed on deinit.
private final class Folder {
    let path = "/tmp/meshnode-state-\(UInt64.random(in: 0 ... .max))"
    deinit { removeTree(path) }
}

private func read(_ path: String) -> String? { (try? PublicFile.read(path)).map { String(decoding: $0, as: UTF8.self) } }

@Test func anInterruptedRestoreIsRolledBack() throws {
    let folder = Folder()
    let directory = folder.path + "/state"
    // Two files were set aside, and for one of them the new one is in place.
    try write("new", "\(directory)/keys.db")
    try write("old", "\(directory)/unfinished-restore-5/keys.db")
    try write("old", "\(directory)/unfinished-restore-5/keys.db-wal")
    try write("new", "\(directory)/restoring-abc/blocks.db")
    try write("7", "\(directory)/generation")
    _ = try StateDirectory.claim(directory)
    #expect(read("\(directory)/keys.db") == "old")
    #expect(DirectoryNames.all(in: directory) == ["generation", "keys.db", "keys.db-wal", "lock"])
}

@Test func aFailedSwapLeavesTheStateUnchanged() throws {
    let folder = Folder()
    let directory = folder.path + "/state"
    try write("old", "\(directory)/keys.db")
    // A directory cannot be replaced by a file.
    try write("", "\(directory)/policy/inner")
    let new = try StateSwap.prepare(in: directory)
    try write("new", "\(new)/keys.db")
    try write("new", "\(new)/policy")
    #expect(throws: CommandFailure.self) { try StateSwap(directory: directory).swap(["keys.db"], for: new) }
    #expect(read("\(directory)/keys.db") == "old")
    #expect(DirectoryNames.all(in: directory) == ["keys.db", "policy"])
}

private struct RestoreFixture {
    private let folder = Folder()
    var backup: String { folder.path + "/backup" }
    var directory: String { folder.path + "/state" }

    init() throws {
        try write("", "\(directory)/lock")
        try write("", "\(backup)/state/lock")
    }

    func restore(_ names: [String]) throws -> Restore.Outcome {
        var manifest = BackupManifest(at: "2026-01-01T00:00:00Z")
        manifest.files = names.map { BackupManifest.File(path: "state/\($0)", bytes: 0, sha256: "") }
        return try Restore(backup: backup, manifest: manifest, directory: directory).run()
    }
}

@Test(arguments: [("5", "7", "7"), ("7", "5", "7"), ("5", nil, "5"), ("5", "damaged", "5")] as [(String, String?, String)])
func theHigherGenerationIsKept(_ backedUp: String, _ present: String?, _ after: String) throws {
    let fixture = try RestoreFixture()
    try write(backedUp, "\(fixture.backup)/state/generation")
    if let present { try write(present, "\(fixture.directory)/generation") }
    _ = try fixture.restore(["generation"])
    #expect(read("\(fixture.directory)/generation") == after)
}

@Test func federationStatementsAreMerged() throws {
    let fixture = try RestoreFixture()
    try write("a\nb\n", "\(fixture.backup)/state/statements.jws")
    try write("b\nc\n", "\(fixture.directory)/statements.jws")
    let outcome = try fixture.restore(["statements.jws"])
    #expect(read("\(fixture.directory)/statements.jws") == "a\nb\nc\n")
    #expect(outcome.warnings == [])
    #expect(outcome.previousState.map { read("\($0)/statements.jws") } == "b\nc\n")
}

/// An invitation used since the backup must not become valid again.
@Test func usedInvitationsStayUsed() throws {
    let fixture = try RestoreFixture()
    let make = { (path: String, uses: [String]) throws(StorageError) in
        let database = try DatabaseFile.open(path, migrations: InviteStore.migrations, nowSeconds: 1)
        try database.execute("INSERT INTO invites VALUES (x'01', 'beta', 1, NULL, 0, 9, 1, 'op', NULL)")
        for key in uses { try database.execute("INSERT INTO uses VALUES (x'01', x'\(key)', 'b1', '', 9, 2, '')") }
    }
    try make("\(fixture.backup)/state/federation.db", [])
    try make("\(fixture.directory)/federation.db", ["02"])
    let outcome = try fixture.restore(["federation.db"])
    #expect(outcome.warnings == [])
    let after = try DatabaseFile.open(
        "\(fixture.directory)/federation.db", migrations: InviteStore.migrations, nowSeconds: 3)
    #expect(try after.integer("SELECT count(*) FROM uses") == 1)
    #expect(try after.integer("SELECT count(*) FROM invites") == 1)
}

@Test func warnsIfRowsCannotBePreserved() throws {
    let fixture = try RestoreFixture()
    _ = try DatabaseFile.open("\(fixture.backup)/state/blocks.db", migrations: ["CREATE TABLE blocks (id)"], nowSeconds: 1)
    try write(
        "no database, and long enough to be told from an empty one: its first bytes say so", "\(fixture.directory)/blocks.db"
    )
    let outcome = try fixture.restore(["blocks.db"])
    #expect(outcome.warnings.count == 1 && outcome.warnings[0].contains("blocks.db, is undone"), "\(outcome.warnings)")
}

/// Appends entries to a directory's audit log, creating it if needed.
private func appendAuditEntries(_ texts: [String], in directory: String) async throws {
    let thread = StorageThread()
    try thread.start()
    let log = try AuditLog(directory: directory, federation: "f", site: "s", node: "n", thread: thread)
    for text in texts { log.record(.operator, actor: "op", subject: text) }
    await log.flush()
}

@Test func theAuditLogIsNotRolledBack() async throws {
    let fixture = try RestoreFixture()
    let backedUp = "\(fixture.backup)/state"
    try await appendAuditEntries(["one", "two"], in: fixture.directory)
    try DatabaseFile.copy("\(fixture.directory)/audit.db", to: "\(backedUp)/audit.db")
    try await appendAuditEntries(["three"], in: fixture.directory)
    let head = try AuditVerification.check(directory: fixture.directory).head
    let outcome = try fixture.restore(["audit.db"])
    #expect(try AuditVerification.check(directory: fixture.directory).head == head)
    #expect(outcome.warnings == [] && outcome.previousState == nil)
}

/// The node was set up afresh before the restore. The backup's log is restored, with a warning about the other one.
@Test func anUnrelatedAuditLogIsSetAside() async throws {
    let fixture = try RestoreFixture()
    try await appendAuditEntries(["one"], in: "\(fixture.backup)/state")
    let head = try AuditVerification.check(directory: "\(fixture.backup)/state").head
    try await appendAuditEntries(["an", "other", "log"], in: fixture.directory)
    let outcome = try fixture.restore(["audit.db"])
    #expect(try AuditVerification.check(directory: fixture.directory).head == head)
    #expect(
        outcome.warnings.count == 1 && outcome.warnings[0].contains("does not continue the backup"), "\(outcome.warnings)")
}

/// Records requests of one output token each, `minute` minutes after a fixed time.
private func recordUsage(_ requests: [String], in directory: String, from minute: UInt64) async throws {
    let thread = StorageThread()
    try thread.start()
    let now = 1_797_595_200_000 + minute * 60_000
    let store = try AccountStore.open("\(directory)/usage.db", me: "s/n", thread: thread, now: now).store
    let rows = requests.map { id in
        var row = AccountRow(
            requestID: id, entry: "s/n", server: "s/n", at: now, user: "u@x.org", subject: "1", model: "m", route: "chat",
            outcome: "answered", status: 200)
        row.outputTokens = 1
        return row
    }
    try await store.save(entries: rows.map { AccountEntry($0) }, now: now)
}

private func outputTokens(in directory: String) async throws -> [Int] {
    let thread = StorageThread()
    try thread.start()
    let reader = try UsageReader("\(directory)/usage.db", thread: thread)
    return try await reader.sums(UsageQuery(by: [.user])).map(\.outputTokens)
}

/// Usage recorded since the backup is preserved, and nothing is counted twice.
@Test func accountsAreNotRolledBack() async throws {
    let fixture = try RestoreFixture()
    try await recordUsage(["one", "two"], in: fixture.directory, from: 0)
    try DatabaseFile.copy("\(fixture.directory)/usage.db", to: "\(fixture.backup)/state/usage.db")
    try await recordUsage(["three"], in: fixture.directory, from: 5)
    #expect(try fixture.restore(["usage.db"]).warnings == [])
    #expect(try await outputTokens(in: fixture.directory) == [3])
}

/// The node was set up afresh before the restore, so both sets of accounts are merged.
@Test func unrelatedAccountsAreAdded() async throws {
    let fixture = try RestoreFixture()
    try await recordUsage(["one", "two"], in: "\(fixture.backup)/state", from: 0)
    try await recordUsage(["three", "four", "five"], in: fixture.directory, from: 5)
    #expect(try fixture.restore(["usage.db"]).warnings == [])
    #expect(try await outputTokens(in: fixture.directory) == [5])
}

@Test(arguments: [
    ("usage.db", true), ("keys.db", true), ("statements.jws", true), ("generation", true), ("audit-1-9.db", true),
    ("lock", false),
    ("keys.db-wal", false), ("keys.db.damaged-5", false), ("keys.db.version1-5", false), ("audit.db.next", false),
    ("node.log", false),
])
func aBackupIncludesOnlyStateFiles(_ name: String, _ isIncluded: Bool) {
    #expect(StateDirectory.isStateFile(name) == isIncluded)
}
