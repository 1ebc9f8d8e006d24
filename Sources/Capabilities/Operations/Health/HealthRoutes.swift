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
import Scaling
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
                response: .health))
        registry.route(
            "history", .get, "/mesh/history", role: .viewer, handler: showHistory,
            .init(
                .mesh, "State changes of nodes and models in the last week, oldest first",
                query: [.init(name: "site", text: "only this site"), .init(name: "model", text: "only this model")],
                response: .history))
    }

    /// `GET /mesh/health`: the findings, and the live nodes' health reports.
    func showHealth(_ call: HTTPCall) async {
        // Too much work for an event loop.
        await call.json(Task.detached { await self.health().text }.value)
    }

    /// `GET /mesh/history[?site=S&model=M]`
    func showHistory(_ call: HTTPCall) async {
        let (site, model) = (call.exchange.query("site"), call.exchange.query("model"))
        let json = Task.detached { [history = historyFile.history] in
            let changes = history.changes.filter { (site == nil || $0.site == site) && (model == nil || $0.model == model) }
            return JSONWriter.object { $0.objects("changes", changes) { $1.write(to: &$0) } }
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

    private func health() async -> (text: String, findings: [Finding]) {
        let nodes = await healthExchange.queryAll()
        let outcomes = outcomes(of: nodes)
        func text(_ findings: [Finding]) -> String {
            JSONWriter.object { root in
                root.field("at", Timestamp.now)
                root.objects("findings", findings) { $1.write(to: &$0) }
                root.objects("nodes", nodes) { $1.write(to: &$0) }
                root.objects("outcomes", outcomes) { $1.write(to: &$0) }
            }
        }
        let now = mesh_monotonic_ns()
        let problems = api.registry.current.problems.flatMap { $0() } + ownFaults.all
        let findings =
            healthExchange.findings(
                topology: topology(now: now), catalog: catalog(now: now), health: text([]),
                history: historyOfMembers, problems: problems)
            + KeyFindings(keys: api.keys, meshState: meshState).all(nowSeconds: wallSeconds())
        return (text(findings), findings)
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

extension Finding {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("level", level.rawValue)
        writer.field("name", name)
        writer.field("what", what)
        writer.field("advice", advice)
        writer.field("site", site)
        writer.field("node", node)
        writer.field("model", model)
        writer.field("models", affectedModels)
        writer.field("since", since)
        writer.field("requests", requests)
        writer.field("users", users)
        writer.field("alert", alert)
    }
}

extension RequestCounts {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("model", model)
        writer.field("site", site)
        writer.field("answered", answered)
        writer.field("failures", failures)
        writer.field("failedAttempts", failedAttempts)
        writer.field("users", users)
        writer.field("reason", reason)
        writer.field("since", since)
    }
}

extension OverdueWait {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("model", model)
        writer.field("site", site)
        writer.field("reason", reason)
        writer.field("requests", requests)
        writer.field("waitedSeconds", waitedSeconds)
        writer.field("toldSeconds", toldSeconds)
        writer.field("ageSeconds", ageSeconds)
    }
}

extension StateChange {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("at", at)
        writer.field("site", site)
        writer.field("node", node)
        writer.field("model", model)
        writer.field("state", state)
        writer.field("was", was)
        writer.field("reason", reason)
    }
}

extension HealthResult {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("site", node.site)
        writer.field("node", node.node)
        writer.field("clockAheadSeconds", clockAheadSeconds)
        writer.field("stateFreeBytes", health?.stateFreeBytes)
        writer.field("heldEntries", health?.heldEntries)
        writer.field("globusQueueSeconds", health?.globusQueueSeconds)
        writer.field("isolated", health?.isIsolated)
        writer.field("requests", health?.requests)
        writer.field("failures", health?.failures)
        writer.field("lastFailure", health?.lastFailure.map { String($0.unicodeScalars.prefix(200)) })
        writer.field("unreachable", health?.isUnreachable)
        writer.field("twin", health?.hasTwin)
        writer.field("revoked", health?.revocation)
        writer.field("refusedConnections", health?.refusedConnections)
        writer.field("modelsBeyondRecord", health?.modelsBeyondRecord)
        writer.field("unofferedModels", health?.unofferedModels)
        writer.field("firstUnofferedModel", health?.firstUnofferedModel.map { String($0.unicodeScalars.prefix(300)) })
        writer.field("modelsWithoutScheduler", health?.modelsWithoutScheduler)
        writer.field("firstSchedulerError", health?.firstSchedulerError.map { String($0.unicodeScalars.prefix(300)) })
        let problems = (health?.jobProblems ?? []).prefix(NodeHealth.JobProblem.maxCount)
        writer.objects(
            "jobProblems",
            problems.map { NodeHealth.JobProblem(model: $0.model, what: $0.what, advice: $0.advice, waiting: $0.waiting) }
        ) {
            $0.field("model", $1.model)
            $0.field("what", $1.what)
            $0.field("advice", $1.advice)
            $0.field("waiting", $1.waiting ?? [])
        }
        writer.objects("overdueWaits", (health?.overdueWaits ?? []).prefix(OverdueWait.maxCount)) {
            $1.bounded.write(to: &$0)
        }
        writer.field("inOutcomes", health?.outcomes != nil)
        writer.objects(
            "wrongClocks",
            (health?.wrongClocks ?? [:]).filter { $0.value.magnitude < 1e12 }.sorted(by: <).prefix(16)
        ) {
            $0.field("node", $1.key)
            $0.field("aheadSeconds", $1.value)
        }
        writer.field("problem", problem)
    }
}

extension Schema {
    fileprivate static let health: Schema = [
        "at": .time,
        "nodes": [
            [
                "site": .text, "node": .text, "clockAheadSeconds": .maybe(.number), "stateFreeBytes": .maybe(.integer),
                "heldEntries": .maybe(.integer), "globusQueueSeconds": .maybe(.number),
                "isolated": .maybe(.boolean), "requests": .maybe(.integer), "failures": .maybe(.integer),
                "lastFailure": .maybe(.text), "problem": .maybe(.text), "unreachable": .maybe(.boolean),
                "wrongClocks": [["node": .text, "aheadSeconds": .maybe(.number)]], "inOutcomes": .boolean,
                "refusedConnections": .maybe(.integer), "modelsBeyondRecord": .maybe(.integer),
                "unofferedModels": .maybe(.integer), "firstUnofferedModel": .maybe(.text),
                "twin": .maybe(.boolean), "revoked": .maybe(.text), "modelsWithoutScheduler": .maybe(.integer),
                "firstSchedulerError": .maybe(.text),
                "jobProblems": [["model": .text, "what": .text, "advice": .text, "waiting": [.text]]],
                "overdueWaits": [
                    [
                        "model": .text, "site": .text, "reason": .text, "requests": .integer, "waitedSeconds": .integer,
                        "toldSeconds": .maybe(.integer), "ageSeconds": .integer,
                    ]
                ],
            ]
        ],
        "outcomes": [
            [
                "model": .text, "site": .maybe(.text), "answered": .integer, "failures": .integer,
                "failedAttempts": .integer, "users": .integer, "reason": .maybe(.text), "since": .maybe(.integer),
            ]
        ],
        "findings": [
            [
                "level": .enumeration(Finding.Level.self), "name": .text, "what": .text, "advice": .maybe(.text),
                "site": .maybe(.text), "node": .maybe(.text), "model": .maybe(.text), "models": [.text],
                "since": .maybe(.time),
                "requests": .maybe(.integer), "users": .maybe(.integer), "alert": .maybe(.text),
            ]
        ],
    ]

    fileprivate static let history: Schema = [
        "changes": [
            [
                "at": .time, "site": .text, "node": .text, "model": .maybe(.text), "state": .text, "was": .maybe(.text),
                "reason": .maybe(.text),
            ]
        ]
    ]
}
