import Testing

@testable import Gossip

@Suite struct ChaosTests {
    /// Injects random faults for a minute, then repairs them all.
    @Test(arguments: UInt64(1)...20)
    func viewsConvergeAfterRandomFaults(seed: UInt64) throws {
        var settings = Settings()
        settings.deadAfterSeconds = 15
        settings.forgetAfterSeconds = 15
        var random = SeededGenerator(seed: seed)
        let network = TestNetwork(count: 7, seed: seed, settings: settings)
        network.perform(.run(5))
        for _ in 0..<30 {
            network.perform(randomOperation(of: network, &random))
            network.perform(.run(random.unit() * 4))
            checkInvariants(network)
        }
        network.perform(.heal)
        for name in network.names {
            network.perform(.resume(name))
            if network.machines[node(name)]?.hasLeft ?? true { network.script(.crash(name), .start(name)) }
        }
        _ = try #require(
            network.seconds(until: 60) {
                network.isConverged && network.names.allSatisfy { network.state(of: $0, at: "s0") == .alive }
            }, "not converged after seed \(seed)")
        #expect(network.machines.values.allSatisfy { $0.counters.refusals[.equivocation] == nil })
    }

    private func randomOperation(of network: TestNetwork, _ random: inout SeededGenerator) -> Operation {
        let names = random.pick(network.names.count, of: network.names)
        switch Int.random(in: 0..<9, using: &random) {
        case 0: return .crash(names[0])
        case 1, 2: return .start(names[0], generation: nil, seeds: names[1] == "s0" ? nil : ["s0", names[1]])
        case 3: return .cut(names[0], to: names[1])
        case 4:
            let at = Int.random(in: 1..<names.count, using: &random)
            return .partition(Array(names[..<at]), Array(names[at...]))
        case 5: return .heal
        case 6: return .leave(names[0])
        case 7: return .pause(names[0])
        default: return .publish(names[0], .catalog(catalog("m\(random.next() % 100)")))
        }
    }

    /// Each node in a view has records of only one generation, which it has really used.
    private func checkInvariants(_ network: TestNetwork) {
        for machine in network.machines.values {
            for entry in machine.view.nodes {
                let versions = [entry.identityVersion, entry.catalogVersion, entry.loadVersion].compactMap { $0 }
                #expect(versions.allSatisfy { $0.generation == entry.generation })
                #expect(entry.generation <= network.stored[entry.id] ?? 0)
            }
            #expect(machine.nodes.suspected.count == machine.view.nodes.filter { $0.state == .suspect }.count)
            #expect(machine.pending.count <= machine.settings.maximumPendingExchanges)
        }
    }

    /// Whatever a member with a valid certificate sends, the machine does not crash, keeps its limits, and sends decodable messages.
    @Test(arguments: UInt64(1)...5)
    func noMessageBreaksTheMachine(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        var harness = Harness()
        for name in ["peer", "x", "y"] { harness.introduce(name) }
        var templates = CodecTests.messages
        templates.append(Message(.digest(mask: .max, harness.machine.digest(mask: .max))))
        templates.append(Message(.announce(harness.machine.digest(mask: .max))))
        templates.append(
            Message(
                .delta(Delta(items: [harness.item("z", .identity(identity(of: node("z"))))], isAnnounced: true)),
                claims: [
                    Claim(node: node("x"), version: Version(generation: 7, sequence: 1), state: .dead),
                    Claim(node: harness.me, version: Version(generation: 100, sequence: 1), state: .suspect),
                ]))
        for _ in 0..<3000 {
            var bytes = templates[Int.random(in: 0..<templates.count, using: &random)].encode()
            for _ in 0..<Int.random(in: 0...2, using: &random) {
                bytes[Int.random(in: 0..<bytes.count, using: &random)] = UInt8(truncatingIfNeeded: random.next())
            }
            guard let message = try? Message.decode(bytes) else { continue }
            var directives: [Directive] = []
            if let id = harness.machine.pending.keys.sorted().first, random.unit() < 0.5 {
                directives = harness.machine.onReply(
                    exchange: id, message, from: harness.machine.pending[id]?.contact.node ?? node("peer"), now: harness.now,
                    wallSeconds: harness.wallSeconds, authority: FakeAuthority(signer: harness.me))
            } else {
                let result = harness.receive(message.body, claims: message.claims, from: random.unit() < 0.5 ? "peer" : "x")
                if let reply = result.reply { #expect(try Message.decode(reply.encode()) == reply) }
                directives = result.directives
            }
            directives += harness.tick(after: random.unit() * 0.3)
            for case .exchange(_, _, let message, _) in directives {
                #expect(try Message.decode(message.encode()) == message)
            }
            #expect(harness.machine.pending.count <= harness.machine.settings.maximumPendingExchanges)
            #expect(harness.machine.view.nodes.allSatisfy { ["me", "peer", "x", "y", "z"].contains($0.id.site) })
        }
        #expect(harness.machine.ownRecord(.identity)?.record.version.generation == harness.machine.generation)
    }
}
