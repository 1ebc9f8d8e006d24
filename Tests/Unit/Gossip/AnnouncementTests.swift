import Testing

@testable import Gossip

@Suite struct AnnouncementTests {
    /// A version is requested from its first announcer, and from the second only after a timeout.
    @Test func anOverdueRecordIsFetchedFromTheFallbackPeer() throws {
        var harness = Harness()
        for name in ["first", "second", "third", "x"] { harness.introduce(name) }
        let update = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        let reply = harness.receive(.announce([update]), from: "first").reply?.body
        #expect(reply == .delta(Delta(wants: [harness.machine.heldVersions(of: update.origin)])))
        for name in ["second", "third"] { #expect(harness.receive(.announce([update]), from: name).reply?.body == .ack) }
        #expect(fetched(in: harness.tick(after: 0.3)).isEmpty)
        #expect(harness.machine.nextTick <= harness.now.adding(seconds: 0.1 + 1e-6))
        #expect(fetched(in: harness.tick(after: 0.11)) == [node("second")])
        // The second request times out too, and no other peer is known to have the record.
        #expect(fetched(in: harness.tick(after: 0.5)).isEmpty)
    }

    @Test func aReceivedRecordIsNotFetchedAgain() {
        var harness = Harness()
        for name in ["first", "second", "x"] { harness.introduce(name) }
        let update = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        for name in ["first", "second"] { _ = harness.receive(.announce([update]), from: name) }
        let item = harness.item("x", .identity(identity(of: node("x"))), sequence: 2)
        _ = harness.receive(.delta(Delta(items: [item])), from: "first")
        #expect(fetched(in: harness.tick(after: 0.5)).isEmpty)
    }

    /// Our ring successor may have no other source for it.
    @Test func aRecordFromTheFallbackPeerIsAnnounced() {
        var harness = Harness()
        for name in ["first", "second", "third", "x"] { harness.introduce(name) }
        _ = harness.tick(after: 0.1)
        let update = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        for name in ["first", "second"] { _ = harness.receive(.announce([update]), from: name) }
        #expect(fetched(in: harness.tick(after: 0.5)) == [node("second")])
        // The requested record arrives in a delta that is not marked as announced.
        let item = harness.item("x", .identity(identity(of: node("x"), draining: true)), sequence: 2)
        let directives = harness.receive(.delta(Delta(items: [item])), from: "second").directives
        #expect(announced(in: directives + harness.tick(after: 0.1)).contains(update.origin))
    }

    /// Catalog changes use up a round's announcements, but a draining node is still announced.
    @Test func urgentChangesDoNotWaitForTheNextRound() {
        var harness = Harness()
        for index in 0..<20 { harness.introduce("n\(index)") }
        _ = harness.tick(after: 2)
        var step = 0
        var isHeldBack = false
        while !isHeldBack, step < 20 {
            step += 1
            let published = harness.publish(.catalog(catalog("m\(step)")))
            isHeldBack = announced(in: published + harness.tick(after: 0.02)).isEmpty
            if isHeldBack { isHeldBack = announced(in: harness.tick(after: 0.1)).isEmpty }
        }
        #expect(isHeldBack, "the round has room for any number of catalogs")
        let drain = harness.publish(.identity(identity(of: harness.me, draining: true)))
        #expect(announced(in: drain) == [harness.me.digestHash])
    }

    private func announced(in directives: [Directive]) -> Set<UInt64> {
        directives.reduce(into: []) { origins, directive in
            guard case .exchange(_, _, let message, _) = directive, case .announce(let entries) = message.body else {
                return
            }
            origins.formUnion(entries.map(\.origin))
        }
    }

    private func fetched(in directives: [Directive]) -> [NodeID] {
        directives.compactMap { directive in
            guard case .exchange(_, let contact, let message, _) = directive, case .delta(let delta) = message.body,
                !delta.wants.isEmpty
            else { return nil }
            return contact.node
        }
    }
}
