import APITypes
import Base
import FoundationEssentials
import Selection
import Testing
import Trust

@testable import API
@testable import Access
@testable import Storage

private let now: UInt64 = 2_000_000_000

private final class Fixture: Sendable {
    let folder: String
    let thread: StorageThread
    let messages = Locked<[String]>([])

    init() throws {
        folder = FileManager.default.temporaryDirectory.path + "/blocks-\(UInt64.random(in: 0 ... .max))"
        try SecretFile.makeDirectory(folder)
        thread = StorageThread()
        try thread.start()
    }

    var path: String { folder + "/blocks.db" }

    func open(at time: UInt64 = now) throws(StorageError) -> BlockStore {
        try BlockStore(path: path, thread: thread, nowSeconds: time) { [self] _, message in
            messages.withLock { $0.append(message) }
        }
    }

    func remove() { try? FileManager.default.removeItem(atPath: folder) }
}

private func request(_ kind: BlockKind, _ subject: String, seconds: UInt64? = nil) -> BlockRequest {
    BlockRequest(kind: kind, subject: subject, reason: "a test", seconds: seconds)
}

@Test func blocksApplyImmediatelyAndAfterRestart() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let store = try fixture.open()
    let bob = try await store.add(request(.user, "bob", seconds: 60), by: "ops", nowSeconds: now)
    let model = try await store.add(request(.model, "m"), by: "ops", nowSeconds: now)
    #expect(store.blocks.current?.all == [bob, model])
    #expect(bob.until == now + 60 && model.until == nil && bob.id != model.id)
    let again = try fixture.open(at: now + 59)
    #expect(again.list(nowSeconds: now + 59) == [bob, model])
    // A block expires without any cleanup, also across a restart.
    #expect(again.list(nowSeconds: now + 60) == [model])
    #expect(try fixture.open(at: now + 60).list(nowSeconds: now + 60) == [model])
    let lifted = try await again.lift(nowSeconds: now) { $0.id == model.id }
    #expect(lifted == [model])
    let none = try await again.lift(nowSeconds: now) { $0.id == model.id }
    #expect(none.isEmpty)
    #expect(try fixture.open().list(nowSeconds: now) == [bob])
}

@Test func blockStaysActiveIfLiftCannotBeSaved() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let store = try fixture.open()
    let bob = try await store.add(request(.user, "bob"), by: "ops", nowSeconds: now)
    let database = try Database(path: fixture.path)
    try database.execute("ALTER TABLE blocks RENAME TO aside")
    do throws(APIError) {
        _ = try await store.lift(nowSeconds: now) { $0.id == bob.id }
        Issue.record("it was lifted")
    } catch { #expect(error.status == 503) }
    #expect(store.blocks.current?.all == [bob])
    // Once more, as the error says.
    try database.execute("ALTER TABLE aside RENAME TO blocks")
    #expect(try await store.lift(nowSeconds: now) { $0.id == bob.id } == [bob])
    #expect(store.blocks.current == nil)
    #expect(try fixture.open().list(nowSeconds: now).isEmpty)
}

@Test func blockReplacesOneWithSameSubject() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let store = try fixture.open()
    _ = try await store.add(request(.user, "bob"), by: "ops", nowSeconds: now)
    let second = try await store.add(request(.user, "bob", seconds: 5), by: "other", nowSeconds: now)
    #expect(store.list(nowSeconds: now) == [second])
    #expect(try fixture.open().list(nowSeconds: now) == [second])
}

@Test func replacedBlockStaysRemovedAfterFailedWrite() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let store = try fixture.open()
    _ = try await store.add(request(.user, "bob"), by: "ops", nowSeconds: now)
    let database = try Database(path: fixture.path)
    try database.execute("ALTER TABLE blocks RENAME TO aside")
    for seconds: UInt64 in [5, 6] {
        do throws(APIError) {
            _ = try await store.add(request(.user, "bob", seconds: seconds), by: "ops", nowSeconds: now)
            Issue.record("it was written")
        } catch { #expect(error.status == 503) }
    }
    #expect(store.list(nowSeconds: now).map(\.until) == [now + 6], "the block is active anyway")
    try database.execute("ALTER TABLE aside RENAME TO blocks")
    #expect(try await store.lift(nowSeconds: now) { $0.subject == "bob" }.count == 1)
    #expect(try fixture.open().list(nowSeconds: now).isEmpty, "the first is not back after a start")
}

@Test func numberOfBlocksIsLimited() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    _ = try fixture.open()
    // Insert all but one directly: adding them one by one would dominate the test time.
    try Database(path: fixture.path).execute(
        """
        INSERT INTO blocks
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < \(Block.allowed - 1))
        SELECT 'id-' || i, 'user', 'user-' || i, 'a test', 'ops', \(now), NULL FROM n
        """)
    let store = try fixture.open()
    _ = try await store.add(request(.user, "the last", seconds: 5), by: "ops", nowSeconds: now)
    do throws(APIError) {
        _ = try await store.add(request(.user, "one more"), by: "ops", nowSeconds: now)
        Issue.record("it was taken")
    } catch { #expect(error.status == 409) }
    // One that has expired makes room.
    _ = try await store.add(request(.user, "one more"), by: "ops", nowSeconds: now + 5)
    #expect(store.list(nowSeconds: now + 5).count == Block.allowed)
}

@Test func aDamagedFileIsolatesTheNode() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    try Data(repeating: 7, count: 8192).write(to: URL(filePath: fixture.path))
    let store = try fixture.open()
    #expect(store.blocks.current?.isolation(nowSeconds: now) != nil)
    #expect(fixture.messages.withLock { $0 }.contains { $0.contains("isolated") })
    // And still after another start, until somebody lifts it.
    let again = try fixture.open()
    #expect(again.blocks.current?.isolation(nowSeconds: now) != nil)
    _ = try await again.lift(nowSeconds: now) { $0.kind == .isolation }
    #expect(try fixture.open().blocks.current == nil)
}
