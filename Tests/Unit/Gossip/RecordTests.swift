import Testing

@testable import Gossip

@Suite struct RecordTests {
    static let harness = Harness()
    static let body = RecordBody.identity(identity(of: node("x")))

    static func forged(_ change: (inout DeltaItem) -> Void) -> DeltaItem {
        var item = harness.item("x", body)
        change(&item)
        return item
    }

    @Test(arguments: [
        (harness.item("x", body, by: FakeAuthority(signer: node("x"), isForger: true)), RecordRefusal.badSignature),
        (harness.item("x", body, by: FakeAuthority(signer: node("peer"))), .wrongOrigin),
        (harness.item("x", body, federation: "other"), .foreignFederation),
        (harness.item("x", body, issuedAt: 1_700_000_301), .futureDated),
        (harness.item("x", body, issuedAt: .max), .futureDated),
        (harness.item("x", .identity(identity(of: node("x"), expires: 1_699_999_699))), .expired),
        (harness.item("x", .catalog(catalog("m"))), .unknownOrigin),
        (harness.item("x", body, generation: 1 << 40), .malformed),
        (harness.item("x", body, sequence: 0), .malformed),
        (harness.item("x", body, sequence: 1 << 24), .malformed),
        (forged { $0.token = Array(repeating: 1, count: 65_537) }, .oversized),
        (forged { $0.token = [] }, .malformed),
        (forged { $0.version.sequence = 2 }, .malformed),
        (forged { $0.kind = .catalog }, .unknownOrigin),
        (forged { $0.origin &+= 1 }, .malformed),
        (forged { $0.token[8] ^= 1 }, .badSignature),
    ])
    func invalidRecordsAreRefusedWithTheirCause(item: DeltaItem, cause: RecordRefusal) {
        var harness = Harness()
        let directives = harness.receive(item)
        #expect(harness.machine.counters.refusals == [cause: 1])
        #expect(harness.machine.view.nodes.map(\.id) == [harness.me])
        #expect(!directives.contains { if case .changed = $0 { true } else { false } })
    }

    @Test func aRecordJustWithinTheLeewayIsAccepted() {
        var harness = Harness()
        _ = harness.receive(harness.item("x", Self.body, issuedAt: harness.wallSeconds + 300))
        #expect(harness.machine.view[node("x")]?.state == .alive)
    }

    @Test func oneVersionHasOneContent() {
        var harness = Harness()
        let first = harness.item("x", Self.body)
        _ = harness.receive(first)
        let opened = harness.machine.counters.recordsVerified
        // Identical bytes are not verified again.
        _ = harness.receive(first)
        #expect(harness.machine.counters.recordsVerified == opened)
        #expect(harness.machine.counters.recordsKnown == 1)
        // The same content with a new signature is not a violation.
        _ = harness.receive(harness.item("x", Self.body, by: FakeAuthority(signer: node("x"), salt: 9)))
        #expect(harness.refusals(.equivocation) == 0)
        // Different content is a violation.
        let directives = harness.receive(harness.item("x", .identity(identity(of: node("x"), draining: true))))
        #expect(harness.refusals(.equivocation) == 1)
        #expect(directives.contains(.log(.refused(.equivocation, from: node("peer"), origin: node("x")))))
        #expect(harness.machine.view[node("x")]?.identity?.draining == false)
    }

    @Test func versionsNeverDecrease() {
        var harness = Harness()
        _ = harness.receive(harness.item("x", Self.body, generation: 7, sequence: 5))
        _ = harness.receive(harness.item("x", .catalog(catalog("new")), generation: 7, sequence: 3))
        _ = harness.receive(
            harness.item("x", Self.body, generation: 7, sequence: 4),
            harness.item("x", Self.body, generation: 6, sequence: 9),
            harness.item("x", .catalog(catalog("old")), generation: 7, sequence: 2))
        #expect(harness.refusals(.stale) == 3)
        #expect(harness.machine.view[node("x")]?.catalog == catalog("new"))
        #expect(harness.machine.view[node("x")]?.identityVersion == Version(generation: 7, sequence: 5))
    }

    @Test func aNewGenerationReplacesAllRecords() {
        var harness = Harness()
        _ = harness.receive(harness.item("x", Self.body), harness.item("x", .catalog(catalog("old")), sequence: 9))
        _ = harness.receive(harness.item("x", .catalog(catalog("early")), generation: 8))
        #expect(harness.refusals(.unknownOrigin) == 1)
        _ = harness.receive(harness.item("x", Self.body, generation: 8))
        #expect(harness.machine.view[node("x")]?.catalog == nil)
        _ = harness.receive(harness.item("x", .catalog(catalog("new")), generation: 8))
        #expect(harness.machine.view[node("x")]?.catalog == catalog("new"))
    }

    @Test func aNodeThatLeftNeedsANewGeneration() {
        var harness = Harness()
        var last = identity(of: node("x"))
        last.left = true
        _ = harness.receive(harness.item("x", Self.body))
        _ = harness.receive(harness.item("x", .identity(last), sequence: 2))
        #expect(harness.machine.view[node("x")]?.state == .left)
        _ = harness.receive(harness.item("x", Self.body, sequence: 3))
        #expect(harness.refusals(.buried) == 1)
        #expect(harness.machine.view[node("x")]?.state == .left)
        _ = harness.receive(harness.item("x", Self.body, generation: 8))
        #expect(harness.machine.view[node("x")]?.state == .alive)
    }

    @Test func nodesAreBounded() {
        var settings = Settings()
        settings.maximumNodes = 10
        var harness = Harness(settings: settings)
        for index in 0..<12 { harness.introduce("n\(index)") }
        #expect(harness.machine.view.nodes.count == 10)
        #expect(harness.refusals(.full) == 3)
    }

    @Test func tombstonesAreBounded() {
        var settings = Settings()
        settings.maximumTombstones = 16
        settings.maximumNodes = 4
        var harness = Harness(settings: settings)
        for index in 0..<60 {
            let id = node("n\(index)")
            var last = identity(of: id, expires: 1_700_000_000 + UInt64(index))
            last.left = true
            _ = harness.receive(harness.item("n\(index)", .identity(last)))
        }
        #expect(harness.machine.view.nodes.count == 4)
        #expect(harness.machine.tombstones.count == 16)
    }

    @Test func aClaimedGenerationIsAcceptedOnlyUpToTheClock() {
        var harness = Harness()
        let absurd = Claim(node: harness.me, version: Version(generation: 1 << 39, sequence: 0), state: .dead)
        _ = harness.receive(.ping, claims: [absurd])
        #expect(harness.machine.generation == 100)
        let sane = Claim(node: harness.me, version: Version(generation: 1_700_000_000, sequence: 0), state: .dead)
        let directives = harness.receive(.ping, claims: [sane]).directives
        #expect(harness.machine.generation == 1_700_000_001)
        #expect(directives.first == .persistGeneration(1_700_000_001))
    }

    @Test func refutationsAreRateLimited() {
        var harness = Harness()
        for _ in 0..<50 {
            let version = Version(generation: harness.machine.generation, sequence: 1 << 20)
            _ = harness.receive(.ping, claims: [Claim(node: harness.me, version: version, state: .dead)])
        }
        #expect(harness.machine.generation == 101)
    }

    @Test func anObservedLoadIsCheckedLikeAnyOther() {
        var harness = Harness()
        _ = harness.receive(harness.item("x", Self.body))
        let observe = { (harness: inout Harness, item: DeltaItem, peer: String) in
            harness.machine.observe(
                token: item.token, from: node(peer), now: harness.now, wallSeconds: harness.wallSeconds,
                authority: FakeAuthority(signer: harness.me))
        }
        let good = harness.item("x", .load(load(running: 3)), sequence: 2)
        #expect(observe(&harness, good, "x") == [.changed(.record(node("x"), .load))])
        #expect(harness.machine.view[node("x")]?.load == load(running: 3))
        #expect(observe(&harness, good, "x").isEmpty)
        _ = observe(&harness, harness.item("y", .load(load(running: 3))), "x")
        #expect(harness.refusals(.wrongOrigin) == 1)
        _ = observe(&harness, harness.item("x", .load(load(running: 1)), sequence: 1), "x")
        #expect(harness.refusals(.stale) == 1)
        _ = observe(&harness, harness.item("x", .identity(identity(of: node("x"))), sequence: 9), "x")
        #expect(harness.refusals(.wrongOrigin) == 2)
    }
}
