import Testing

@testable import Gossip

@Suite struct BudgetTests {
    /// Twenty nodes with one or two kilobytes each, and a budget of a few kilobytes per message.
    @Test(arguments: [1024, 4096, 65_536])
    func aDeltaKeepsItsBudgetAndItsOrder(budget: Int) {
        var settings = Settings()
        settings.deltaBytes = budget
        var harness = Harness(settings: settings)
        for index in 0..<20 {
            let id = node("n\(index)")
            _ = harness.receive(harness.item(id.site, .identity(identity(of: id))))
            _ = harness.receive(harness.item(id.site, .load(load(running: index))))
            _ = harness.receive(harness.item(id.site, .catalog(catalog("m\(index)", "another"))))
        }
        var held: [UInt64: DigestEntry] = [:]
        var rounds = 0
        while true {
            guard case .delta(let delta) = harness.receive(.digest(mask: .max, Array(held.values))).reply?.body else {
                break
            }
            if delta.items.isEmpty { break }
            rounds += 1
            let bytes = delta.items.reduce(0) { $0 + $1.token.count }
            #expect(bytes <= budget || delta.items.count == 1)
            #expect(delta.items.map(\.kind.rawValue) == delta.items.map(\.kind.rawValue).sorted())
            for item in delta.items {
                var entry = held[item.origin] ?? DigestEntry(origin: item.origin, generation: item.version.generation)
                // An origin's identity comes before its other records.
                #expect(item.kind == .identity || entry.identity > 0)
                entry[item.kind] = item.version.sequence
                held[item.origin] = entry
            }
            guard delta.hasMore else { break }
        }
        #expect(held.count == 21)
        #expect(held.values.filter { $0.identity > 0 && $0.catalog > 0 && $0.load > 0 }.count == 20)
        #expect(budget > 10_000 || rounds > 1)
    }

    @Test func aSmallBudgetStillCatchesUpAtOnce() throws {
        var settings = Settings()
        settings.deltaBytes = 2048
        let network = TestNetwork(count: 10, settings: settings)
        _ = try #require(
            network.seconds(until: 10) { network.isConverged && network.machines[node("s0")]?.view.nodes.count == 10 })
        // Records, their headers, and the digest.
        #expect(network.largestMessage < 2048 + 256 * 22 + 1024)
    }

    /// While catalogs exhaust their part of the budget, comparisons and identities are still sent.
    @Test func catalogsLeaveRoomForComparisonsAndIdentities() throws {
        var harness = Harness()
        _ = harness.receive(harness.item("x", .identity(identity(of: node("x")))), harness.item("x", .catalog(catalog("m"))))
        func storm(_ harness: inout Harness) {
            while harness.machine.budget.take(1000, .catalog, harness.machine.settings) {}
        }
        let other = Summary(hash: 1, nodes: 2)
        for _ in 0..<60 {
            harness.now = harness.now.adding(seconds: 1)
            storm(&harness)
            guard case .digest = harness.receive(.summary(other)).reply?.body else {
                Issue.record("nothing is compared")
                return
            }
            let reply = try #require(harness.receive(.digest(mask: .max, [])).reply)
            guard case .delta(let delta) = reply.body else {
                Issue.record("no records: \(reply)")
                return
            }
            #expect(delta.items.map(\.kind).contains(.identity))
        }
    }

    /// Comparisons never consume the budget needed to send the records that they find missing.
    @Test func comparisonsHaveASmallShare() {
        let settings = Settings()
        let start = Instant(nanoseconds: 1_000_000_000)
        var budget = Budget(settings, now: start)
        func compare() -> Int {
            var bytes = 0
            while budget.take(100, .comparison, settings) { bytes += 100 }
            return bytes
        }
        _ = compare()
        let left = budget.allowance(.catalog, settings)
        #expect(left > 100_000)
        var bytes = 0
        for second in 1...30 {
            budget.fill(settings, now: start.adding(seconds: Double(second)))
            while budget.take(100, .catalog, settings) {}
            bytes += compare()
        }
        #expect(Double(bytes) <= 30 * settings.bytesPerSecond / 8 + settings.burstBytes / 8)
        #expect(bytes > 30 * 10_000)
        #expect(budget.allowance(.state, settings) > 50_000)
    }

    /// The same reserves apply within one peer's share of the budget.
    @Test func catalogsLeaveAPeerRoomForIdentities() {
        let settings = Settings()
        let now = Instant(nanoseconds: 1_000_000_000)
        var reputation = PeerReputation(settings, now: now)
        while reputation.replyAllowance(.catalog, settings, now: now) >= 1000 {
            _ = reputation.admitReply(1000, settings, now: now)
        }
        #expect(reputation.replyAllowance(.state, settings, now: now) > 30_000)
    }

    @Test func inFlightExchangesAreBounded() {
        var settings = Settings()
        settings.maximumPendingExchanges = 8
        var harness = Harness(settings: settings)
        for index in 0..<30 { harness.introduce("n\(index)") }
        var started = 0
        for _ in 0..<40 {
            for directive in harness.receive(.probe(node("n3"))).directives {
                if case .exchange = directive { started += 1 }
            }
        }
        #expect(started <= 8)
    }

    @Test func aPeerCannotKeepAConversationGoing() {
        var harness = Harness()
        harness.introduce("peer")
        var started = 0
        var open = harness.tick(after: 0)
        while started < 100 {
            guard
                case .exchange(let id, let contact, _, _)? = open.first(where: {
                    if case .exchange = $0 { true } else { false }
                }),
                contact.node == node("peer")
            else { break }
            started += 1
            // Always wants everything.
            let greedy = Message(.delta(Delta(wants: [DigestEntry(origin: harness.me.digestHash)])))
            open = harness.machine.onReply(
                exchange: id, greedy, from: node("peer"), now: harness.now, wallSeconds: harness.wallSeconds,
                authority: FakeAuthority(signer: harness.me))
        }
        #expect(started <= 4)
    }

    @Test func loadIsPublishedPeriodicallyOrAfterALargeChange() throws {
        var harness = Harness()
        let sequence = { (harness: Harness) in harness.machine.ownRecord(.load)?.record.version.sequence }
        _ = harness.tick(after: 1)
        _ = harness.publish(.load(load(running: 4)))
        #expect(sequence(harness) == 1)
        // A change by one of eight slots is too small to publish.
        _ = harness.publish(.load(load(running: 5)))
        #expect(sequence(harness) == 1)
        _ = harness.tick(after: 5)
        #expect(sequence(harness) == 1)
        // The newest load is held until it is due, and `nextTick` asks for a tick then.
        _ = harness.publish(.load(load(running: 4, waiting: 1)))
        var ticks = 0
        while sequence(harness) == 1, ticks < 20 {
            _ = harness.tick(after: harness.machine.nextTick.seconds(since: harness.now))
            ticks += 1
        }
        #expect(harness.now.seconds(since: Instant(nanoseconds: 1_000_000_000)) == 11)
        #expect(harness.machine.view[harness.me]?.load == load(running: 4, waiting: 1))
        // A change by a quarter of the slots is published at once, but at most once a second.
        _ = harness.tick(after: 1)
        _ = harness.publish(.load(load(running: 8)))
        #expect(sequence(harness) == 3)
        _ = harness.publish(.load(load(running: 0)))
        #expect(sequence(harness) == 3)
        _ = harness.tick(after: 1)
        #expect(sequence(harness) == 4)
        // No change, no record.
        _ = harness.publish(.load(load(running: 0)))
        _ = harness.tick(after: 100)
        #expect(sequence(harness) == 4)
    }

    @Test func aStormOfCatalogChangesIsAnnouncedTenTimesASecond() {
        let network = TestNetwork(count: 3)
        network.perform(.run(10))
        let before = network.messages
        for step in 0..<200 { network.script(.publish("s1", .catalog(catalog("m\(step)"))), .run(0.005)) }
        network.perform(.run(1))
        #expect(network.models(of: "s1", at: "s2") == ["m199"])
        // Ten announcements to each of two peers, each with a reply, records and an acknowledgement, plus forwarding.
        #expect(network.messages - before < 200)
    }

    @Test(arguments: [(-1.0, 0.05), (0.5, 0.5), (1e9, 60), (.nan, 0.05), (.infinity, 60)])
    func settingsStayInTheirRange(value: Double, expected: Double) {
        var settings = Settings()
        settings.periodSeconds = value
        #expect(settings.periodSeconds == expected)
        #expect(settings.$periodSeconds == 0.05...60)
    }
}
