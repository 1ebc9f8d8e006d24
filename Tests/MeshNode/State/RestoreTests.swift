import Glibc
import Testing
import Trust

@testable import Configuration
@testable import Federation
@testable import Host
@testable import MeshNode
@testable import Storage
@testable import Usage

private func write(_ text: String, _ path: String) throws {
    try SecretFile.makeDirectory(ConfigurationFile.directory(of: path))
    try SecretFile.write(path, Array(text.utf8))
}

/// A folder of one test, gone with it.
private final class Folder {
    let path = "/tmp/meshnode-state-\(UInt64.random(in: 0 ... .max))"
    deinit { removeTree(path) }
}

private func read(_ path: String) -> String? { (try? PublicFile.read(path)).map { String(decoding: $0, as: UTF8.self) } }

@Test func aRestoreThatWasCutShortIsTakenBack() throws {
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

@Test func whatCannotBePutInPlaceLeavesAllAsItWas() throws {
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

private struct Sides {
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
func theGenerationDoesNotGoBack(_ kept: String, _ present: String?, _ after: String) throws {
    let sides = try Sides()
    try write(kept, "\(sides.backup)/state/generation")
    if let present { try write(present, "\(sides.directory)/generation") }
    _ = try sides.restore(["generation"])
    #expect(read("\(sides.directory)/generation") == after)
}

@Test func whatTheFederationsOperatorSaidIsNotForgotten() throws {
    let sides = try Sides()
    try write("a\nb\n", "\(sides.backup)/state/statements.jws")
    try write("b\nc\n", "\(sides.directory)/statements.jws")
    let outcome = try sides.restore(["statements.jws"])
    #expect(read("\(sides.directory)/statements.jws") == "a\nb\nc\n")
    #expect(outcome.lost == [])
    #expect(outcome.aside.map { read("\($0)/statements.jws") } == "b\nc\n")
}

/// An invitation that was used since then must not be good once more.
@Test func usedInvitationsStayUsed() throws {
    let sides = try Sides()
    let make = { (path: String, uses: [String]) throws(StorageError) in
        let database = try DatabaseFile.open(path, migrations: InviteStore.migrations, nowSeconds: 1)
        try database.execute("INSERT INTO invites VALUES (x'01', 'beta', 1, NULL, 0, 9, 1, 'op', NULL)")
        for key in uses { try database.execute("INSERT INTO uses VALUES (x'01', x'\(key)', 'b1', '', 9, 2, '')") }
    }
    try make("\(sides.backup)/state/federation.db", [])
    try make("\(sides.directory)/federation.db", ["02"])
    let outcome = try sides.restore(["federation.db"])
    #expect(outcome.lost == [])
    let after = try DatabaseFile.open("\(sides.directory)/federation.db", migrations: InviteStore.migrations, nowSeconds: 3)
    #expect(try after.integer("SELECT count(*) FROM uses") == 1)
    #expect(try after.integer("SELECT count(*) FROM invites") == 1)
}

@Test func whatCannotBeTakenOverIsTold() throws {
    let sides = try Sides()
    _ = try DatabaseFile.open("\(sides.backup)/state/blocks.db", migrations: ["CREATE TABLE blocks (id)"], nowSeconds: 1)
    try write(
        "no database, and long enough to be told from an empty one: its first bytes say so", "\(sides.directory)/blocks.db")
    let outcome = try sides.restore(["blocks.db"])
    #expect(outcome.lost.count == 1 && outcome.lost[0].contains("blocks.db, is undone"), "\(outcome.lost)")
}

/// Adds entries to the audit log of a directory, or begins one.
private func note(_ texts: [String], in directory: String) async throws {
    let thread = StorageThread()
    try thread.start()
    let log = try AuditLog(directory: directory, federation: "f", site: "s", node: "n", thread: thread)
    for text in texts { log.record(.operator, actor: "op", subject: text) }
    await log.flush()
}

@Test func theAuditLogDoesNotGoBack() async throws {
    let sides = try Sides()
    let kept = "\(sides.backup)/state"
    try await note(["one", "two"], in: sides.directory)
    try DatabaseFile.copy("\(sides.directory)/audit.db", to: "\(kept)/audit.db")
    try await note(["three"], in: sides.directory)
    let head = try AuditVerification.check(directory: sides.directory).head
    let outcome = try sides.restore(["audit.db"])
    #expect(try AuditVerification.check(directory: sides.directory).head == head)
    #expect(outcome.lost == [] && outcome.aside == nil)
}

/// The node was set up anew before it was restored: the older log goes on, and what is set aside is told.
@Test func anAuditLogThatWasBegunAnewMakesRoom() async throws {
    let sides = try Sides()
    try await note(["one"], in: "\(sides.backup)/state")
    let head = try AuditVerification.check(directory: "\(sides.backup)/state").head
    try await note(["an", "other", "log"], in: sides.directory)
    let outcome = try sides.restore(["audit.db"])
    #expect(try AuditVerification.check(directory: sides.directory).head == head)
    #expect(outcome.lost.count == 1 && outcome.lost[0].contains("does not continue the backup"), "\(outcome.lost)")
}

/// Writes down requests of one token each, the first at minute `from` of a day.
private func account(_ requests: [String], in directory: String, from minute: UInt64) async throws {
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

/// What requests took since the backup stays in the books, and nothing is in them twice.
@Test func accountsDoNotGoBack() async throws {
    let sides = try Sides()
    try await account(["one", "two"], in: sides.directory, from: 0)
    try DatabaseFile.copy("\(sides.directory)/usage.db", to: "\(sides.backup)/state/usage.db")
    try await account(["three"], in: sides.directory, from: 5)
    #expect(try sides.restore(["usage.db"]).lost == [])
    #expect(try await outputTokens(in: sides.directory) == [3])
}

/// The node was set up anew before it was restored: both books are one.
@Test func accountsThatWereBegunAnewAreAdded() async throws {
    let sides = try Sides()
    try await account(["one", "two"], in: "\(sides.backup)/state", from: 0)
    try await account(["three", "four", "five"], in: sides.directory, from: 5)
    #expect(try sides.restore(["usage.db"]).lost == [])
    #expect(try await outputTokens(in: sides.directory) == [5])
}

@Test(arguments: [
    ("usage.db", true), ("keys.db", true), ("statements.jws", true), ("generation", true), ("audit-1-9.db", true),
    ("lock", false),
    ("keys.db-wal", false), ("keys.db.damaged-5", false), ("keys.db.version1-5", false), ("audit.db.next", false),
    ("node.log", false),
])
func aBackupTakes(_ name: String, _ isTaken: Bool) { #expect(StateDirectory.isStateFile(name) == isTaken) }
