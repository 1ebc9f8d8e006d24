import FoundationEssentials
import TestSupport
import Testing

@testable import Storage

private func response(_ id: String, of user: String = "u", at: UInt64 = 1_000_000, text: String = "{}") -> StoredResponse {
    StoredResponse(
        id: id, owner: ResourceOwner(subject: user, username: "\(user)@x.org", proof: [1, 2]), createdAt: at,
        dataClasses: ["phi", "cui"], input: "[]", response: text)
}

private let limits = ResponseStore.Limits(days: 2, countPerUser: 3, bytesPerUser: 1000, bytes: 1 << 20)

private func open(_ folder: Folder, _ limits: ResponseStore.Limits = limits) throws -> ResponseStore {
    let thread = StorageThread()
    try thread.start()
    return try ResponseStore.open(folder.path + "/responses.db", thread: thread, limits: limits, now: 1_000_000).store
}

@Suite struct ResponseStoreTests {
    @Test func responseIsStoredUntilDeleted() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save(response("a"), now: 1_000_000))
        let again = try open(folder)
        #expect(try await again.find("a", now: 1_000_000) == response("a"))
        #expect(try await again.find("b", now: 1_000_000) == nil)
        #expect(try await again.delete("a"))
        #expect(try await again.delete("a") == false)
        #expect(try await again.find("a", now: 1_000_000) == nil)
        #expect(folder.mode(folder.path + "/responses.db") == 0o600)
    }

    @Test func duplicateIDIsRejected() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save(response("a"), now: 1_000_000))
        await #expect(throws: StorageError.self) { try await store.save(response("a", of: "v"), now: 1_000_000) }
        #expect(try await store.find("a", now: 1_000_000)?.owner.subject == "u")
    }

    @Test func perUserLimitsEvictTheOldest() async throws {
        let folder = try Folder()
        let store = try open(folder)
        for id in ["a", "b", "c", "d"] { #expect(try await store.save(response(id), now: 1_000_000)) }
        #expect(try await store.save(response("e", of: "v"), now: 1_000_000))
        var left: [String] = []
        for id in ["a", "b", "c", "d", "e"] where try await store.find(id, now: 1_000_000) != nil { left.append(id) }
        #expect(left == ["b", "c", "d", "e"])
        // The oldest responses are evicted for a large one. A response larger than the user's whole limit is not stored.
        #expect(try await store.save(response("f", text: String(repeating: "x", count: 997)), now: 1_000_000))
        #expect(try await store.find("d", now: 1_000_000) == nil)
        #expect(try await store.save(response("g", text: String(repeating: "x", count: 999)), now: 1_000_000) == false)
        #expect(try await store.find("f", now: 1_000_000) != nil)
    }

    @Test func fullFileRejectsNewResponses() async throws {
        let folder = try Folder()
        let store = try open(
            folder, ResponseStore.Limits(days: 2, countPerUser: 9, bytesPerUser: 1 << 20, bytes: 200_000))
        let large = String(repeating: "x", count: 100_000)
        #expect(try await store.save(response("a", text: large), now: 1_000_000))
        #expect(try await store.save(response("b", of: "v", text: large), now: 1_000_000) == false)
        #expect(try await store.find("a", now: 1_000_000) != nil)
        #expect(try await store.delete("a"))
        #expect(try await store.save(response("b", of: "v", text: large), now: 1_000_000))
    }

    @Test func expiredResponseIsNotFound() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save(response("a"), now: 1_000_000))
        let days: UInt64 = 2 * 86_400
        #expect(try await store.find("a", now: 1_000_000 + days) != nil)
        #expect(try await store.find("a", now: 1_000_001 + days) == nil)
        try await store.expire(now: 1_000_001 + days)
        #expect(try await store.find("a", now: 1_000_000) == nil)
    }

    @Test(arguments: ["u", "u@x.org"])
    func purgeDeletesAllResponsesOfAUser(_ name: String) async throws {
        let folder = try Folder()
        let store = try open(folder)
        for (id, user) in [("a", "u"), ("b", "u"), ("c", "v")] {
            #expect(try await store.save(response(id, of: user, text: "a secret of \(user)"), now: 1_000_000))
        }
        #expect(try await store.purge(user: name) == 2)
        #expect(try await store.purge(user: name) == 0)
        #expect(try await store.find("c", now: 1_000_000) != nil)
        var left = ""
        for file in try FileManager.default.contentsOfDirectory(atPath: folder.path) {
            left += String(decoding: FileManager.default.contents(atPath: folder.path + "/" + file) ?? Data(), as: UTF8.self)
        }
        #expect(!left.contains("a secret of u") && left.contains("a secret of v"), "the text is gone from the disk too")
    }
}
