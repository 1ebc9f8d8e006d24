import TestSupport
import Testing

@testable import Batches
@testable import Storage

private let limits = FileStore.Limits(fileBytes: 100, bytesPerUser: 150, countPerUser: 3)

private func store(_ folder: Folder) throws -> FileStore {
    let thread = StorageThread()
    try thread.start()
    return try FileStore(directory: folder.path + "/files", thread: thread, limits: limits)
}

private func owner(_ user: String) -> ResourceOwner { ResourceOwner(subject: user, username: "\(user)@x.org") }

private func upload(_ store: FileStore, _ id: String, of user: String = "u", bytes: Int = 10, expiresAt: UInt64? = nil)
    async throws
{
    try await store.begin(id, of: owner(user))
    do {
        try await store.append(id, of: owner(user), [UInt8](repeating: 7, count: bytes))
    } catch {
        await store.abort(id, of: owner(user))
        throw error
    }
    _ = try await store.finish(
        StoredFile(id: id, owner: owner(user), name: "n", purpose: "batch", createdAt: 5, expiresAt: expiresAt, bytes: 0))
}

@Suite struct FileStoreTests {
    @Test func onlyFinishedUploadsSurviveARestart() async throws {
        let folder = try Folder()
        let first = try store(folder)
        try await upload(first, "a", bytes: 60)
        try await first.begin("half", of: owner("u"))
        try await first.append("half", of: owner("u"), [1, 2, 3])
        let restarted = try store(folder)
        #expect(await restarted.list(now: 6) { _ in true }.map(\.id) == ["a"])
        #expect(try await restarted.read("a", 50..<1000) == [UInt8](repeating: 7, count: 10))
        // The interrupted upload uses no space.
        try await upload(restarted, "b", bytes: 90)
        #expect(await restarted.delete("a"))
        #expect(await restarted.find("a", now: 6) == nil)
        await #expect(throws: StorageError.self) { try await restarted.read("a", 0..<1) }
    }

    @Test func uploadsInProgressCountTowardTheFileLimit() async throws {
        let folder = try Folder()
        let store = try store(folder)
        for id in ["a", "b", "c"] { try await store.begin(id, of: owner("u")) }
        await #expect(throws: StorageError.self) { try await store.begin("d", of: owner("u")) }
        await store.abort("a", of: owner("u"))
        try await store.begin("d", of: owner("u"))
    }

    @Test func aBatchCopyCountsTowardBytesButNotFiles() async throws {
        let folder = try Folder()
        let store = try store(folder)
        for id in ["a", "b", "c"] { try await upload(store, id, bytes: 30) }
        try await store.begin("copy", of: owner("u"), isCopy: true)
        try await store.append("copy", of: owner("u"), [UInt8](repeating: 7, count: 60))
        await #expect(throws: StorageError.self) { try await store.append("copy", of: owner("u"), [7]) }
        _ = try await store.finish(
            StoredFile(id: "copy", owner: owner("u"), name: "", purpose: StoredFile.copyPurpose, createdAt: 5, bytes: 0))
        #expect(await store.list(now: 6) { _ in true }.map(\.id) == ["a", "b", "c"])
        await store.delete("copy")
        try await store.checkSpace(60, of: owner("u"))
    }

    @Test func limitsApplyPerUser() async throws {
        let folder = try Folder()
        let store = try store(folder)
        await #expect(throws: StorageError.self) { try await upload(store, "long", bytes: 101) }
        for id in ["a", "b"] { try await upload(store, id, bytes: 70) }
        try await store.checkSpace(10, of: owner("u"))
        await #expect(throws: StorageError.self) { try await store.checkSpace(11, of: owner("u")) }
        await #expect(throws: StorageError.self) { try await upload(store, "c", bytes: 11) }
        try await upload(store, "c", bytes: 10)
        await #expect(throws: StorageError.self) { try await upload(store, "d", bytes: 0) }
        // Other users' files do not count, and deleting a file frees its space.
        try await upload(store, "e", of: "v", bytes: 100)
        #expect(await store.purge(user: "v@x.org") == 1)
        await store.delete("a")
        try await upload(store, "d", bytes: 70)
        withExtendedLifetime(folder) {}
    }

    @Test func expiredFilesAreDeleted() async throws {
        let folder = try Folder()
        let store = try store(folder)
        try await upload(store, "a", expiresAt: 100)
        #expect(await store.find("a", now: 99) != nil)
        #expect(await store.find("a", now: 100) == nil)
        await store.expire(now: 100)
        #expect(await store.list(now: 0) { _ in true }.isEmpty)
        withExtendedLifetime(folder) {}
    }
}
