import Base
import CLinux
import Gossip
import Routing
import Transport

/// The findings that `/metrics` shows. A scrape never waits for other nodes: it has them asked for the next one.
final class ScrapedFindings: Sendable {
    static let refreshNanoseconds: UInt64 = 10_000_000_000
    let state = Locked<(findings: [Finding], refreshAt: UInt64)>(([], 0))
}

extension NodeAPI {
    /// `GET /mesh/health`: what is wrong, and what the nodes that are alive say of themselves.
    func showHealth(_ call: HTTPCall) async {
        // Too much work for an event loop.
        await call.json(Task.detached { await self.health().text }.value)
    }

    /// `GET /mesh/history[?site=S&model=M]`
    func showHistory(_ call: HTTPCall) async {
        let (site, model) = (call.exchange.query("site"), call.exchange.query("model"))
        let answer = Task.detached { [history = facts.history] in
            let changes = history.changes.filter { (site == nil || $0.site == site) && (model == nil || $0.model == model) }
            return JSONWriter.object { $0.field("changes", changes) { $1.write(to: &$0) } }
        }
        await call.json(answer.value)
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
        page.family(.gauge, "meshnode_findings", "Findings of /mesh/health at this node, which the labels name.") {
            $0.add(["site": router.me.site, "node": router.me.node], findings.count)
        }
        page.family(.gauge, "meshnode_finding", "1 for each finding of /mesh/health that has an alert.") { series in
            for finding in findings {
                guard let alert = finding.alert else { continue }
                series.add(
                    ["alert": alert, "site": finding.site ?? "", "node": finding.node ?? "", "model": finding.model ?? ""], 1
                )
            }
        }
    }

    private func health() async -> (text: String, findings: [Finding]) {
        let nodes = await facts.health?.ask() ?? []
        let outcomes = outcomes(of: nodes)
        func text(_ findings: [Finding]) -> String {
            JSONWriter.object { root in
                root.field("at", Timestamp.now)
                root.field("findings", findings) { $1.write(to: &$0) }
                root.field("nodes", nodes) { $1.write(to: &$0) }
                root.field("outcomes", outcomes) { $1.write(to: &$0) }
            }
        }
        let now = mesh_monotonic_ns()
        let findings =
            facts.health?.findings(
                topology: topology(now: now), catalog: catalog(now: now), health: text([]), history: facts.history.changes)
            ?? []
        return (text(findings), findings)
    }

    /// The nodes' counts added up, for the models and sites of the catalog.
    private func outcomes(of nodes: [AskedHealth]) -> [RequestCounts] {
        let view = router.view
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

extension JSONWriter {
    fileprivate mutating func field<Item>(_ name: String, _ items: [Item], _ write: (inout JSONWriter, Item) -> Void) {
        key(name)
        array { list in for item in items { list.object { write(&$0, item) } } }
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

extension AskedHealth {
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
        writer.field("inOutcomes", health?.outcomes != nil)
        writer.field(
            "wrongClocks",
            (health?.wrongClocks ?? [:]).filter { $0.value.magnitude < 1e12 }.sorted(by: <).prefix(16).map(\.self)
        ) {
            $0.field("node", $1.key)
            $0.field("aheadSeconds", $1.value)
        }
        writer.field("problem", problem)
    }
}
