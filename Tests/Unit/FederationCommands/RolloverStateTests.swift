import Gossip
import Testing

@testable import FederationCommands
@testable import Membership

/// A phase is reached only when the nodes' own records confirm it.
@Suite struct RolloverStateTests {
    struct Node {
        var name: String
        var bundle: UInt64
        var root = "old"
        var state = "alive"
    }

    private func state(
        _ nodes: [Node], roots: [String] = ["old", "new"], serial: UInt64 = 7, renewing: Bool = false, next: String? = "new"
    ) -> RolloverState {
        let members = nodes.map {
            FederationResponse.Member(
                site: $0.name, node: "n", state: $0.state, certificateExpires: nil, root: $0.root, issues: false,
                bundle: $0.bundle, ledger: nil)
        }
        let response = FederationResponse(
            federation: "demo", local: .init(NodeID(site: "a", node: "n")), ledger: "",
            bundle: .init(
                serial: serial, renewBefore: renewing ? "2026-01-01T00:00:00Z" : nil,
                roots: roots.map { .init(sha256: $0, subject: "", expires: "") }),
            members: members, revocations: [], statements: [])
        return RolloverState(response, next: next)
    }

    @Test func noRolloverWithoutANewRoot() { #expect(state([Node(name: "a", bundle: 7)], next: nil).phase == .none) }

    @Test func theQueriedNodeDoesNotKnowTheNewRootYet() {
        let result = state([Node(name: "a", bundle: 7)], roots: ["old"])
        #expect(result.phase == .widening && result.missing == ["a/n"])
    }

    @Test func waitsForALiveNodeToAcknowledge() {
        let result = state([Node(name: "a", bundle: 7), Node(name: "b", bundle: 6), Node(name: "c", bundle: 7)])
        #expect(result.phase == .widening && result.missing == ["b/n"])
        #expect(result.advice.contains("b/n"))
    }

    /// The rollover waits for a suspect node. A dead one is only reported.
    @Test func reportsOfflineNodes() {
        let suspect = state([Node(name: "a", bundle: 7), Node(name: "b", bundle: 6, state: "suspect")])
        #expect(suspect.phase == .widening)
        let dead = state([
            Node(name: "a", bundle: 7), Node(name: "b", bundle: 6, state: "dead"), Node(name: "c", bundle: 1, state: "left"),
        ])
        #expect(dead.phase == .widened && dead.missing.isEmpty && dead.offline == ["b/n"])
    }

    @Test func certificatesUnderTheOldRootKeepItFromBeingDropped() {
        let nodes = [Node(name: "a", bundle: 7, root: "new"), Node(name: "b", bundle: 7)]
        let result = state(nodes, renewing: true)
        #expect(result.phase == .switching && result.missing == ["b/n"])
        #expect(state(nodes.map { Node(name: $0.name, bundle: 7, root: "new") }, renewing: true).phase == .switched)
    }

    /// The node is certified under the new root, but has not acknowledged the current bundle.
    @Test func switchingNeedsTheCertificateAndTheBundle() {
        let result = state([Node(name: "a", bundle: 6, root: "new")], renewing: true)
        #expect(result.phase == .switching)
    }
}
