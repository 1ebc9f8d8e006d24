import FoundationEssentials
import TestSupport
import Testing

@testable import Storage

private func response(_ id: String, of user: String = "u") -> StoredResponse {
    StoredResponse(
        id: id, owner: ResourceOwner(subject: user, username: "\(user)@x.org", proof: [1, 2]), createdAt: 1_000_000,
        label: DataLabel(classes: ["phi", "cui"], sites: ["alpha", "beta"]))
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

/// The content of the database and of its write-ahead log.
private func contents(of folder: Folder) -> String {
    let files = folder.names.compactMap { FileManager.default.contents(atPath: folder.path + "/" + $0) }
    return files.map { String(decoding: $0, as: UTF8.self) }.joined()
}

@Suite struct ResponseStoreTests {
    @Test func responseIsStoredUntilDeleted() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save("a"))
        let again = try open(folder)
        let found = try await again.find("a", now: 1_000_000)
        #expect(found?.owner == response("a").owner && found?.label == response("a").label)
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

    @Test(.timeLimit(.minutes(1))) func evictedResponsesAreErasedFromTheDisk() async throws {
        let folder = try Folder()
        let store = try open(folder)
        for number in 0..<9 { #expect(try await store.save("r\(number)", text: number < 6 ? "evicted" : "remains")) }
        while contents(of: folder).contains("evicted") { try await Task.sleep(for: .milliseconds(20)) }
        #expect(contents(of: folder).contains("remains"))
    }

    @Test(.timeLimit(.minutes(1))) func erasingWaitsForAReaderOfTheLog() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.save("a", text: "evicted"))
        let backup = try Database(path: folder.path + "/responses.db")
        try backup.execute("BEGIN; SELECT count(*) FROM responses")
        for id in ["b", "c", "d", "e"] { #expect(try await store.save(id)) }
        #expect(contents(of: folder).contains("evicted"))
        try backup.execute("COMMIT")
        while contents(of: folder).contains("evicted") { try await Task.sleep(for: .milliseconds(20)) }
    }

    /// A store that is opened anew for each step adds its totals up from the file.
    @Test func rememberedTotalsEvictAsThoseOfTheFile() async throws {
        let folders = [try Folder(), try Folder()]
        let limits = ResponseStore.Limits(days: 2, countPerUser: 6, bytesPerUser: 1500, bytes: 1 << 24)
        let running = try open(folders[0], limits)
        var steps: [String] = []
        for number in 0..<60 {
            let user = Bool.random() ? "u" : "v"
            let input = (0..<Int.random(in: 0...4)).map { _ in "\(Int.random(in: 0...1))" }
            let text = String(repeating: "x", count: .random(in: 1...300))
            let deleted = "r\(number - Int.random(in: 1...12))"
            steps.append("\(user) stores \(input) and \(text.count) bytes, then \(deleted) is deleted")
            var kept: [[Int]] = []
            for store in [running, try open(folders[1], limits)] {
                #expect(try await store.save("r\(number)", of: user, text: text, input: input))
                _ = try await store.delete(deleted)
                kept.append([])
                for earlier in 0...number where try await store.find("r\(earlier)", now: 1_000_000) != nil {
                    kept[kept.count - 1].append(earlier)
                }
            }
            try #require(kept[0] == kept[1], "\(steps)")
        }
    }

    @Test func totalsAreRememberedOnlyForUsersWithResponsesAndUpToALimit() {
        var totals = UserTotals()
        for user in 0...UserTotals.maxUsers { totals.set(UserTotals.Total(count: 1, bytes: 9), of: "\(user)") }
        #expect(totals.bySubject.count == 1)
        totals.subtract(bytes: 9, of: "\(UserTotals.maxUsers)")
        #expect(totals.bySubject.isEmpty)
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
        let left = contents(of: folder)
        #expect(!left.contains("a secret of u") && left.contains("a secret of v"), "the text is gone from the disk too")
    }
}
