import APITypes
import FoundationEssentials
import Gossip
import Storage
import Testing
import Trust

@testable import API
@testable import Batches

private let now: UInt64 = 2_000_000_000
private let day: UInt64 = 86_400
private let me = NodeID(site: "argonne", node: "a1")
private let token = SHA256Digest.of("the token ci")

/// The authorization check that runs before each line of a batch.
@Suite struct BatchCallerTests {
    private let folder = FileManager.default.temporaryDirectory.path + "/callers-\(UInt64.random(in: 0 ... .max))"

    private func keys(_ roles: RoleRules = RoleRules(), token: SHA256Digest? = token) throws -> KeyStore {
        try SecretFile.makeDirectory(folder)
        let thread = StorageThread()
        try thread.start()
        return try KeyStore(
            path: folder + "/keys.db", site: "argonne", settings: KeySettings(), roles: roles, thread: thread,
            nowSeconds: now, staticToken: { $0 == "ci" ? token : nil }, log: { _, _ in })
    }

    private func manifest(of user: UserIdentity, by token: SHA256Digest? = nil, at node: NodeID = me) throws -> BatchManifest
    {
        let identity = String(decoding: try JSONEncoder().encode(user), as: UTF8.self)
        var manifest = BatchManifest(
            id: "\(StoredObjectID(.batch, at: node))", owner: ResourceOwner(subject: user.subject, username: user.username),
            terms: StoredTerms(identity: identity), endpoint: "/v1/chat/completions", inputFile: "f", window: "30d",
            windowSeconds: 30 * day,
            createdAt: now, output: .init(id: "o"), errors: .init(id: "e"))
        manifest.terms.token = token?.hex
        return manifest
    }

    /// The error code; nil if the line may be sent.
    private func code(_ job: BatchJob, _ keys: KeyStore, at time: UInt64 = now) -> String? {
        do throws(APIError) {
            _ = try job.caller(keys, at: me, nowSeconds: time)
            return nil
        } catch { return error.code }
    }

    @Test func failsWhenItsStaticTokenIsRemovedOrReplaced() throws {
        defer { try? FileManager.default.removeItem(atPath: folder) }
        let robot = UserIdentity(staticToken: "ci")
        let (present, replaced, removed) = (try keys(), try keys(token: SHA256Digest.of("another")), try keys(token: nil))
        let withToken = try manifest(of: robot, by: token)
        #expect(code(BatchJob(withToken, BatchState(), present), present) == nil)
        #expect(code(BatchJob(withToken, BatchState(), replaced), replaced) == "key_owner_gone")
        #expect(code(BatchJob(withToken, BatchState(), removed), removed) == "key_owner_gone")
        // Release ce80511 did not store the token, so the one configured at the next start is adopted permanently.
        let old = BatchJob(try manifest(of: robot), BatchState(), present)
        #expect(code(old, present) == nil)
        #expect(old.refreshCreator())
        #expect(code(BatchJob(old.manifest, old.state, replaced), replaced) == "key_owner_gone")
        // A batch transferred from another node waits until this node has the token.
        let transferred = BatchJob(
            try manifest(of: robot, by: token, at: NodeID(site: "argonne", node: "a2")), BatchState(), removed)
        #expect(code(transferred, removed) == BatchLineOutcome.waitingForCreatorCode)
        #expect(code(transferred, present) == nil && code(transferred, replaced) == "key_owner_gone")
    }

    @Test func failsWhenItsCreatorLosesTheRole() throws {
        defer { try? FileManager.default.removeItem(atPath: folder) }
        let keys = try keys(RoleRules(user: AccessRule(groups: ["g1"])))
        var alice = UserIdentity(subject: "9c8f", username: "alice@anl.gov", groups: ["g1"], authenticatedAt: now)
        let job = BatchJob(try manifest(of: alice), BatchState(), keys)
        #expect(code(job, keys) == nil && !job.refreshCreator())
        alice.groups = []
        keys.recordIdentity(alice, nowSeconds: now + 5)
        #expect(code(job, keys) == "access_denied")
        // A restart does not bring the group back.
        #expect(job.refreshCreator() && !job.refreshCreator())
        let restarted = try self.keys(RoleRules(user: AccessRule(groups: ["g1"])))
        #expect(code(BatchJob(job.manifest, job.state, restarted), restarted) == "access_denied")
    }

    @Test func waitsWhileItsCreatorsLoginIsTooOld() throws {
        defer { try? FileManager.default.removeItem(atPath: folder) }
        let keys = try keys(RoleRules(user: AccessRule(authenticatedWithinSeconds: 40 * day)))
        var alice = UserIdentity(subject: "9c8f", username: "alice@anl.gov", authenticatedAt: now - 20 * day)
        let job = BatchJob(try manifest(of: alice), BatchState(), keys)
        #expect(code(job, keys, at: now + 20 * day - 1) == nil)
        // The role requires a more recent login.
        #expect(code(job, keys, at: now + 21 * day) == BatchLineOutcome.waitingForCreatorCode)
        alice.authenticatedAt = now + 21 * day
        keys.recordIdentity(alice, nowSeconds: now + 21 * day)
        #expect(code(job, keys, at: now + 51 * day - 1) == nil)
        #expect(code(job, keys, at: now + 51 * day) == BatchLineOutcome.waitingForCreatorCode)
        #expect(
            BatchLineOutcome(
                status: 503, code: BatchLineOutcome.waitingForCreatorCode, retryAfterSeconds: nil, isFinal: false)
                == .pause(60))
    }

    @Test func concurrentReservationsRespectTheLimit() async throws {
        defer { try? FileManager.default.removeItem(atPath: folder) }
        try SecretFile.makeDirectory(folder)
        let thread = StorageThread()
        try thread.start()
        let files = try FileStore(
            directory: folder + "/files", thread: thread,
            limits: FileStore.Limits(fileBytes: 1, bytesPerUser: 1, countPerUser: 1))
        let manager = BatchManager(
            BatchManager.Settings(
                lines: 1, lineBytes: 1, keptDays: 1, unfinished: BatchList.Limits(batchesPerUser: 3, responsesPerUser: 0)),
            try BatchStore(directory: folder + "/batches", files: files), files: files, workers: [])
        let alice = UserIdentity(subject: "9c8f", username: "alice@anl.gov")
        let manifests = try (0..<20).map { _ in try manifest(of: alice) }
        let reserved = await withTaskGroup(of: BatchManifest?.self) { group in
            for manifest in manifests {
                group.addTask {
                    do { _ = try manager.reserve(manifest) } catch { return nil }
                    return manifest
                }
            }
            return await group.reduce(into: [BatchManifest]()) { if let one = $1 { $0.append(one) } }
        }
        try #require(reserved.count == 3)
        _ = try manager.reserve(try manifest(of: UserIdentity(subject: "other", username: "bob@anl.gov")))
        // A released reservation frees its slot; a created batch holds it until it ends.
        manager.release(reserved[0])
        manager.add(BatchJob(reserved[1], BatchState(), nil))
        _ = try manager.reserve(try manifest(of: alice))
        #expect(throws: APIError.self) { _ = try manager.reserve(try manifest(of: alice)) }
    }
}
