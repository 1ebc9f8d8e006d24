import Testing

@testable import Gossip

/// Penalties and rate limits for a member with a valid certificate that violates the protocol.
@Suite struct PeerReputationTests {
    private func harness() -> Harness {
        var harness = Harness()
        for name in ["peer", "other"] { harness.introduce(name) }
        return harness
    }

    private func forged(_ harness: Harness, _ name: String) -> DeltaItem {
        harness.item(name, .identity(identity(of: node(name))), by: FakeAuthority(signer: node(name), isForger: true))
    }

    @Test func forgeriesGreylistTheSender() {
        var harness = harness()
        for index in 0..<4 { _ = harness.receive(forged(harness, "victim\(index)")) }
        #expect(harness.machine.isGreylisted(node("peer")))
        #expect(!harness.machine.isGreylisted(node("other")))
        #expect(harness.machine.counters.peersGreylisted == 1)
        // Even its valid records are now ignored, but it still counts as alive.
        let result = harness.receive(.delta(Delta(items: [harness.item("new", .identity(identity(of: node("new"))))])))
        #expect(result.reply?.body == .ack)
        #expect(harness.machine.node(node("new")) == nil)
        #expect(harness.machine.node(node("peer"))?.state == .alive)
        // Another peer can deliver the same record.
        _ = harness.receive(
            .delta(Delta(items: [harness.item("new", .identity(identity(of: node("new"))))])), from: "other")
        #expect(harness.machine.node(node("new")) != nil)
    }

    @Test func penaltiesDecay() {
        var harness = harness()
        for index in 0..<4 { _ = harness.receive(forged(harness, "victim\(index)")) }
        harness.now = harness.now.adding(seconds: 301)
        _ = harness.receive(.ping)
        #expect(!harness.machine.isGreylisted(node("peer")))
        harness.introduce("new")
        #expect(harness.machine.node(node("new")) != nil)
    }

    @Test func rejectionsThatHonestNodesCauseAreNotPenalised() {
        var harness = harness()
        _ = harness.receive(harness.item("x", .identity(identity(of: node("x"))), sequence: 5))
        for sequence in 1...4 {
            _ = harness.receive(harness.item("x", .identity(identity(of: node("x"))), sequence: UInt64(sequence)))
            _ = harness.receive(harness.item("unheard", .catalog(catalog("m"))))
            _ = harness.receive(harness.item("ahead\(sequence)", .identity(identity(of: node("ahead"))), issuedAt: .max))
        }
        #expect(harness.machine.reputations[node("peer").digestHash]?.score == 0)
        #expect(harness.refusals(.stale) == 4)
    }

    @Test func aForgeryIsVerifiedOncePerPeer() {
        var harness = harness()
        let item = forged(harness, "victim")
        let before = harness.machine.counters.recordsVerified
        _ = harness.receive(item)
        _ = harness.receive(item)
        #expect(harness.machine.counters.recordsVerified == before + 1)
        #expect(harness.refusals(.badSignature) == 2)
        // The cache is per peer: the same token from another peer is verified again.
        _ = harness.receive(.delta(Delta(items: [item])), from: "other")
        #expect(harness.machine.counters.recordsVerified == before + 2)
    }

    @Test func equivocationIsBlamedOnTheOriginNotOnTheMessenger() {
        var harness = harness()
        harness.introduce("x")
        let other = harness.item("x", .identity(identity(of: node("x"), draining: true)))
        var notices: [Notice] = []
        for _ in 0..<3 {
            for case .log(let notice) in harness.receive(other) { notices.append(notice) }
        }
        #expect(notices.contains(.equivocated(node("x"), .identity)))
        #expect(harness.refusals(.equivocation) == 3)
        #expect(!harness.machine.isGreylisted(node("peer")))
        #expect(harness.machine.isGreylisted(node("x")))
        #expect(harness.machine.node(node("x"))?.identity?.draining == false)
    }

    @Test func requestsAboveTheRateLimitGetNoReply() {
        var harness = harness()
        var answered = 0
        for _ in 0..<1000 where harness.receive(.ping).reply != nil { answered += 1 }
        #expect((250...260).contains(answered))
        #expect(harness.receive(.ping, from: "other").reply != nil)
        harness.now = harness.now.adding(seconds: 1)
        answered = 0
        for _ in 0..<100 where harness.receive(.ping).reply != nil { answered += 1 }
        #expect(answered == 32)
    }

    /// A peer without a verified identity gets replies, but its claims are ignored.
    @Test func anUnknownPeerIsQuarantined() {
        var harness = harness()
        let version = harness.machine.node(node("other"))?.identityVersion ?? Version(generation: 0, sequence: 0)
        let claim = Claim(node: node("other"), version: version, state: .suspect)
        harness.now = harness.now.adding(seconds: 10)
        #expect(
            harness.receive(.probe(node("other")), from: "stranger").reply?.body
                == .ack)
        #expect(
            harness.receive(.announce([DigestEntry(origin: 1, generation: 9, identity: 9)]), from: "stranger").reply?.body
                == .ack)
        _ = harness.receive(.ping, claims: [claim], from: "stranger")
        #expect(harness.machine.unconfirmedSuspicions.isEmpty)
        _ = harness.receive(.ping, claims: [claim], from: "peer")
        #expect(harness.machine.unconfirmedSuspicions[node("other").digestHash]?.accusers == [node("peer")])
    }
}

/// Limits on the work that one member can cause with valid messages.
@Suite struct AmplificationTests {
    private func harness(_ names: String..., change: (inout Settings) -> Void = { _ in }) -> Harness {
        var settings = Settings()
        change(&settings)
        var harness = Harness(settings: settings)
        for name in names { harness.introduce(name) }
        return harness
    }

    @Test func repeatedDeathClaimsRaiseTheGenerationOnce() {
        var harness = harness("peer")
        let before = harness.machine.generation
        for _ in 0..<100 {
            harness.now = harness.now.adding(seconds: 0.1)
            let claim = Claim(
                node: harness.me, version: Version(generation: harness.machine.generation, sequence: 0), state: .dead)
            _ = harness.receive(.ping, claims: [claim])
        }
        #expect(harness.machine.generation == before + 1)
    }

    @Test func inventedNodesDoNotExhaustTheBudget() {
        var harness = harness("peer") { $0.requestsPerPeer = 1000 }
        let invented = (1...4096).map { DigestEntry(origin: UInt64($0) << 32, generation: 1, identity: 1) }
        for _ in 0..<100 { _ = harness.receive(.digest(mask: .max, invented)) }
        #expect(harness.machine.budget.level > 0.5 * harness.machine.settings.burstBytes)
    }

    @Test func onePeerGetsOnlyItsShareOfTheBudget() {
        var harness = harness("peer") { $0.requestsPerPeer = 1000 }
        let big = Catalog(models: (0..<100).map { Variant(id: "model-\($0)", state: .running, backend: "simulated") })
        _ = harness.receive(harness.item("peer", .catalog(big)))
        for _ in 0..<500 { _ = harness.receive(.digest(mask: .max, [])) }
        #expect(harness.machine.budget.level > 0.6 * harness.machine.settings.burstBytes)
    }

    @Test func verificationsAreRateLimited() {
        var harness = harness("peer") { $0.requestsPerPeer = 1000 }
        let before = harness.machine.counters.recordsVerified
        let items = (0..<256).map { harness.item("x\($0)", .identity(identity(of: node("x"))), issuedAt: .max) }
        for _ in 0..<20 { _ = harness.receive(.delta(Delta(items: items))) }
        #expect(harness.machine.counters.recordsVerified - before <= 1024)
        #expect(harness.machine.counters.verificationsDeferred > 0)
    }

    @Test func rumorsAreRateLimited() {
        var harness = harness("peer")
        var claims: [Claim] = []
        for index in 0..<300 {
            let name = "n\(index)"
            _ = harness.receive(
                .delta(Delta(items: [harness.item(name, .identity(identity(of: node(name))))])), from: "other\(index % 9)")
            claims.append(
                Claim(node: node(name), version: Version(generation: 7, sequence: 1), state: .unreachable, isRumor: true))
        }
        harness.now = harness.now.adding(seconds: 4)
        for start in stride(from: 0, to: 300, by: 60) {
            _ = harness.receive(.ping, claims: Array(claims[start..<start + 60]))
        }
        #expect(harness.machine.rumorsInRound <= 64)
        #expect(harness.machine.view.nodes.allSatisfy { $0.state == .alive })
    }

    /// A claim that a node is down is ignored if the same message brings the node's newer identity.
    @Test func aClaimCannotCancelTheRefutationThatItCameWith() {
        var harness = harness("peer", "x")
        harness.now = harness.now.adding(seconds: 10)
        harness.machine.setState(node("x").digestHash, .unreachable)
        let item = harness.item("x", .identity(identity(of: node("x"))), sequence: 2)
        let claim = Claim(node: node("x"), version: Version(generation: 7, sequence: 2), state: .unreachable)
        _ = harness.receive(.delta(Delta(items: [item])), claims: [claim])
        #expect(harness.machine.node(node("x"))?.state == .alive)
    }

    @Test func undeliveredAnnouncementsBlockFewFetches() {
        var harness = harness("peer", "other")
        let entries = (1...4096).map { DigestEntry(origin: UInt64($0) << 32, generation: 1, identity: 1) }
        _ = harness.receive(.announce(entries))
        guard case .delta(let delta)? = harness.receive(.announce([entries[4000]]), from: "other").reply?.body else {
            Issue.record("what another announces is not asked for")
            return
        }
        #expect(delta.wants.count == 1)
    }

    @Test func undecodableMessagesGreylistTheSender() {
        var harness = harness("peer")
        for _ in 0..<4 {
            _ = harness.machine.onUndecodableMessage(from: node("peer"), now: harness.now, wallSeconds: harness.wallSeconds)
        }
        #expect(harness.machine.isGreylisted(node("peer")))
    }
}
