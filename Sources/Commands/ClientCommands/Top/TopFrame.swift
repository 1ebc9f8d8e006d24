import APITypes
import CommandLine
import Findings
import OperatingSystem

/// A snapshot of a node's load and usage counters.
struct TopSample: Sendable {
    struct ModelSite: Hashable, Sendable {
        var model: String
        var site: String
    }
    /// Cumulative counts since a start time that is the same for all samples.
    struct Counters: Equatable, Sendable {
        var requests = 0
        var failures = 0
        var tokens = 0
    }

    /// The time of the sample, in monotonic seconds.
    var at: Double
    var load: LoadResponse
    var counters: [ModelSite: Counters]
    /// The replicas whose counts are missing.
    var replicasAway: [String] = []
}

/// One frame of `meshnode top`: each model's load at each site, and the traffic caused by the queried node's users.
struct TopFrame: Encodable, Equatable, Sendable {
    struct Row: Encodable, Equatable, Sendable {
        var model: String
        var site: String
        /// Rate of requests by this node's users that finished since the first sample.
        var requestsPerSecond: Double
        /// Output token rate of those requests.
        var tokensPerSecond: Double
        var failuresPerSecond: Double
        var running = 0
        var slots = 0
        var waiting = 0
        var waitCause: String?
        /// Time from acquiring a slot to the first streamed token, as measured by the site.
        var timeToFirstTokenSeconds: Double?
        /// Generation speed of a single response.
        var answerTokensPerSecond: Double?
    }

    /// The rows: failing ones first, then the busiest.
    var rows: [Row]
    var findings: [Finding] = []
    var heavyUsers: [HeavyUser]?
    /// The models whose slots are another's.
    private var adapters: Set<String> = []

    private enum CodingKeys: CodingKey { case rows, findings, heavyUsers }

    /// - Parameter before: an earlier sample of the same node.
    init(_ before: TopSample, _ now: TopSample) {
        heavyUsers = now.load.heavyUsers
        let seconds = max(now.at - before.at, 0.001)
        var rows: [TopSample.ModelSite: Row] = [:]
        // The counts of a replica that has returned are no new traffic.
        let earlier = Set(before.replicasAway).isSubset(of: now.replicasAway) ? before.counters : now.counters
        func row(_ key: TopSample.ModelSite) -> Row {
            let (old, new) = (earlier[key] ?? .init(), now.counters[key] ?? .init())
            // Counters can decrease if usage records were purged or aggregated in between.
            func rate(_ number: (TopSample.Counters) -> Int) -> Double {
                Double(max(0, number(new) - number(old))) / seconds
            }
            return Row(
                model: key.model, site: key.site, requestsPerSecond: rate(\.requests), tokensPerSecond: rate(\.tokens),
                failuresPerSecond: rate(\.failures))
        }
        for site in now.load.sites {
            for model in site.models where model.state == "running" {
                let key = TopSample.ModelSite(model: model.id, site: site.site)
                if model.parent != nil { adapters.insert(model.id) }
                // Nodes of the same site share one row.
                var sum = rows[key] ?? row(key)
                sum.running += model.running
                sum.slots += model.slots
                sum.waiting += model.waiting
                sum.waitCause = model.waitCause ?? sum.waitCause
                sum.timeToFirstTokenSeconds = model.timeToFirstTokenSeconds ?? sum.timeToFirstTokenSeconds
                sum.answerTokensPerSecond = model.tokensPerSecond ?? sum.answerTokensPerSecond
                rows[key] = sum
            }
        }
        // Include sites that served requests but have just gone away.
        for key in now.counters.keys where rows[key] == nil {
            let ended = row(key)
            if ended.requestsPerSecond > 0 { rows[key] = ended }
        }
        self.rows = rows.values.sorted {
            ($1.failuresPerSecond, $1.running + $1.waiting, $1.requestsPerSecond, $0.model, $0.site)
                < ($0.failuresPerSecond, $0.running + $0.waiting, $0.requestsPerSecond, $1.model, $1.site)
        }
    }

    func lines(node: String, palette: Palette) -> [String] {
        func sum(_ number: (Row) -> Double) -> Double { rows.reduce(0) { $0 + number($1) } }
        let servers = rows.filter { !adapters.contains($0.model) }
        let (running, slots) = (servers.reduce(0) { $0 + $1.running }, servers.reduce(0) { $0 + $1.slots })
        let head =
            "\(node): \(short(sum(\.requestsPerSecond))) requests/s, \(short(sum(\.tokensPerSecond))) tokens/s of its users; "
            + "\(running) of \(slots) slots busy in the mesh"
        var table = Table([
            "MODEL", "SITE", "REQUESTS/S", "TOKENS/S", "FAILED/S", "FIRST TOKEN", "ONE ANSWER", "WAITING", "SLOTS BUSY",
        ])
        for row in rows {
            let share = Double(row.running) / Double(max(row.slots, 1))
            table.add(
                [
                    row.model, row.site, short(row.requestsPerSecond), short(row.tokensPerSecond),
                    short(row.failuresPerSecond),
                    row.timeToFirstTokenSeconds.map { "\(hundredths($0)) s" } ?? "-",
                    short(row.answerTokensPerSecond, unit: " tokens/s"),
                    waitingText(row.waiting, cause: row.waitCause),
                    "\(row.running)/\(row.slots) \(Bar.text(share, width: Self.barWidth))",
                ],
                [4: row.failuresPerSecond > 0 ? .bad : nil, 7: row.waiting > 0 ? .warning : nil])
        }
        table.mayOmitColumns = true
        if Width.columns != nil { table.moveToEnd(5...6) }
        var worst = findings.prefix(Self.maxFindingsShown).map { $0.text(palette) }.joined()
        if findings.count > Self.maxFindingsShown {
            worst += "      and \(findings.count - Self.maxFindingsShown) more: meshnode status\n"
        }
        worst += (heavyUsers ?? []).lines.map { "      \($0)\n" }.joined()
        func lines(_ text: String) -> [String] { text.split(separator: "\n").map(String.init) }
        return head.wrapped(at: Width.columns).map { palette.paint($0, .strong) } + lines(worst) + [""]
            + lines(table.text(palette))
    }

    private static let maxFindingsShown = 3
    private static let barWidth = 8
}
