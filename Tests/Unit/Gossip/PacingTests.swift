import Testing

@testable import Gossip

@Suite struct PacingTests {
    private static let peers = ["peer", "a", "b", "c", "d", "e", "f", "g"]

    /// A node whose peers have all replied after this many seconds.
    private func harness(roundTripSeconds: Double) -> Harness {
        var harness = Harness()
        for name in Self.peers { harness.introduce(name) }
        for _ in 0..<20 {
            let sent = harness.nextRound()
            harness.now = harness.now.adding(seconds: roundTripSeconds)
            var unanswered = sent
            while let exchange = unanswered.popLast() { unanswered += harness.acknowledge(exchange).exchanges }
        }
        return harness
    }

    /// A node that lags, and has as many exchanges in flight as it allows itself then.
    private func saturatedHarness() -> (Harness, inFlight: [SentExchange]) {
        var harness = harness(roundTripSeconds: 0.6)
        harness.now = harness.now.adding(seconds: 1)
        let inFlight = Self.peers.dropFirst().flatMap { harness.receive(.probe(node($0))).directives.exchanges }
        return (harness, inFlight)
    }

    @Test func onlySlowRepliesOfSeveralPeersAreLag() {
        var lag = LagEstimator()
        for _ in 0..<10 { lag.record(roundTripSeconds: 3, with: 1) }
        lag.record(roundTripSeconds: 2, with: 2)
        #expect(lag.seconds == 0)
        lag.record(roundTripSeconds: 1, with: 3)
        #expect(lag.seconds == 1)
        lag.record(roundTripSeconds: 0.125, with: 4)
        #expect(lag.seconds == 0.125)
    }

    @Test(arguments: [(0.05, 0.75), (0.25, 1), (0.6, 2.4), (1.5, 3.75)])
    func aProbeWaitsForFourRoundTripsWithinBounds(roundTripSeconds: Double, timeoutSeconds: Double) throws {
        var harness = Harness()
        harness.introduce("peer")
        let first = harness.nextRound()
        harness.now = harness.now.adding(seconds: roundTripSeconds)
        for exchange in first { _ = harness.acknowledge(exchange) }
        let next = try #require(harness.nextRound().first)
        #expect(abs(next.timeoutSeconds - timeoutSeconds) < 0.001)
    }

    @Test func aLaggingNodeWaitsLongerEvenForANewPeer() {
        var harness = harness(roundTripSeconds: 0.6)
        harness.introduce("new")
        #expect(abs(harness.machine.timeoutSeconds(of: .probe, with: node("new")) - 2.4) < 0.001)
    }

    @Test func aLaggingNodeLimitsItsExchangesButGoesOnWithRounds() {
        var (harness, inFlight) = saturatedHarness()
        #expect(inFlight.count == GossipMachine.maximumPendingWhileLagging)
        #expect(harness.nextRound().count == 1)
    }

    @Test func aLaggingNodeAnnouncesAChangeOnceAReplyMakesRoom() throws {
        var (harness, inFlight) = saturatedHarness()
        #expect(harness.publish(.catalog(Catalog(models: []))).exchanges.isEmpty)
        #expect(harness.machine.announceDueAt > harness.machine.nextRoundAt)
        let announcements = inFlight.flatMap { harness.acknowledge($0).exchanges }.filter {
            if case .announce(let entries) = $0.message.body {
                entries.contains { $0.origin == node("me").digestHash }
            } else {
                false
            }
        }
        #expect(!announcements.isEmpty)
    }

    @Test func aLaggingNodeSendsItsRefutationAtOnce() throws {
        var (harness, _) = saturatedHarness()
        let accused = try #require(harness.machine.ownRecord(.identity)?.record.version)
        let sent = harness.receive(.ping, claims: [Claim(node: harness.me, version: accused, state: .suspect)]).directives
            .exchanges
        let versions = sent.flatMap { exchange -> [Version] in
            if case .delta(let delta) = exchange.message.body { delta.items.map(\.version) } else { [] }
        }
        #expect(versions.count == Settings().announceFanout)
        #expect(versions.allSatisfy { $0 > accused })
    }

    @Test(arguments: [(0.05, true), (0.6, false)])
    func onlyANodeThatDoesNotLagSpreadsItsSuspicions(roundTripSeconds: Double, isSpread: Bool) {
        var harness = harness(roundTripSeconds: roundTripSeconds)
        harness.machine.suspect(node("a").digestHash)
        let requests = harness.nextRound().map(\.message)
        let reply = harness.receive(.ping, from: "a").reply
        #expect(requests.contains { !$0.claims.isEmpty } == isSpread)
        #expect((reply?.claims.isEmpty == false) == isSpread)
    }

    @Test(arguments: UInt64(1)...5)
    func nodesThatAllLagSaySoAndStillDetectACrash(seed: UInt64) {
        let network = TestNetwork(count: 8, seed: seed)
        network.latencySeconds = 0.3
        network.perform(.run(30))
        let lagging = network.notices.filter { if case .lagging = $0.notice { true } else { false } }
        #expect(Set(lagging.map(\.observer)).count == 8)
        network.script(.partition(["s7"], Array(network.names.dropLast())), .run(60))
        for observer in network.names.dropLast() {
            #expect(network.state(of: "s7", at: observer) == .unreachable)
            #expect(network.state(of: "s0", at: observer) == .alive)
        }
    }

    @Test func aProbeThatOutlivesItsSuspicionStartsNoNewOne() throws {
        var harness = harness(roundTripSeconds: 0.05)
        harness.machine.suspect(node("a").digestHash)
        let sent = harness.nextRound()
        let probe = try #require(sent.first { harness.machine.pending[$0.id]?.purpose == .probeSuspect })
        _ = harness.receive(.ping, from: "a")
        let directives = harness.machine.onExchangeFailed(probe.id, now: harness.now, wallSeconds: harness.wallSeconds)
        #expect(directives.exchanges.isEmpty)
        #expect(harness.machine.node(node("a"))?.state == .alive)
    }

    @Test func aFalseVerdictLengthensEveryWaitUntilTheNodeRestarts() throws {
        var harness = harness(roundTripSeconds: 0.05)
        let hash = node("a").digestHash
        harness.machine.setState(hash, .unreachable)
        _ = harness.receive(.ping, from: "a")
        #expect(harness.machine.patience(with: hash) == 5)
        harness.machine.suspect(hash)
        harness.machine.suspect(node("b").digestHash)
        let usualSeconds = try #require(harness.machine.nodes[node("b")]?.suspicion?.minSeconds)
        #expect(harness.machine.nodes[hash]?.suspicion?.minSeconds == 5 * usualSeconds)
        _ = harness.receive(harness.item("a", .identity(identity(of: node("a"))), generation: 8))
        #expect(harness.machine.patience(with: hash) == 1)
    }

    enum Announced: CaseIterable {
        case change, refutation, refutationOfOwnSuspicion, refutationOfHearsay, refutationOnLossyNetwork
        case refutationAtOnsetOfLoss
    }

    @Test(arguments: Announced.allCases) func aRefutationIsPassedOnOnlyWhereItIsUrgent(announced: Announced) throws {
        var harness = harness(roundTripSeconds: 0.05)
        harness.now = harness.now.adding(seconds: 4)
        let entry = try #require(harness.machine.nodes[node("a")])
        var next = identity(of: node("a"))
        switch announced {
        case .change: next.draining = true
        case .refutation: break
        case .refutationOfOwnSuspicion: harness.machine.suspect(entry.hash)
        case .refutationOfHearsay: _ = harness.receive(.ping, claims: [entry.claim(.suspect)])
        case .refutationOnLossyNetwork: for _ in 0..<64 { harness.machine.losses.updateAverages(failed: true) }
        case .refutationAtOnsetOfLoss:
            for peer in 1...2 as ClosedRange<UInt64> { harness.machine.losses.recordLatest(peer, failed: true) }
        }
        var delta = Delta(items: [harness.item("a", .identity(next), sequence: 2)])
        delta.isAnnounced = true
        let sent = harness.receive(.delta(delta)).directives.exchanges
        let isPassedOn = sent.contains {
            if case .announce(let entries) = $0.message.body { !entries.isEmpty } else { false }
        }
        #expect(isPassedOn == (announced != .refutation))
    }

    @Test(arguments: [true, false]) func aRefutationDoublesEveryNodesPatience(wasSuspectedHere: Bool) {
        var harness = harness(roundTripSeconds: 0.05)
        let hash = node("a").digestHash
        if wasSuspectedHere { harness.machine.suspect(hash) }
        _ = harness.receive(harness.item("a", .identity(identity(of: node("a"))), sequence: 2))
        #expect(harness.machine.patience(with: hash) == 2)
    }
}

private struct SentExchange {
    let id: ExchangeID
    let contact: Contact
    let message: Message
    let timeoutSeconds: Double
}

extension [Directive] {
    fileprivate var exchanges: [SentExchange] {
        compactMap {
            guard case .exchange(let id, let contact, let message, let timeoutSeconds) = $0 else { return nil }
            return SentExchange(id: id, contact: contact, message: message, timeoutSeconds: timeoutSeconds)
        }
    }
}

extension Harness {
    /// Advances to the next round, and returns what the node sends until then.
    fileprivate mutating func nextRound() -> [SentExchange] {
        let rounds = machine.counters.ticks
        var sent: [SentExchange] = []
        while machine.counters.ticks == rounds {
            sent += tick(after: max(machine.nextRoundAt.seconds(since: now), 0) + 0.001).exchanges
        }
        return sent
    }

    fileprivate mutating func acknowledge(_ exchange: SentExchange) -> [Directive] {
        machine.onReply(
            exchange: exchange.id, Message(.ack), from: exchange.contact.node ?? me, now: now, wallSeconds: wallSeconds,
            authority: FakeAuthority(signer: me))
    }
}
