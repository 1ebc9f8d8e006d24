import Testing

@testable import Gossip

@Suite struct NewsTests {
    /// Announced versions come from whoever announced them first, and from the second once that one has had its time: not from both.
    @Test func whatDoesNotComeIsFetchedFromAnotherThatHasIt() throws {
        var bench = Bench()
        for name in ["first", "second", "third", "x"] {
            _ = bench.receive(bench.item(name, .identity(identity(of: node(name)))))
        }
        let news = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        let asked = bench.receive(.announce([news]), from: "first").reply?.body
        #expect(asked == .delta(Delta(wants: [bench.machine.held(of: news.origin)])))
        for name in ["second", "third"] { #expect(bench.receive(.announce([news]), from: name).reply?.body == .ack) }
        #expect(fetched(in: bench.tick(after: 0.3)).isEmpty)
        #expect(bench.machine.nextTick <= bench.now.adding(seconds: 0.1 + 1e-6))
        #expect(fetched(in: bench.tick(after: 0.11)) == [node("second")])
        // Now it is the second's turn, and nobody else is known to have it.
        #expect(fetched(in: bench.tick(after: 0.5)).isEmpty)
    }

    @Test func whatHasComeIsFetchedNoMore() {
        var bench = Bench()
        for name in ["first", "second", "x"] { _ = bench.receive(bench.item(name, .identity(identity(of: node(name))))) }
        let news = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        for name in ["first", "second"] { _ = bench.receive(.announce([news]), from: name) }
        let item = bench.item("x", .identity(identity(of: node("x"))), sequence: 2)
        _ = bench.receive(.delta(Delta(items: [item])), from: "first")
        #expect(fetched(in: bench.tick(after: 0.5)).isEmpty)
    }

    /// The next on the ring may have nobody else to hear it from.
    @Test func whatWasFetchedFromAnotherIsAnnouncedOn() {
        var bench = Bench()
        for name in ["first", "second", "third", "x"] {
            _ = bench.receive(bench.item(name, .identity(identity(of: node(name)))))
        }
        _ = bench.tick(after: 0.1)
        let news = DigestEntry(origin: node("x").digestHash, generation: 7, identity: 2)
        for name in ["first", "second"] { _ = bench.receive(.announce([news]), from: name) }
        #expect(fetched(in: bench.tick(after: 0.5)) == [node("second")])
        // The records asked for, in an answer that does not call them news.
        let item = bench.item("x", .identity(identity(of: node("x"), draining: true)), sequence: 2)
        let directives = bench.receive(.delta(Delta(items: [item])), from: "second").directives
        #expect(announced(in: directives + bench.tick(after: 0.1)).contains(news.origin))
    }

    /// Changed catalogs use up the announcements of a round; a node that drains is announced all the same.
    @Test func urgentNewsDoNotWaitForTheNextRound() {
        var bench = Bench()
        for index in 0..<20 { _ = bench.receive(bench.item("n\(index)", .identity(identity(of: node("n\(index)"))))) }
        _ = bench.tick(after: 2)
        var step = 0
        var isHeldBack = false
        while !isHeldBack, step < 20 {
            step += 1
            let published = bench.publish(.catalog(catalog("m\(step)")))
            isHeldBack = announced(in: published + bench.tick(after: 0.02)).isEmpty
            if isHeldBack { isHeldBack = announced(in: bench.tick(after: 0.1)).isEmpty }
        }
        #expect(isHeldBack, "the round has room for any number of catalogs")
        let drain = bench.publish(.identity(identity(of: bench.me, draining: true)))
        #expect(announced(in: drain) == [bench.me.digestHash])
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
