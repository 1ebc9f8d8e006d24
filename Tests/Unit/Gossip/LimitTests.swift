import Testing

@testable import Gossip

/// The machine enforces its own limits, whatever peers request.
@Suite struct LimitTests {
    private func harness(_ count: Int, _ change: (inout Settings) -> Void) -> Harness {
        var settings = Settings()
        settings.requestsPerPeer = 1000
        change(&settings)
        var harness = Harness(settings: settings)
        for index in 0..<count {
            let name = "n\(index)"
            harness.introduce(name)
            _ = harness.receive(harness.item(name, .catalog(catalog("m\(index)"))))
            _ = harness.receive(harness.item(name, .load(load(running: index))))
        }
        return harness
    }

    @Test(arguments: UInt64(1)...5)
    func sentBytesStayWithinBurstAndRate(seed: UInt64) {
        var harness = harness(60) {
            $0.bytesPerSecond = 8192
            $0.burstBytes = 65_536
        }
        var random = SeededGenerator(seed: seed)
        var sent: [(at: Instant, bytes: UInt64)] = []
        for _ in 0..<1500 {
            let before = harness.machine.counters.bytesSent
            switch Int.random(in: 0..<4, using: &random) {
            case 0: _ = harness.receive(.digest(mask: .max, []), from: "n\(Int.random(in: 0..<60, using: &random))")
            case 1: _ = harness.receive(.summary(Summary(hash: 1, nodes: 3)), from: "n1")
            case 2: _ = harness.publish(.catalog(catalog("m\(random.next())")))
            default: _ = harness.tick(after: random.unit() * 0.4)
            }
            sent.append((harness.now, harness.machine.counters.bytesSent - before))
        }
        for start in stride(from: 0, to: sent.count, by: 50) {
            var sum: UInt64 = 0
            for index in start..<sent.count {
                sum += sent[index].bytes
                let seconds = sent[index].at.seconds(since: sent[start].at)
                #expect(Double(sum) <= 65_536 + 8192 * seconds + 1)
            }
        }
        #expect(harness.machine.counters.deltasTruncated > 0)
    }

    @Test func urgentTrafficOutlastsTheRest() {
        var harness = harness(30) {
            $0.bytesPerSecond = 4096
            $0.burstBytes = 262_144
        }
        var last: [RecordKind: Int] = [:]
        for step in 0..<200 {
            guard case .delta(let delta)? = harness.receive(.digest(mask: .max, []), from: "n\(step % 30)").reply?.body
            else {
                break
            }
            for item in delta.items { last[item.kind] = step }
            if delta.items.isEmpty { break }
        }
        let loads = last[.load] ?? -1
        let catalogs = last[.catalog] ?? -1
        let identities = last[.identity] ?? -1
        #expect(loads < catalogs && catalogs < identities)
        // Our own changes are still announced, and the leave message is still sent.
        var announced = false
        harness.now = harness.now.adding(seconds: 0.2)
        for case .exchange(_, _, let message, _) in harness.publish(.catalog(catalog("new"))) {
            if case .announce = message.body { announced = true }
        }
        #expect(announced)
        let leaveDirectives = harness.machine.leave(
            now: harness.now, wallSeconds: harness.wallSeconds, authority: FakeAuthority(signer: harness.me))
        #expect(
            leaveDirectives.contains {
                if case .exchange(_, _, let message, _) = $0, case .delta = message.body { true } else { false }
            })
    }

    @Test func exchangesPerTickAreLimited() {
        var harness = harness(60) { $0.peersPerTick = 8 }
        var started = 0
        let before = harness.machine.counters.ticks
        for _ in 0..<10 {
            for case .exchange in harness.tick(after: 1.25) { started += 1 }
            for step in 0..<20 {
                harness.now = harness.now.adding(seconds: 0.01)
                for case .exchange in harness.publish(.catalog(catalog("m\(step)"))) { started += 1 }
                for case .exchange in harness.receive(.probe(node("n\(step)")), from: "n50").directives { started += 1 }
            }
            // Exchanges started before the first round count as one more round.
            #expect(started <= 8 * Int(harness.machine.counters.ticks - before + 1))
        }
        #expect(harness.machine.counters.exchangesDeferred > 0)
    }

    @Test func bytesPerOriginAreLimited() {
        // Each record kind gets a third of the limit.
        var harness = harness(0) { $0.bytesPerOrigin = 6144 }
        harness.introduce("x")
        let many = Catalog(models: (0..<30).map { Variant(id: "model-\($0)", state: .running, backend: "simulated") })
        _ = harness.receive(harness.item("x", .catalog(many)))
        #expect(harness.refusals(.oversized) == 1)
        #expect(harness.machine.node(node("x"))?.catalog == nil)
        _ = harness.receive(harness.item("x", .catalog(catalog("m"))))
        #expect(harness.machine.node(node("x"))?.catalog != nil)
    }

    @Test func totalRecordBytesAreLimited() throws {
        var harness = harness(0) { $0.memoryBytes = 65_536 }
        for index in 0..<400 { harness.introduce("n\(index)") }
        #expect(harness.machine.recordBytes <= 65_536)
        #expect(harness.refusals(.full) > 0)
        #expect(harness.machine.nodeCount > 50)
        // A dead node is evicted to make room for a new one.
        let gone = try #require(harness.machine.view.nodes.first { $0.id != harness.me }).id
        harness.machine.setState(gone.digestHash, .dead)
        harness.introduce("late")
        #expect(harness.machine.node(node("late")) != nil)
        #expect(harness.machine.node(gone) == nil)
    }
}
