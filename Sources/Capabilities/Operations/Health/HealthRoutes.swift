import API
import APITypes
import Base
import CLinux
import Configuration
import Findings
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport
import Trust

/// The cached findings for `/metrics`. A scrape never waits for other nodes; it triggers a refresh for the next scrape.
final class ScrapedFindings: Sendable {
    static let refreshNanoseconds: UInt64 = 10_000_000_000
    let state = Locked<(findings: [Finding], refreshAt: UInt64)>(([], 0))
}

extension OperationsCapability {
    func registerHealth(in registry: inout Registry) {
        registry.route(
            "meshHealth", .get, "/mesh/health", role: .viewer, handler: showHealth,
            .init(
                .mesh, "Current problems, most severe first, and each node's health",
                text:
                    "This node queries up to \(HealthExchange.maxNodesQueried) live nodes. `problem`: why a node did not report.",
                response: .of(HealthResponse.self)))
        registry.route(
            "history", .get, "/mesh/history", role: .viewer, handler: showHistory,
            .init(
                .mesh, "State changes of nodes and models in the last week, oldest first",
                query: [.init(name: "site", text: "only this site"), .init(name: "model", text: "only this model")],
                response: .of(HistoryResponse.self)))
    }

    /// `GET /mesh/health`: the findings, and the live nodes' health reports.
    func showHealth(_ call: HTTPCall) async {
        // Too much work for an event loop.
        await call.json(Task.detached { JSONWriter.text(of: await self.health()) }.value)
    }

    /// `GET /mesh/history[?site=S&model=M]`
    func showHistory(_ call: HTTPCall) async {
        let (site, model) = (call.exchange.query("site"), call.exchange.query("model"))
        let json = Task.detached { [history = historyFile.history] in
            let changes = history.changes.filter { (site == nil || $0.site == site) && (model == nil || $0.model == model) }
            return JSONWriter.text(of: HistoryResponse(changes: changes))
        }
        await call.json(json.value)
    }

    func addFindings(to page: inout MetricsPage) {
        let (findings, isDue) = scrapedFindings.state.withLock { state in
            let isDue = state.refreshAt <= mesh_monotonic_ns()
            if isDue { state.refreshAt = .max }
            return (state.findings, isDue)
        }
        if isDue {
            Task.detached {
                let findings = await self.health().findings
                self.scrapedFindings.state.withLock {
                    $0 = (findings, mesh_monotonic_ns() + ScrapedFindings.refreshNanoseconds)
                }
            }
        }
        page.family(
            .gauge, "meshnode_findings", "Number of /mesh/health findings at this node; the labels identify the node."
        ) {
            $0.add(["site": meshState.me.site, "node": meshState.me.node], findings.count)
        }
        page.family(.gauge, "meshnode_finding", "1 for each finding of /mesh/health that has an alert.") { series in
            for finding in findings {
                guard let alert = finding.alert else { continue }
                // A lost model is one series, whatever its cause.
                let place = finding.lostModels == nil ? (site: finding.site, node: finding.node) : (site: nil, node: nil)
                for model in finding.lostModels ?? [finding.model ?? ""] {
                    series.add(["alert": alert, "site": place.site ?? "", "node": place.node ?? "", "model": model], 1)
                }
            }
        }
    }

    private func health() async -> HealthResponse {
        let results = await healthExchange.queryAll()
        let nodes = results.map {
            HealthResponse.Node($0.node, health: $0.health, clockAheadSeconds: $0.clockAheadSeconds, problem: $0.problem)
        }
        var health = HealthResponse(nodes: nodes, outcomes: outcomes(of: results))
        let now = mesh_monotonic_ns()
        let observed = MeshFindings(
            mesh: topology(now: now), catalog: catalog(now: now), health: health, history: historyOfMembers)
        let problems = api.registry.current.problems.flatMap { $0() } + ownFaults.all
        health.findings =
            healthExchange.findings(observed, problems: problems)
            + KeyFindings(keys: api.keys, meshState: meshState).all(nowSeconds: wallSeconds())
        for (index, finding) in health.findings.enumerated() { health.findings[index].models = finding.affectedModels }
        return health
    }

    private var ownFaults: OwnFaults {
        OwnFaults(node: meshState.me.node, stateDirectory: configuration.stateDirectory, log: log)
    }

    /// A node that was lost is not missed once it is revoked.
    private var historyOfMembers: [StateChange] {
        historyFile.history.changes.filter { change in
            // The last change is that gossip drops the node, just after its revocation.
            let seenAt = (Timestamp.seconds(change.at) ?? 0) - TrustLedger.leewaySeconds
            return node.trust.ledger.revocation(site: change.site, node: change.node, notBefore: seenAt, now: PeerGate.now)
                == nil
        }
    }

    /// The sum of the nodes' request counts, for the models and sites in the catalog.
    private func outcomes(of nodes: [HealthResult]) -> [RequestCounts] {
        let view = meshState.view
        var sums: [RequestCounts.Key: RequestCounts] = [:]
        for counts in nodes.flatMap({ ($0.health?.outcomes ?? []).prefix(RecentRequests.seriesLimit) }) {
            guard let routes = view.routes[counts.model],
                counts.site == nil || routes.candidates.contains(where: { $0.node.siteName == counts.site })
            else { continue }
            sums[counts.key, default: RequestCounts(model: counts.model, site: counts.site)].add(counts)
        }
        return sums.values.sorted { ($0.model, $0.site ?? "") < ($1.model, $1.site ?? "") }
    }
}

extension Finding: SchemaRefining {
    /// A response always lists the affected models.
    package static func refine(_ derived: Schema) -> Schema { derived.replacing(["models": [.text]]) }
}
