import API
import CLinux
import FoundationEssentials
import Gossip
import Routing
import Transport

/// Tells other nodes how this one is, and asks them.
struct HealthDesk: HealthBook {
    let mesh: MeshShell
    let router: Router
    let state: StateMetrics
    let globus: GlobusSite?
    let reachability: Reachability
    let clocks: WrongClocks

    /// On the mesh port: an empty message, answered by a `NodeHealth`.
    private static let path: StaticString = "/meshnode/v1/health"
    private static let answerBytes = 4096
    private static let askSeconds = 3.0

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: 0) { call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "this is for nodes of the federation")
            }
            guard let body = try? JSONEncoder().encode(own) else {
                return .refusal(500, "internal", "the answer cannot be written")
            }
            return MeshAnswer(200, "application/json", Array(body))
        }
    }

    private var own: NodeHealth {
        var health = NodeHealth(
            at: mesh_realtime_ns() / 1_000_000, stateFreeBytes: state.freeBytes, heldEntries: state.held,
            globusQueueSeconds: globus?.longestQueueSeconds)
        health.isIsolated = router.blocks.current?.isolation(nowSeconds: mesh_realtime_ns() / 1_000_000_000) != nil
        (health.isUnreachable, health.wrongClocks) = (reachability.isUnreachable, clocks.current)
        let recent = router.recent.sum(now: mesh_monotonic_ns())
        (health.requests, health.failures, health.lastFailure) = (recent.requests, recent.failures, recent.lastFailure)
        return health
    }

    func ask() async -> [AskedHealth] {
        let others = router.view.mesh.nodes.filter {
            $0.id != router.me && ($0.state == .alive || $0.state == .suspect)
        }
        let found = await withTaskGroup(of: AskedHealth.self) { group in
            for node in others.prefix(HealthLimits.nodesAsked) { group.addTask { await ask(node) } }
            var found: [AskedHealth] = []
            for await one in group { found.append(one) }
            return found
        }
        return [AskedHealth(node: router.me, health: own, clockAheadSeconds: 0)] + found.sorted { $0.node < $1.node }
    }

    private func ask(_ node: NodeView) async -> AskedHealth {
        guard let address = node.identity?.mesh else {
            return AskedHealth(node: node.id, problem: "nothing is known of where it is")
        }
        let began = mesh_realtime_ns()
        let answer: HTTPAnswer
        do throws(TransportError) {
            answer = try await mesh.post(
                Self.path, to: node.id, at: address, body: [], limit: Self.answerBytes, seconds: Self.askSeconds)
        } catch { return AskedHealth(node: node.id, problem: error.message) }
        let ended = mesh_realtime_ns()
        guard answer.status == 200, let health = try? JSONDecoder().decode(NodeHealth.self, from: Data(answer.body)) else {
            let why = answer.status == 404 ? "its version does not tell" : "it answered \(answer.status)"
            return AskedHealth(node: node.id, problem: why)
        }
        // It looked at its clock half way through, as far as anybody can know.
        let here = Double(began) / 2 + Double(ended) / 2
        return AskedHealth(node: node.id, health: health, clockAheadSeconds: Double(health.at) / 1e3 - here / 1e9)
    }
}
