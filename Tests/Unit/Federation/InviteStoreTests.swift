import Foundation
import Storage
import Testing
import Trust

@testable import Federation

@Suite struct InviteStoreTests {
    private static let now: Int64 = 1_800_000_000

    private let folder: String
    private let store: InviteStore

    init() throws {
        folder = FileManager.default.temporaryDirectory.path + "/invites-\(UInt64.random(in: 0 ... .max))"
        try SecretFile.makeDirectory(folder)
        let thread = StorageThread()
        try thread.start()
        store = try InviteStore.open(folder + "/federation.db", thread: thread, now: Self.now).store
    }

    private func invite(_ name: String, nodes: Int = 1, site: String = "alpha") -> InviteStore.Invite {
        InviteStore.Invite(
            digest: Digest.sha256(Array(name.utf8)), site: site, nodes: nodes, domains: nil, addsNodes: false,
            expiresAt: Self.now + 100, createdAt: Self.now, createdBy: "operator")
    }

    private func candidate(
        _ name: String, key: String = "k1", node: String = "n1", names: [String] = [], now: Int64 = now
    ) -> InviteStore.Candidate {
        InviteStore.Candidate(
            digest: Digest.sha256(Array(name.utf8)), key: Digest.sha256(Array(key.utf8)), node: node, names: names,
            address: "192.0.2.1", now: now)
    }

    private func admit(_ candidate: InviteStore.Candidate) async throws -> Result<InviteStore.Grant, JoinRefusal> {
        try await store.admit(
            candidate,
            findRefusal: { invite, holder in
                holder.map { $0.key == candidate.key ? nil : .nameTaken(site: invite.site, node: candidate.node) } ?? nil
            },
            issue: { invite, isFirst in
                let grant = InviteStore.Grant(
                    site: invite.site, node: candidate.node, certificates: ["\(UInt64.random(in: 0 ... .max))"],
                    admission: isFirst ? "admission" : nil)
                return .success((grant, candidate.now..<candidate.now + 1000))
            })
    }

    @Test func aRetryWithTheSameKeyGetsTheSameGrant() async throws {
        try await store.add(invite("a"))
        let first = try (try await admit(candidate("a"))).get()
        #expect(first.admission == "admission" && !first.isRepeated)
        let again = try (try await admit(candidate("a"))).get()
        #expect(again.certificates == first.certificates && again.isRepeated && again.admission == "admission")
        // The retry works even after the invitation has expired.
        let late = try (try await admit(candidate("a", now: Self.now + 500))).get()
        #expect(late.certificates == first.certificates)
        #expect(try await admit(candidate("a", key: "k2", node: "n2")) == .failure(.usedInvite(nodes: 1)))
        // Once the certificate has expired too, only the expired invitation is left.
        let expired = try await admit(candidate("a", now: Self.now + 2000))
        #expect(expired == .failure(.expiredInvite(at: Self.now + 100)))
    }

    @Test func rejectsUnknownAndExpiredInvitations() async throws {
        try await store.add(invite("a"))
        #expect(try await admit(candidate("b")) == .failure(.unknownInvite))
        #expect(
            try await admit(candidate("a", now: Self.now + 100)) == .failure(.expiredInvite(at: Self.now + 100)))
    }

    @Test func namesHaveOneOwner() async throws {
        try await store.add(invite("a", nodes: 3))
        try await store.add(invite("b", nodes: 3, site: "beta"))
        _ = try (try await admit(candidate("a", names: ["a.example.org", "10.0.0.1"]))).get()
        #expect(
            try await admit(candidate("a", key: "k2")) == .failure(.nameTaken(site: "alpha", node: "n1")))
        // The other site may have a node of that name, and a private address, but not the first one's host name.
        let taken = try await admit(candidate("b", key: "k3", names: ["a.example.org"]))
        #expect(taken == .failure(.addressTaken("a.example.org")))
        _ = try (try await admit(candidate("b", key: "k3", names: ["10.0.0.1"]))).get()
        _ = try (try await admit(candidate("a", key: "k2", node: "n2", names: ["a.example.org"]))).get()
        #expect(try await store.hasMembers(site: "alpha"))
        #expect(try await store.hasMembers(site: "gamma") == false)
    }

    @Test func aFailureToIssueDoesNotUseTheInvitation() async throws {
        try await store.add(invite("a"))
        let failed = try await store.admit(
            candidate("a"), findRefusal: { _, _ in nil }, issue: { _, _ in .failure(.failed("x")) })
        #expect(failed == .failure(.failed("x")))
        _ = try (try await admit(candidate("a", key: "k2"))).get()
    }

    @Test func concurrentJoinsRespectTheNodeLimit() async throws {
        try await store.add(invite("a", nodes: 3))
        let granted = try await withThrowingTaskGroup(of: Bool.self) { group in
            for index in 0..<40 {
                group.addTask {
                    if case .success = try await admit(candidate("a", key: "k\(index)", node: "n\(index)")) {
                        true
                    } else {
                        false
                    }
                }
            }
            return try await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        #expect(granted == 3)
    }
}
