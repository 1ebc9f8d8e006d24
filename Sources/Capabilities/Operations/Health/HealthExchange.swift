import API
import APITypes
import Base
import CLinux
import Findings
import FoundationEssentials
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Scaling
import Selection
import Transport
import Trust

/// Reports this node's health to other nodes and collects theirs.
struct HealthExchange {
    /// Maximum number of nodes queried for one report.
    static let maxNodesQueried = 64

    let mesh: MeshShell
    let meshState: MeshState
    let state: StateMetrics
    let api: NodeAPI
    let clocks: ClockSkewTable

    /// The path on the mesh port. The request is empty, and the response is a `NodeHealth`.
    private static let path: StaticString = "/meshnode/v2/health"
    private static let maxResponseBytes = 1 << 20
    private static let timeoutSeconds = 3.0

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: 0) { call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "this route is only for nodes of the federation")
            }
            let body = Task.detached { JSONCoding.encode(localHealth()) }
            guard let body = await body.value else {
                return .refusal(500, "internal", "cannot encode the response")
            }
            return MeshResponse(200, "application/json", body)
        }
    }

    private func localHealth() -> NodeHealth {
        var health = NodeHealth(
            at: mesh_realtime_ns() / 1_000_000, stateFreeBytes: state.freeBytes, heldEntries: state.queuedCount)
        health.isIsolated = meshState.blocks.current?.isolation(nowSeconds: wallSeconds()) != nil
        health.wrongClocks = clocks.current
        health.hasTwin = mesh.hasTwin ? true : nil
        for describe in api.registry.current.healthReports { describe(&health) }
        api.recorder.journal?.drain()
        let outcomes = api.recorder.recent.counts(now: mesh_monotonic_ns())
        let sum = outcomes.filter { $0.site == nil }.reduce(into: RequestCounts(model: "")) { $0.add($1) }
        (health.requests, health.failures, health.lastFailure) = (sum.answered + sum.failures, sum.failures, sum.reason)
        health.outcomes = outcomes
        health.overdueWaits = api.recorder.recent.waits.overdue(now: mesh_monotonic_ns())
        return health
    }

    /// What the mesh shows, with the problems that this node knows of in place of their effects.
    func findings(_ observed: MeshFindings, problems: [NodeProblem]) -> [Finding] {
        problems.reduce(observed.all) { findings, problem in
            var cause = Finding.warn(problem.name, problem.what, problem.advice)
                .about(site: problem.site ?? meshState.me.site, node: problem.node)
            if problem.name == "job" { cause.model = problem.models.first }
            cause.models = problem.models.isEmpty ? nil : problem.models
            switch problem.separation {
            case .none: return findings.explained(by: cause)
            case .expiry: return observed.explain(findings, by: cause) { _, _ in false }
            case .ofThatNode: return observed.explain(findings, by: cause) { $0 == cause.site && $1 == cause.node }
            case .ofAllOthers: return observed.explain(findings, by: cause) { NodeID(site: $0, node: $1) != meshState.me }
            }
        }
    }

    func queryAll() async -> [HealthResult] {
        let others = meshState.view.mesh.nodes.filter {
            $0.id != meshState.me && ($0.state == .alive || $0.state == .suspect)
        }
        let results = await withTaskGroup(of: HealthResult.self) { group in
            for node in others.prefix(HealthExchange.maxNodesQueried) { group.addTask { await query(node) } }
            var results: [HealthResult] = []
            for await result in group { results.append(result) }
            return results
        }
        return [HealthResult(node: meshState.me, health: localHealth(), clockAheadSeconds: 0)]
            + results.sorted { $0.node < $1.node }
    }

    private func query(_ node: NodeView) async -> HealthResult {
        guard let address = node.identity?.mesh else {
            return HealthResult(node: node.id, problem: "its address is unknown")
        }
        let startedAt: UInt64
        let response: BufferedHTTPResponse
        do throws(TransportError) {
            try await mesh.awaitTurn(for: Contact(node: node.id, address: address), seconds: Self.timeoutSeconds / 2)
            startedAt = mesh_realtime_ns()
            response = try await mesh.post(
                Self.path, to: node.id, at: address, body: [], limit: Self.maxResponseBytes, seconds: Self.timeoutSeconds)
        } catch { return HealthResult(node: node.id, problem: error.message) }
        let endedAt = mesh_realtime_ns()
        guard response.status == 200, var health = JSONCoding.decode(NodeHealth.self, response.body) else {
            return HealthResult(node: node.id, problem: "it answered \(response.status)")
        }
        health.revocation = nil
        health.removeServerWords()
        // Assume that it read its clock halfway through the exchange.
        let midpoint = Double(startedAt) / 2 + Double(endedAt) / 2
        return HealthResult(node: node.id, health: health, clockAheadSeconds: Double(health.at) / 1e3 - midpoint / 1e9)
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
                log.finding(.storage).warnThrottled("history", "the state history cannot be written: \(error)")
                return false
            }
            return true
        }
    }
}
