import Gossip
import Testing

@testable import Simulation

/// Each invariant check detects the violation that it exists for.
@Suite struct InvariantTests {
    private func world(_ scenario: Scenario = .idle(3, seconds: 20)) -> World {
        var world = World(scenario, seed: 1)
        world.run(progress: nil)
        return world
    }

    private func observation(_ generation: UInt64, _ state: NodeState, identity: UInt32 = 0, endedGeneration: UInt64 = 0)
        -> ObservedNode
    {
        var observation = ObservedNode()
        observation.generation = generation
        observation.identity = identity
        observation.state = state
        observation.endedGeneration = endedGeneration
        return observation
    }

    @Test func anIdleMeshViolatesNothing() {
        let world = world()
        #expect(world.failure == nil)
        #expect(world.tracker.convergence.holds)
    }

    @Test(arguments: [NodeState.alive, .suspect, .unreachable])
    func resurrectedGenerationsAreDetected(state: NodeState) {
        let world = world()
        let dead = observation(7, .dead, endedGeneration: 7)
        #expect(world.checkObservation(0, 1, dead, observation(7, state, endedGeneration: 7))?.kind == .resurrected)
        #expect(world.checkObservation(0, 1, dead, observation(8, state, endedGeneration: 7)) == nil)
        // A node that was forgotten and has returned.
        var forgotten = ObservedNode()
        forgotten.endedGeneration = 7
        #expect(world.checkObservation(0, 1, forgotten, observation(6, state))?.kind == .resurrected)
    }

    @Test func endedGenerationsAreRemembered() {
        var observed = observation(7, .alive)
        observed.take(NodeSnapshot(state: .dead, digest: DigestEntry(origin: 0, generation: 7)), at: 0)
        #expect(observed.endedGeneration == 7)
        observed.take(nil, at: 0)
        #expect(observed.endedGeneration == 7 && observed.state == nil)
    }

    @Test func unsignedVersionsAreDetected() {
        let world = world()
        let known = world.observations[0, 1]
        var next = known
        next.catalog += 1
        #expect(world.checkObservation(0, 1, known, next)?.kind == .forged)
        next = known
        next.generation += 1
        #expect(world.checkObservation(0, 1, known, next)?.kind == .forged)
    }

    @Test func decreasingVersionsAreDetected() {
        let world = world()
        let known = world.observations[0, 1]
        var before = known
        before.identity = 0
        #expect(world.checkObservation(0, 1, known, before)?.kind == .versionDecreased)
        before = observation(known.generation - 1, .alive)
        #expect(world.checkObservation(0, 1, known, before)?.kind == .versionDecreased)
        #expect(world.checkObservation(0, 1, known, known) == nil)
    }

    @Test func forgedRecordsAreDetected() throws {
        let world = world()
        let held = try #require(world.nodes[0].process?.machine.heldRecord(.catalog, of: world.nodes[1].id))
        #expect(world.checkRecord(held, of: 1, at: 0) == nil)
        #expect(world.checkRecord(held, of: 2, at: 0) != nil)
        var token = held.token
        token[token.count - 1] ^= 1
        #expect(world.checkRecord(SignedRecord(record: held.record, token: token), of: 1, at: 0) != nil)
        var record = held.record
        record.body = .catalog(Catalog(models: []))
        #expect(world.checkRecord(SignedRecord(record: record, token: held.token), of: 1, at: 0) != nil)
    }

    @Test func unreportedChangesAreDetected() {
        var world = world()
        for observer in 0..<3 { world.observations[observer, 2].catalog += 1 }
        world.audit()
        #expect(world.failure?.kind == .unreportedChange)
    }

    @Test func aStalledSimulationIsDetected() {
        let scenario = Scenario.idle(2).doing(Step(at: 5, .storm("all", everySeconds: 1e-12, forSeconds: 10)))
        #expect(scenario.run().failure?.kind == .stalled)
    }

    @Test func sendLimitsAreChecked() {
        var settings = Settings()
        settings.bytesPerSecond = 4096
        settings.burstBytes = 65_536
        var sendLimits = SendLimitChecker(settings, nodes: 1)
        func send(_ bytes: Int, at seconds: Double, pending: Int = 1) -> String? {
            sendLimits.sent(
                Message(.ping), bytes: bytes, by: 0, isRequest: true, pending: pending,
                now: VirtualTime.nanoseconds(seconds))
        }
        #expect(send(65_536, at: 1) == nil)
        #expect(send(4000, at: 2) == nil)
        #expect(send(200, at: 2) != nil)
        sendLimits.begin(0, at: 3_000_000_000)
        #expect(send(100, at: 3, pending: settings.maximumPendingExchanges + 1) != nil)
        for _ in 0..<(2 * settings.peersPerTick) { _ = send(1, at: 3) }
        #expect(send(1, at: 3)?.contains("conversations") ?? false)
        sendLimits.endRound(0)
        #expect(send(1, at: 3) == nil)
    }

    @Test func deltaLimitsAreChecked() {
        var settings = Settings()
        settings.deltaRecords = 2
        settings.deltaBytes = 1024
        var sendLimits = SendLimitChecker(settings, nodes: 1)
        func send(_ count: Int, _ bytes: Int) -> String? {
            let item = DeltaItem(
                origin: 1, kind: .load, version: Version(generation: 1, sequence: 1),
                token: [UInt8](repeating: 0, count: bytes))
            let message = Message(.delta(Delta(items: Array(repeating: item, count: count))))
            return sendLimits.sent(message, bytes: 10, by: 0, isRequest: true, pending: 1, now: 0)
        }
        #expect(send(1, 5000) == nil)
        #expect(send(2, 512) == nil)
        #expect(send(2, 513) != nil)
        #expect(send(3, 10) != nil)
    }
}
