import API
import CLinux
import Client
import FoundationEssentials
import Gossip
import Host
import NodeCore
import Routing
import Transport
import Trust

/// Reports this node's health to other nodes and collects theirs.
package struct HealthExchange {
    /// Most nodes that one report asks.
    static let maxNodesQueried = 64

    let mesh: MeshShell
    let router: Router
    let state: StateMetrics
    let api: NodeAPI

    let clocks: ClockSkewTable

    /// The path on the mesh port. The request is empty, and the response is a `NodeHealth`.
    private static let path: StaticString = "/meshnode/v1/health"
    /// The same with `outcomes`, which exceed the 4096 bytes that earlier versions read.
    private static let fullPath: StaticString = "/meshnode/v2/health"
    private static let answerBytes = 1 << 20
    private static let timeoutSeconds = 3.0

    var routes: [MeshRoute] { [route(Self.path, isFull: false), route(Self.fullPath, isFull: true)] }

    private func route(_ path: StaticString, isFull: Bool) -> MeshRoute {
        MeshRoute(path, bodyLimit: 0) { call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "this route is only for nodes of the federation")
            }
            let body = Task.detached { try? JSONEncoder().encode(own(isFull: isFull)) }
            guard let body = await body.value else {
                return .refusal(500, "internal", "cannot encode the response")
            }
            return MeshResponse(200, "application/json", Array(body))
        }
    }

    private func own(isFull: Bool) -> NodeHealth {
        var health = NodeHealth(
            at: mesh_realtime_ns() / 1_000_000, stateFreeBytes: state.freeBytes, heldEntries: state.held)
        health.isIsolated = router.blocks.current?.isolation(nowSeconds: wallSeconds()) != nil
        health.wrongClocks = clocks.current
        for describe in api.registry.current.healthReports { describe(&health) }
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
                health: try decode(HealthResponse.self, Array(health.utf8)), history: history
            ).all
        } catch { return [.fail("node", "this node cannot read its own view of the mesh", "report this as a bug")] }
    }

    func ask() async -> [HealthResult] {
        let others = router.view.mesh.nodes.filter {
            $0.id != router.me && ($0.state == .alive || $0.state == .suspect)
        }
        let found = await withTaskGroup(of: HealthResult.self) { group in
            for node in others.prefix(HealthExchange.maxNodesQueried) { group.addTask { await ask(node) } }
            var found: [HealthResult] = []
            for await one in group { found.append(one) }
            return found
        }
        return [HealthResult(node: router.me, health: own(isFull: true), clockAheadSeconds: 0)]
            + found.sorted { $0.node < $1.node }
    }

    private func ask(_ node: NodeView, isFull: Bool = true) async -> HealthResult {
        guard let address = node.identity?.mesh else {
            return HealthResult(node: node.id, problem: "its address is unknown")
        }
        let startedAt: UInt64
        let answer: BufferedHTTPResponse
        do throws(TransportError) {
            try await mesh.awaitTurn(for: Contact(node: node.id, address: address), seconds: Self.timeoutSeconds / 2)
            startedAt = mesh_realtime_ns()
            answer = try await mesh.post(
                isFull ? Self.fullPath : Self.path, to: node.id, at: address, body: [], limit: Self.answerBytes,
                seconds: Self.timeoutSeconds)
        } catch { return HealthResult(node: node.id, problem: error.message) }
        if isFull, answer.status == 404 { return await ask(node, isFull: false) }
        let ended = mesh_realtime_ns()
        guard answer.status == 200, let health = JSONCoding.decode(NodeHealth.self, answer.body) else {
            let why = answer.status == 404 ? "its version does not report health" : "it answered \(answer.status)"
            return HealthResult(node: node.id, problem: why)
        }
        // Assume that it read its clock halfway through the exchange.
        let here = Double(startedAt) / 2 + Double(ended) / 2
        return HealthResult(node: node.id, health: health, clockAheadSeconds: Double(health.at) / 1e3 - here / 1e9)
    }
}

/// The result of querying one node's health.
struct HealthResult: Sendable, Equatable {
    var node: NodeID
    var health: NodeHealth?
    /// How far its clock is ahead of this node's, accurate to half the round-trip time.
    var clockAheadSeconds: Double?
    /// Why the node gave no report.
    var problem: String?
}

/// Persists the state history across restarts in `history.json`.
struct HistoryFile: Sendable {
    let history: StateHistory
    private let path: String
    private let log: Logger

    /// If the file cannot be read, only the history is lost.
    init(stateDirectory: String, log: Logger) {
        path = stateDirectory + "/history.json"
        self.log = log
        let bytes = try? PublicFile.read(path, maximumBytes: 32 << 20)
        let changes = bytes.flatMap { JSONCoding.decode([StateChange].self, $0) }
        if bytes != nil, changes == nil { log.warnThrottled("history", "\(path) is damaged: starting a new history") }
        history = StateHistory(changes ?? [])
    }

    func start() {
        Task.detached {
            while (try? await Task.sleep(for: .seconds(10))) != nil { _ = await onThread { save() } }
        }
    }

    func save() {
        history.save { changes in
            do { try SecretFile.write(path, Array(JSONEncoder().encode(changes))) } catch {
                log.warnThrottled("history", "the state history cannot be written: \(error)")
                return false
            }
            return true
        }
    }
}
