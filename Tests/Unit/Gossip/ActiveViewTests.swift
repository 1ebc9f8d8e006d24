import Testing

@testable import Gossip

@Suite struct ActiveViewTests {
    private func harness(_ count: Int, _ change: (inout Settings) -> Void = { _ in }) -> Harness {
        var settings = Settings()
        change(&settings)
        var harness = Harness(settings: settings)
        for index in 0..<count { harness.introduce("n\(index)") }
        return harness
    }

    /// The peers that the machine contacts in one round. Each replies immediately.
    private func round(_ harness: inout Harness) -> Set<NodeID> {
        var contacted: Set<NodeID> = []
        for case .exchange(let id, let contact, _, _) in harness.tick(after: 1.25) {
            guard let peer = contact.node else { continue }
            contacted.insert(peer)
            _ = harness.machine.onReply(
                exchange: id, Message(.ack), from: peer, now: harness.now, wallSeconds: harness.wallSeconds,
                authority: FakeAuthority(signer: harness.me))
        }
        return contacted
    }

    private func contacts(_ harness: inout Harness, rounds: Int) -> Set<NodeID> {
        var contacted: Set<NodeID> = []
        for _ in 0..<rounds { contacted.formUnion(round(&harness)) }
        return contacted
    }

    @Test func aSmallMeshContactsEveryPeer() {
        var harness = harness(24)
        #expect(contacts(&harness, rounds: 60).count == 24)
    }

    @Test func aLargeMeshRotatesThroughAFewPeersAtATime() {
        var harness = harness(200) { $0.rotationSeconds = 10_000 }
        #expect((8...16).contains(contacts(&harness, rounds: 60).count))
        var rotating = self.harness(200) { $0.rotationSeconds = 2 }
        #expect(contacts(&rotating, rounds: 1500).count > 190)
    }

    @Test func unreachablePeersAreReplaced() {
        var harness = harness(100) { $0.rotationSeconds = 10_000 }
        let before = contacts(&harness, rounds: 40)
        for peer in before { harness.machine.setState(peer.digestHash, .unreachable) }
        harness.machine.probeOrder = []
        let after = Set(harness.machine.partners()).intersection(before.map(\.digestHash))
        _ = harness.tick(after: 1.25)
        #expect(!after.isEmpty)
        #expect(Set(harness.machine.partners()).isDisjoint(with: before.map(\.digestHash)))
        #expect(harness.machine.partners().count == 12)
    }

    @Test func theRingSuccessorIsProbedEveryRound() throws {
        var harness = harness(100)
        for _ in 0..<20 {
            let contacted = round(&harness)
            let next = try #require(harness.machine.nodes.neighbours(of: harness.machine.myHash).first)
            #expect(contacted.contains { $0.digestHash == next })
        }
    }
}
