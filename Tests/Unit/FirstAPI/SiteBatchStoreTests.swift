import TestSupport
import Testing

@testable import FirstAPI
@testable import Storage

private func batch(
    _ id: String, of user: String = "u", input: String? = nil, at: UInt64 = 10_000_000
) -> SiteBatch {
    var batch = SiteBatch(
        id: id, owner: ResourceOwner(subject: user, username: "\(user)@x.org", proof: [1, 2]), entry: "a/a1", project: "p",
        cluster: "sophia",
        framework: "vllm",
        model: "m", inputFile: input ?? "/data/\(id)", outputFolder: nil, endpoint: "e", secretDigest: [3], createdAt: at)
    batch.token = [4]
    return batch
}

private func open(_ folder: Folder) throws -> SiteBatchStore {
    let thread = StorageThread()
    try thread.start()
    return try SiteBatchStore.open(folder.path + "/site-batches.db", thread: thread, now: 10_000_000).store
}

@Suite struct SiteBatchStoreTests {
    @Test func aBatchSurvivesARestart() async throws {
        let folder = try Folder()
        let store = try open(folder)
        #expect(try await store.add(batch("a"), maxActivePerUser: 2) == .inserted)
        #expect(try await store.submitted("a", task: "t1"))
        #expect(try await store.running("a", progress: "{}", at: 10_000_007))
        let reopened = try open(folder)
        var expected = batch("a")
        (expected.task, expected.state, expected.startedAt, expected.progress) = ("t1", .running, 10_000_007, "{}")
        #expect(try await reopened.activeBatches() == [expected])
        #expect(try await reopened.ended("a", .completed, result: "{\"n\":1}", at: 10_000_009))
        #expect(try await reopened.find("a")?.result == "{\"n\":1}")
        #expect(try await reopened.activeBatches().isEmpty)
        #expect(folder.mode(folder.path + "/site-batches.db") == 0o600)
    }

    @Test func anEndedBatchDoesNotChange() async throws {
        let store = try open(try Folder())
        _ = try await store.add(batch("a"), maxActivePerUser: 2)
        #expect(try await store.ended("a", .cancelled, at: 10_000_001))
        #expect(try await store.running("a", at: 10_000_002) == false)
        #expect(try await store.ended("a", .completed, at: 10_000_003) == false)
        #expect(try await store.submitted("b", task: "t") == false)
        #expect(try await store.find("a")?.state == .cancelled)
    }

    @Test func limitsActiveBatchesPerUserAndFile() async throws {
        let store = try open(try Folder())
        #expect(try await store.add(batch("a", input: "/f"), maxActivePerUser: 2) == .inserted)
        #expect(try await store.add(batch("a", input: "/f"), maxActivePerUser: 2) == .alreadyExists)
        #expect(try await store.add(batch("b", input: "/f"), maxActivePerUser: 2) == .duplicateInput(id: "a"))
        #expect(try await store.add(batch("c", of: "v", input: "/f"), maxActivePerUser: 2) == .inserted)
        #expect(try await store.add(batch("d"), maxActivePerUser: 2) == .inserted)
        #expect(try await store.add(batch("e"), maxActivePerUser: 2) == .limitReached)
        _ = try await store.ended("a", .failed, at: 10_000_001)
        #expect(try await store.add(batch("e", input: "/f"), maxActivePerUser: 2) == .inserted)
        #expect(try await store.list(subject: "u", username: "u@x.org", proof: nil).map(\.id) == ["e", "d", "a"])
    }

    @Test func deletesOldBatchesButNotActiveOnes() async throws {
        let store = try open(try Folder())
        _ = try await store.add(batch("a"), maxActivePerUser: 9)
        _ = try await store.add(batch("b"), maxActivePerUser: 9)
        _ = try await store.ended("a", .completed, at: 10_000_000)
        let later = 10_000_001 + SiteBatchStore.retentionDays * 86_400
        _ = try await store.add(batch("c", at: later), maxActivePerUser: 9)
        #expect(try await store.find("a") == nil)
        #expect(try await store.find("b") != nil)
    }

    @Test func purgeDeletesAUsersBatches() async throws {
        let store = try open(try Folder())
        _ = try await store.add(batch("a"), maxActivePerUser: 9)
        _ = try await store.add(batch("b", of: "v"), maxActivePerUser: 9)
        #expect(try await store.purge(user: "u@x.org") == 1)
        #expect(try await store.find("a") == nil)
        #expect(try await store.find("b") != nil)
    }
}
