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
    /// The same with `outcomes`, which exceed the 4096 bytes that earlier versions read.
    private static let fullPath: StaticString = "/meshnode/v2/health"
    private static let answerBytes = 1 << 20
    private static let askSeconds = 3.0

    var routes: [MeshRoute] { [route(Self.path, isFull: false), route(Self.fullPath, isFull: true)] }

    private func route(_ path: StaticString, isFull: Bool) -> MeshRoute {
        MeshRoute(path, bodyLimit: 0) { call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "this is for nodes of the federation")
            }
            let body = Task.detached { try? JSONEncoder().encode(own(isFull: isFull)) }
            guard let body = await body.value else {
                return .refusal(500, "internal", "the answer cannot be written")
            }
            return MeshAnswer(200, "application/json", Array(body))
        }
    }

    private func own(isFull: Bool) -> NodeHealth {
        var health = NodeHealth(
            at: mesh_realtime_ns() / 1_000_000, stateFreeBytes: state.freeBytes, heldEntries: state.held,
            globusQueueSeconds: globus?.longestQueueSeconds)
        health.isIsolated = router.blocks.current?.isolation(nowSeconds: mesh_realtime_ns() / 1_000_000_000) != nil
        (health.isUnreachable, health.wrongClocks) = (reachability.isUnreachable, clocks.current)
        router.journal?.drain()
        let outcomes = router.recent.counts(now: mesh_monotonic_ns())
        let sum = outcomes.filter { $0.site == nil }.reduce(into: RequestCounts(model: "")) { $0.add($1) }
        (health.requests, health.failures, health.lastFailure) = (sum.answered + sum.failures, sum.failures, sum.reason)
        if isFull { health.outcomes = outcomes }
        return health
    }

    func findings(topology: String, catalog: String, health: String, history: [StateChange]) -> [Finding] {
        do throws(CommandFailure) {
            return MeshFindings(
                mesh: try decode(TopologyAnswer.self, Array(topology.utf8)),
                catalog: try decode(CatalogAnswer.self, Array(catalog.utf8)),
                health: try decode(HealthAnswer.self, Array(health.utf8)), history: history
            ).all
        } catch { return [.fail("node", "this node cannot read its own view of the mesh", "report this as a bug")] }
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
        return [AskedHealth(node: router.me, health: own(isFull: true), clockAheadSeconds: 0)]
            + found.sorted { $0.node < $1.node }
    }

    private func ask(_ node: NodeView, isFull: Bool = true) async -> AskedHealth {
        guard let address = node.identity?.mesh else {
            return AskedHealth(node: node.id, problem: "nothing is known of where it is")
        }
        let began: UInt64
        let answer: HTTPAnswer
        do throws(TransportError) {
            try await mesh.awaitTurn(for: Contact(node: node.id, address: address), seconds: Self.askSeconds / 2)
            began = mesh_realtime_ns()
            answer = try await mesh.post(
                isFull ? Self.fullPath : Self.path, to: node.id, at: address, body: [], limit: Self.answerBytes,
                seconds: Self.askSeconds)
        } catch { return AskedHealth(node: node.id, problem: error.message) }
        if isFull, answer.status == 404 { return await ask(node, isFull: false) }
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
