import FoundationEssentials
import Storage
import TestSupport
import Testing

@testable import Membership

private func node(
    _ name: String, _ state: String = "alive", lastContactAt: Int64 = 1000, address: String? = nil
) -> KnownPeerStore.Node {
    KnownPeerStore.Node(
        site: name, node: "n1", address: address ?? "\(name).example.org:8201", generation: 7, state: state,
        lastContactAt: lastContactAt
    )
}

private func startedThread() throws -> StorageThread {
    let thread = StorageThread()
    try thread.start()
    return thread
}

@Suite struct KnownPeerStoreTests {
    @Test func savedNodesSurviveRestart() async throws {
        let folder = try Folder()
        let path = folder.path + "/mesh.db"
        let thread = try startedThread()
        let first = try KnownPeerStore.open(path, thread: thread, now: 1000)
        #expect(first.nodes.isEmpty && first.damagedFile == nil)
        try await first.store.save([node("beta"), node("alpha")], now: 1000)
        try await first.store.save([node("beta", "unreachable", lastContactAt: 1030, address: "10.0.0.9:1")], now: 1030)
        let second = try KnownPeerStore.open(path, thread: thread, now: 1100)
        // Alive nodes come first, regardless of their last contact.
        #expect(second.nodes == [node("alpha"), node("beta", "unreachable", lastContactAt: 1030, address: "10.0.0.9:1")])
        #expect(folder.mode(path) == 0o600)
    }

    @Test func limitsCountAndAge() async throws {
        let folder = try Folder()
        let path = folder.path + "/mesh.db"
        let opened = try KnownPeerStore.open(path, thread: try startedThread(), now: 0)
        let many = (0..<(KnownPeerStore.maxNodes + 100)).map { node("site-\($0)", lastContactAt: Int64($0)) }
        try await opened.store.save(many, now: 2000)
        let stored = try KnownPeerStore.readOnly(at: path, now: 2000)
        #expect(stored.count == KnownPeerStore.maxNodes)
        #expect(stored.first == many.last)
        try await opened.store.save([], now: 1200 + KnownPeerStore.keptSeconds)
        // At the earlier time the nodes would still be listed, had they not been deleted.
        #expect(try KnownPeerStore.readOnly(at: path, now: 2000).isEmpty)
    }

    @Test func aDamagedFileIsSetAsideAndNamed() async throws {
        let folder = try Folder()
        let path = folder.path + "/mesh.db"
        try Data("this is no database, whatever its name says; long enough to be looked at".utf8).write(
            to: URL(filePath: path))
        let opened = try KnownPeerStore.open(path, thread: try startedThread(), now: 77)
        #expect(opened.damagedFile == path + ".damaged-77")
        #expect(opened.nodes.isEmpty)
        try await opened.store.save([node("alpha")], now: 78)
        #expect(try KnownPeerStore.readOnly(at: path, now: 78).count == 1)
    }

    @Test func aDirectoryInItsPlaceIsSetAside() throws {
        let folder = try Folder()
        let path = folder.path + "/mesh.db"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        #expect(try KnownPeerStore.open(path, thread: try startedThread(), now: 1).damagedFile == path + ".damaged-1")
    }
}
