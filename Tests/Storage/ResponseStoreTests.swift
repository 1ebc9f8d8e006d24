import FoundationEssentials
import TestSupport
import Testing

@testable import Storage

private func response(_ id: String, of user: String = "u") -> StoredResponse {
    StoredResponse(
        id: id, owner: ResourceOwner(subject: user, username: "\(user)@x.org", proof: [1, 2]), createdAt: 1_000_000,
        dataClasses: ["phi", "cui"])
}

extension ResponseStore {
    fileprivate func save(_ id: String, of user: String = "u", text: String = "{}", input: [String] = []) throws -> Bool {
        try Array(input.joined().utf8).withUnsafeBytes { bytes in
            var end = 0
            let items = input.map { item in
                end += item.utf8.count
                return UnsafeRawBufferPointer(rebasing: bytes[end - item.utf8.count..<end])
            }
            return try save(response(id, of: user), Array(text.utf8)[...], input: BorrowedItems(items), now: 1_000_000)
        }
    }

    fileprivate func text(_ part: Part, of id: String) throws -> String? {
        try read(part, of: id).map { String(decoding: $0, as: UTF8.self) }
    }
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
        #expect(try await store.save("a"))
        let again = try open(folder)
        let found = try await again.find("a", now: 1_000_000)
        #expect(found?.owner == response("a").owner && found?.dataClasses == ["phi", "cui"])
        #expect(try await again.text(.response, of: "a") == "{}")
        #expect(try await again.text(.input, of: "a") == "[]")
        #expect(try await again.find("b", now: 1_000_000) == nil)
        #expect(try await again.delete("a"))
        #expect(try await again.delete("a") == false)
        #expect(try await again.find("a", now: 1_000_000) == nil)
        #expect(folder.mode(folder.path + "/responses.db") == 0o600)
    }

    @Test func duplicateIDIsRejected() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save("a"))
        await #expect(throws: StorageError.self) { try await store.save("a", of: "v") }
        #expect(try await store.find("a", now: 1_000_000)?.owner.subject == "u")
    }

    @Test func perUserLimitsEvictTheOldest() async throws {
        let folder = try Folder()
        let store = try open(folder)
        for id in ["a", "b", "c", "d"] { #expect(try await store.save(id)) }
        #expect(try await store.save("e", of: "v"))
        var left: [String] = []
        for id in ["a", "b", "c", "d", "e"] where try await store.find(id, now: 1_000_000) != nil { left.append(id) }
        #expect(left == ["b", "c", "d", "e"])
        // The oldest responses are evicted for a large one. A response larger than the user's whole limit is not stored.
        #expect(try await store.save("f", text: String(repeating: "x", count: 999)))
        #expect(try await store.find("d", now: 1_000_000) == nil)
        #expect(try await store.save("g", text: String(repeating: "x", count: 1001)) == false)
        #expect(try await store.find("f", now: 1_000_000) != nil)
    }

    @Test func fullFileRejectsNewResponses() async throws {
        let folder = try Folder()
        let store = try open(
            folder, ResponseStore.Limits(days: 2, countPerUser: 9, bytesPerUser: 1 << 20, bytes: 200_000))
        let large = String(repeating: "x", count: 100_000)
        #expect(try await store.save("a", text: large))
        #expect(try await store.save("b", of: "v", text: large) == false)
        #expect(try await store.find("a", now: 1_000_000) != nil)
        #expect(try await store.delete("a"))
        #expect(try await store.save("b", of: "v", text: large))
    }

    @Test func turnsOfAConversationShareTheirItems() async throws {
        let folder = try Folder()
        let store = try open(folder, ResponseStore.Limits(days: 2, countPerUser: 99, bytesPerUser: 70_000, bytes: 1 << 20))
        let items = (0..<50).map { "\"\($0)\(String(repeating: "x", count: 1000))\"" }
        for count in 1...50 { #expect(try await store.save("r\(count)", input: Array(items.prefix(count)))) }
        for count in [1, 17, 50] {
            #expect(try await store.text(.input, of: "r\(count)") == "[\(items.prefix(count).joined(separator: ","))]")
        }
    }

    @Test func deletingABranchKeepsWhatOthersShare() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save("a", input: ["1", "\"secret\""]))
        #expect(try await store.save("b", input: ["1", "3"]))
        #expect(try await store.save("c", input: ["1"]))
        #expect(try await store.delete("a"))
        #expect(try await store.delete("c"))
        #expect(try await store.text(.input, of: "b") == "[1,3]")
        let file = FileManager.default.contents(atPath: folder.path + "/responses.db") ?? Data()
        #expect(!String(decoding: file, as: UTF8.self).contains("secret"))
    }

    @Test func usersShareNoItems() async throws {
        let folder = try Folder()
        let store = try open(folder)
        for user in ["u", "v"] { #expect(try await store.save(user, of: user, input: ["1", "2"])) }
        #expect(try await store.purge(user: "u") == 1)
        #expect(try await store.text(.input, of: "v") == "[1,2]")
    }

    @Test func expiredResponseIsNotFound() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save("a"))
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
            #expect(try await store.save(id, of: user, text: "a secret of \(user)", input: ["a secret of \(user) too"]))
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
