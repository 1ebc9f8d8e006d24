import Testing

@testable import Gossip

/// Nodes that are no longer trusted leave the view at once, and return when they are trusted again.
@Suite struct UntrustedNodeTests {
    private func harness() -> Harness {
        var harness = Harness()
        for name in ["x", "y"] {
            _ = harness.receive(
                harness.item(name, .identity(identity(of: node(name)))), harness.item(name, .catalog(catalog("m"))))
        }
        return harness
    }

    private func forget(_ harness: inout Harness, _ names: String...) -> [Directive] {
        harness.machine.forget(
            where: { id, _ in names.contains(id.site) }, now: harness.now, wallSeconds: harness.wallSeconds)
    }

    @Test func theirRecordsAreRemoved() {
        var harness = harness()
        let directives = forget(&harness, "x")
        #expect(directives.contains(.changed(.forgotten(node("x")))))
        #expect(harness.machine.view[node("x")] == nil)
        #expect(harness.machine.view[node("y")]?.catalog != nil)
        // Its records are no longer sent to peers either.
        let reply = harness.receive(.digest(mask: .max, [])).reply
        guard case .delta(let delta) = reply?.body else {
            Issue.record("no delta")
            return
        }
        #expect(!delta.items.contains { $0.origin == node("x").digestHash })
        #expect(delta.items.contains { $0.origin == node("y").digestHash })
    }

    /// No tombstone is left: the authority decides whether the node may return.
    @Test func oneThatIsTrustedAgainReturnsWithTheSameGeneration() {
        var harness = harness()
        _ = forget(&harness, "x")
        _ = harness.receive(harness.item("x", .identity(identity(of: node("x"), key: 2)), sequence: 2))
        #expect(harness.machine.view[node("x")]?.state == .alive)
    }

    @Test func thisNodeNeverForgetsItself() {
        var harness = harness()
        _ = forget(&harness, "me", "x", "y")
        #expect(harness.machine.view.nodes.map(\.id) == [node("me")])
        _ = harness.tick(after: 5)
    }

    @Test func inFlightExchangesDoNoHarm() {
        var harness = harness()
        var started: [ExchangeID] = []
        for _ in 0..<4 {
            for case .exchange(let id, _, _, _) in harness.tick(after: 1.5) { started.append(id) }
        }
        #expect(!started.isEmpty)
        _ = forget(&harness, "x", "y")
        for id in started {
            _ = harness.machine.onExchangeFailed(id, now: harness.now, wallSeconds: harness.wallSeconds)
        }
        #expect(harness.machine.view.nodes.count == 1)
    }

    @Test func anIdentityBeyondItsLimitsIsRefused() {
        var harness = Harness()
        var large = identity(of: node("x"))
        large.issuers = [String](repeating: "A", count: Identity.maxIssuers + 1)
        _ = harness.receive(harness.item("x", .identity(large)))
        large.issuers = [String(repeating: "A", count: Identity.maxIssuerBytes + 1)]
        _ = harness.receive(harness.item("x", .identity(large)))
        large.issuers = nil
        large.ledger = String(repeating: "0", count: Identity.maxLedgerBytes + 1)
        _ = harness.receive(harness.item("x", .identity(large)))
        #expect(harness.refusals(.malformed) == 3)
        #expect(harness.machine.view[node("x")] == nil)
    }
}
