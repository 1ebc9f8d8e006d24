import TestSupport
import Testing

@testable import Batches
@testable import Storage

private let limits = FileStore.Limits(fileBytes: 100, bytesPerUser: 150, countPerUser: 3)

private func shelf(_ folder: Folder) throws -> FileStore {
    let thread = StorageThread()
    try thread.start()
    return try FileStore(directory: folder.path + "/files", thread: thread, limits: limits)
}

private func owner(_ user: String) -> ResourceOwner { ResourceOwner(subject: user, username: "\(user)@x.org") }

private func keep(_ shelf: FileStore, _ id: String, of user: String = "u", bytes: Int = 10, until: UInt64? = nil)
    async throws
{
    try await shelf.begin(id, of: owner(user))
    do {
        try await shelf.append(id, of: owner(user), [UInt8](repeating: 7, count: bytes))
    } catch {
        await shelf.giveUp(id, of: owner(user))
        throw error
    }
    _ = try await shelf.finish(
        StoredFile(id: id, owner: owner(user), name: "n", purpose: "batch", createdAt: 5, expiresAt: until, bytes: 0))
}

@Suite struct FileStoreTests {
    @Test func aFileIsThereAfterARestartOrNotAtAll() async throws {
        let folder = try Folder()
        let first = try shelf(folder)
        try await keep(first, "a", bytes: 60)
        try await first.begin("half", of: owner("u"))
        try await first.append("half", of: owner("u"), [1, 2, 3])
        let again = try shelf(folder)
        #expect(await again.list(now: 6) { _ in true }.map(\.id) == ["a"])
        #expect(try await again.read("a", 50..<1000) == [UInt8](repeating: 7, count: 10))
        // What was half there takes up nothing.
        try await keep(again, "b", bytes: 90)
        #expect(await again.delete("a"))
        #expect(await again.find("a", now: 6) == nil)
        await #expect(throws: StorageError.self) { try await again.read("a", 0..<1) }
    }

    @Test func uploadsAtOncePassNoLimit() async throws {
        let folder = try Folder()
        let shelf = try shelf(folder)
        for id in ["a", "b", "c"] { try await shelf.begin(id, of: owner("u")) }
        await #expect(throws: StorageError.self) { try await shelf.begin("d", of: owner("u")) }
        await shelf.giveUp("a", of: owner("u"))
        try await shelf.begin("d", of: owner("u"))
    }

    @Test func aCopyForABatchTakesUpItsUsersRoomAndNoPlace() async throws {
        let folder = try Folder()
        let shelf = try shelf(folder)
        for id in ["a", "b", "c"] { try await keep(shelf, id, bytes: 30) }
        try await shelf.begin("copy", of: owner("u"), isCopy: true)
        try await shelf.append("copy", of: owner("u"), [UInt8](repeating: 7, count: 60))
        await #expect(throws: StorageError.self) { try await shelf.append("copy", of: owner("u"), [7]) }
        _ = try await shelf.finish(
            StoredFile(id: "copy", owner: owner("u"), name: "", purpose: StoredFile.copyPurpose, createdAt: 5, bytes: 0))
        #expect(await shelf.list(now: 6) { _ in true }.map(\.id) == ["a", "b", "c"])
        await shelf.delete("copy")
        try await shelf.checkRoom(60, of: owner("u"))
    }

    @Test func eachUserHasRoomForSome() async throws {
        let folder = try Folder()
        let shelf = try shelf(folder)
        await #expect(throws: StorageError.self) { try await keep(shelf, "long", bytes: 101) }
        for id in ["a", "b"] { try await keep(shelf, id, bytes: 70) }
        try await shelf.checkRoom(10, of: owner("u"))
        await #expect(throws: StorageError.self) { try await shelf.checkRoom(11, of: owner("u")) }
        await #expect(throws: StorageError.self) { try await keep(shelf, "c", bytes: 11) }
        try await keep(shelf, "c", bytes: 10)
        await #expect(throws: StorageError.self) { try await keep(shelf, "d", bytes: 0) }
        // Another user's are not counted, and what is deleted makes room.
        try await keep(shelf, "e", of: "v", bytes: 100)
        #expect(await shelf.purge(user: "v@x.org") == 1)
        await shelf.delete("a")
        try await keep(shelf, "d", bytes: 70)
        withExtendedLifetime(folder) {}
    }

    @Test func whatIsOverIsGone() async throws {
        let folder = try Folder()
        let shelf = try shelf(folder)
        try await keep(shelf, "a", until: 100)
        #expect(await shelf.find("a", now: 99) != nil)
        #expect(await shelf.find("a", now: 100) == nil)
        await shelf.expire(now: 100)
        #expect(await shelf.list(now: 0) { _ in true }.isEmpty)
        withExtendedLifetime(folder) {}
    }
}
