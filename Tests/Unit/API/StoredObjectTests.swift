import APITypes
import Base
import Gossip
import Storage
import Testing
import Transport
import Trust

@testable import API

private let me = NodeID(site: "site-a", node: "n1")

@Suite struct StoredObjectIDTests {
    @Test func namesTheStoringNode() throws {
        let id = StoredObjectID(.response, at: me)
        let text = "\(id)"
        #expect(text.hasPrefix("resp_site-a_n1_") && text.utf8.count == 15 + 32)
        #expect(StoredObjectID(text) == id)
        #expect(StoredObjectID(text)?.storingNode == me)
        #expect(StoredObjectID(.response, at: me) != id)
    }

    private static let digits = String(repeating: "0", count: 32)

    @Test(arguments: [
        "", "resp", "resp_a_b", "resp_a_b_12", "file_a_b_\(digits)", "resp__b_\(digits)", "resp_a_b_\(digits)_",
        "resp_A_b_\(digits)",
        "resp_a_b/../c_\(digits)", "resp_\(String(repeating: "a", count: 64))_b_\(digits)",
        String(repeating: "_", count: 100_000),
    ])
    func rejectsMalformedIDs(_ text: String) { #expect(StoredObjectID(text) == nil) }
}

@Suite struct StoredObjectOwnershipTests {
    private static let alice = UserIdentity(subject: "u-1", username: "alice@x.org", domain: "x.org")
    private static let token = UserIdentity(staticToken: "robot")
    private static let proof = OwnershipProof.of(
        Array("the robot's token".utf8), for: StoredObjectID(.response, at: me), from: me)

    private func isOwner(_ user: UserIdentity, here: Bool, proof: [UInt8]? = nil, for owner: ResourceOwner) -> Bool {
        StoredObjectRequester(
            user: user, entry: NodeID(site: "alpha", node: "a1"), isOurs: here, proof: proof,
            memory: MemoryBudget(bytes: 0).account(of: "u")
        ).owns(owner)
    }

    @Test func aUserIsKnownByTheSubject() {
        let owner = ResourceOwner(subject: "u-1", username: "alice@x.org")
        #expect(isOwner(Self.alice, here: true, for: owner) && isOwner(Self.alice, here: false, for: owner))
        let namesake = UserIdentity(subject: "u-2", username: "alice@x.org", domain: "x.org")
        #expect(!isOwner(namesake, here: true, for: owner))
    }

    /// If a site may vouch only for some domains, only the names of its users are trusted.
    @Test func aUserWhoseSubjectIsNotProvenIsKnownByTheName() {
        var assertedUser = UserIdentity(subject: "u-9", username: "alice@x.org", domain: "x.org")
        assertedUser.provesSubject = false
        #expect(isOwner(assertedUser, here: false, for: ResourceOwner(subject: "u-1", username: "alice@x.org")))
        assertedUser.subject = "u-2"
        #expect(!isOwner(assertedUser, here: false, for: ResourceOwner(subject: "u-2", username: "bob@x.org")))
        #expect(
            !isOwner(
                assertedUser, here: false,
                for: ResourceOwner(subject: "static:x", username: "alice@x.org", proof: Self.proof)))
    }

    /// Whoever controls the other site could quickly try all tokens that people choose.
    @Test func aProofForAnotherSiteDoesNotRevealAWeakToken() {
        let batches = StoredObjectID(.siteBatch, at: NodeID(site: "site-b", node: "b1"))
        let weak = Array("summer-2026".utf8)
        let proof = OwnershipProof.of(weak, for: batches, from: me)
        let guesses = ["winter-2026", "summer-2025", "summer-2026"].map {
            OwnershipProof.of(Array($0.utf8), for: batches, from: batches.storingNode)
        }
        #expect(!guesses.contains(proof))
        // Nodes of release ce80511 recognize the user by the proof, so it must be stable.
        #expect(proof == OwnershipProof.of(weak, for: batches, from: me))
        #expect(proof != OwnershipProof.of(Array("summer-2027".utf8), for: batches, from: me))
        // A random token gives the same proof at every site that has it.
        let strong = Array("9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08".utf8)
        #expect(
            OwnershipProof.of(strong, for: batches, from: me)
                == OwnershipProof.of(strong, for: batches, from: batches.storingNode))
    }

    @Test(arguments: [
        ("9f86d081884c7d659a2feaa0c55ad015", true), ("9F86D081-884C-4D65-9A2F-EAA0C55AD015", true),
        ("q7Zt0mV3-hYk2LxW9bR_c5NfJ8uPsD1aGe4TiKoB6yE", true), ("n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg=", true),
        ("9f86d081884c7d659a2feaa0c55ad01", false), ("correct-horse-battery-staple-2026-site-a", false),
        ("TheTokenOfOurBatchRobot2026ForAllSites", false), ("0123456789abcdef0123456789abcdef", false),
        ("deadbeefdeadbeefdeadbeefdeadbeef", false), ("token-of-operator-0123456789abcdef", false),
        ("Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1Aa1", false), ("P4ssw0rd-M3shN0de-2026-R0b0t-X99", false),
        ("", false),
    ])
    func recognizesRandomTokens(_ token: String, _ isRandom: Bool) {
        #expect(TokenStrength.isRandom(Array(token.utf8)) == isRandom)
    }

    @Test func generatedTokensCountAsRandom() {
        let tokens = (0..<200).map { _ in Array(Random.token().utf8) }
        #expect(tokens.count { TokenStrength.isRandom($0) } > 180)
        #expect((0..<5000).allSatisfy { _ in TokenStrength.isRandom(Array(TokenStrength.draw().utf8)) })
    }

    /// Without a proof, the entry node names the token's holder, but only for its own site's tokens.
    @Test func aSiteVouchesOnlyForItsOwnTokens() {
        let robot = UserIdentity(staticToken: "robot@alpha")
        let owner = ResourceOwner(subject: "static:robot@alpha", username: "robot@alpha", proof: [1])
        #expect(isOwner(robot, here: false, for: owner) && isOwner(robot, here: false, proof: [2], for: owner))
        #expect(!isOwner(robot, here: false, for: ResourceOwner(subject: "static:robot", username: "robot", proof: [1])))
        #expect(
            !isOwner(
                robot, here: false, for: ResourceOwner(subject: "static:robot@beta", username: "robot@beta", proof: [1])))
    }

    @Test func aStaticTokenIsProvenElsewhere() {
        let owner = ResourceOwner(subject: "static:robot", username: "robot", proof: Self.proof)
        #expect(isOwner(Self.token, here: true, for: owner))
        let elsewhere = UserIdentity(staticToken: "robot@site-b")
        #expect(isOwner(elsewhere, here: false, proof: Self.proof, for: owner))
        #expect(!isOwner(elsewhere, here: false, for: owner))
        let remoteOwner = ResourceOwner(subject: "static:robot@site-b", username: "robot@site-b", proof: Self.proof)
        #expect(isOwner(Self.token, here: true, proof: Self.proof, for: remoteOwner))
        #expect(!isOwner(Self.token, here: true, for: remoteOwner))
        let another = OwnershipProof.of([1], for: StoredObjectID(.response, at: me), from: me)
        #expect(!isOwner(elsewhere, here: false, proof: another, for: owner))
        #expect(!isOwner(Self.token, here: false, for: owner), "the name alone is no proof")
        #expect(
            !isOwner(elsewhere, here: false, proof: Self.proof, for: ResourceOwner(subject: "u-1", username: "robot@site-b"))
        )
    }
}

@Suite struct InputItemTests {
    private func items(_ json: String) throws -> [WireValue] { InputItems.of(try WireJSON.parse(json), name: "x") }

    @Test func everyInputBecomesACompleteItem() throws {
        let found = try items(
            #"["#
                + #"{"role":"user","content":"A"},{"type":"message","id":"msg_1","role":"assistant","content":"B"},"#
                + #"{"type":"function_call","call_id":"c","name":"f","arguments":"{}"}]"#)
        #expect(found.map { $0["id"]?.text } == ["msg_x0", "msg_1", "item_x2"])
        #expect(found[0]["content"]?.items?.first?["type"]?.text == "input_text")
        #expect(found[1]["content"]?.items?.first?["type"]?.text == "output_text")
        #expect(found[2]["call_id"]?.text == "c")
        #expect(try items(#""A""#).map { $0["role"]?.text } == ["user"])
        #expect(InputItems.of(nil, name: "x").isEmpty)
    }

    @Test(arguments: [
        ([:], "210", false), (["order": "asc"], "012", false), (["order": "asc", "limit": "2"], "01", true),
        (["after": "msg_x1"], "0", false), (["after": "msg_x0"], "", false), (["limit": "3"], "210", false),
    ])
    func pages(_ arguments: [String: String], _ expected: String, _ hasMore: Bool) throws {
        let all = try items(#"[{"content":"0"},{"content":"1"},{"content":"2"}]"#)
        let page = try #require(InputItems.page(all, arguments))
        let texts = (page["data"]?.items ?? []).compactMap { $0["content"]?.items?.first?["text"]?.text }
        #expect(texts.joined() == expected)
        #expect(page["has_more"] == .bool(hasMore))
    }

    @Test(arguments: [["limit": "0"], ["limit": "101"], ["limit": "x"], ["order": "up"], ["after": "msg_9"]])
    func rejectsInvalidPageArguments(_ arguments: [String: String]) throws {
        #expect(InputItems.page(try items(#""A""#), arguments) == nil)
    }
}
