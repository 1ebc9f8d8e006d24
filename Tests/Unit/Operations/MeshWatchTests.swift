import Routing
import Selection
import Testing

@testable import Gossip
@testable import OperatingSystem
@testable import Operations

@Suite struct MeshWatchTests {
    private let node = NodeID(site: "beta", node: "b1")

    private func view(_ state: NodeState?, model: ModelState? = nil, draining: Bool = false, expires: UInt64 = 9)
        -> RoutingView
    {
        let instant = Instant(nanoseconds: 0)
        var nodes: [NodeView] = []
        if let state {
            var entry = NodeView(id: node, state: state, generation: 1, lastContactAt: instant, stateSince: instant)
            let identity = Identity(
                api: "", mesh: "", certificate: "", certificateExpires: expires, software: "1", draining: draining)
            let version = Version(generation: 1, sequence: 1)
            entry.identityRecord = SignedRecord(
                record: Record(federation: "test", origin: node, version: version, issuedAt: 0, body: .identity(identity)),
                token: [])
            nodes = [entry]
        }
        let candidates = model.map {
            [
                Candidate(
                    node: node, isLocal: false, nodeState: state ?? .dead, isDraining: draining,
                    variant: Variant(id: "m", state: $0, backend: "openai"), load: LiveLoad())
            ]
        }
        let routes = candidates.map { ["m": ModelRoutes(id: "m", candidates: $0, targets: [])] } ?? [:]
        return RoutingView(routes: routes, models: Array(routes.keys), mesh: MeshView(at: instant, nodes: nodes))
    }

    @Test func reportsChangesBetweenViews() {
        var watch = MeshWatch()
        #expect(
            watch.changes(in: view(.alive, model: .starting)) == [
                .node(node, from: nil, to: .alive, isDraining: false), .model("m", node, from: nil, to: .starting),
            ])
        #expect(watch.changes(in: view(.alive, model: .starting)).isEmpty)
        #expect(watch.changes(in: view(.alive, model: .running)) == [.model("m", node, from: .starting, to: .running)])
        #expect(
            watch.changes(in: view(.alive, model: .running, draining: true)) == [
                .node(node, from: .alive, to: .alive, isDraining: true)
            ])
        #expect(
            watch.changes(in: view(.alive, model: .running, draining: true, expires: 10)) == [
                .certificate(node, expires: 10)
            ])
        #expect(
            watch.changes(in: view(.dead, model: .running, expires: 10)) == [
                .node(node, from: .alive, to: .dead, isDraining: false),
                .model("m", node, from: .running, to: .disconnected),
            ])
        #expect(
            watch.changes(in: view(nil)) == [
                .node(node, from: .dead, to: nil, isDraining: false), .model("m", node, from: .disconnected, to: nil),
            ])
    }
}
