import Testing

@testable import Gossip

@Suite struct LossEstimatorTests {
    private let peer: UInt64 = 7

    @Test func aFailureIsStrongEvidenceOnAGoodNetwork() {
        var losses = LossEstimator()
        for other in UInt64(100)..<200 {
            losses.recordLatest(other, failed: false)
            losses.updateAverages(failed: false)
        }
        #expect(losses.bits(against: peer) > 4)
        // Failures with the peer itself do not count as network loss.
        for _ in 0..<10 { losses.recordLatest(peer, failed: true) }
        #expect(losses.bits(against: peer) > 4)
    }

    @Test func suddenLossWeakensTheEvidence() {
        var losses = LossEstimator()
        for other in UInt64(100)..<200 {
            losses.recordLatest(other, failed: false)
            losses.updateAverages(failed: false)
        }
        // The latest exchanges reveal it, though only two of ten failed.
        for turn in 0..<10 { losses.recordLatest(UInt64(turn), failed: turn % 5 == 0) }
        #expect(losses.bits(against: peer) < 2)
        // If none of the latest failed by chance, the averages still reveal it.
        for _ in 0..<16 { losses.updateAverages(failed: true) }
        for other in UInt64(100)..<116 {
            losses.recordLatest(other, failed: false)
            losses.updateAverages(failed: false)
        }
        #expect(losses.bits(against: peer) < 3)
    }

    @Test(arguments: [false, true])
    func aRelayedRefutationIsProbedFirstOnALossyNetwork(isLossy: Bool) throws {
        var harness = Harness()
        harness.introduce("n0")
        let hash = node("n0").digestHash
        for _ in 0..<64 where isLossy { harness.machine.losses.updateAverages(failed: true) }
        harness.machine.nodes.touch(hash) { $0.failedAt = harness.now }
        harness.machine.setState(hash, .suspect)
        harness.machine.setState(hash, .unreachable)
        _ = harness.receive(harness.item("n0", .identity(identity(of: node("n0"))), sequence: 2))
        #expect(harness.machine.nodes.state(of: hash) == (isLossy ? .suspect : .alive))
        guard isLossy else { return }
        // The peer does not respond, so the verdict follows without another round of indirect probes.
        var ticks = 0
        while harness.machine.nodes.state(of: hash) == .suspect, ticks < 200 {
            _ = harness.tick(after: 0.1)
            ticks += 1
        }
        #expect(harness.machine.nodes.state(of: hash) == .unreachable)
    }

    @Test(arguments: [false, true])
    func aRelayedRefutationDoesNotEraseAnotherNodesVerdictOnALossyNetwork(hasVerdict: Bool) {
        var harness = Harness()
        harness.introduce("n0")
        let hash = node("n0").digestHash
        for _ in 0..<64 { harness.machine.losses.updateAverages(failed: true) }
        harness.machine.nodes.touch(hash) { $0.failedAt = harness.now }
        harness.machine.suspect(hash)
        harness.machine.nodes.touch(hash) { $0.suspicion?.hasVerdict = hasVerdict }
        _ = harness.receive(harness.item("n0", .identity(identity(of: node("n0"))), sequence: 2))
        #expect(harness.machine.nodes.state(of: hash) == (hasVerdict ? .suspect : .alive))
    }
}
