import Base
import CommandLine
import Configuration
import OperatingSystem
import Storage
import Transport

/// `meshnode usage sites`: what this site has served for each other site, and received from it.
package enum SiteUsageCommand {
    private static let maxCurveColumns: Int64 = 30
    private static let curveLevels = Array("▁▂▃▄▅▆▇█")

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let format = try UsageFormat(invocation)
        let usage = try fetch(UsageCommand.period(invocation), from: NodeClient(invocation))
        switch format {
        case .json: Output.write(try encode(usage))
        case .csv: Output.write(csv(usage))
        case .text where usage.rows.isEmpty: Output.write("no usage with other sites \(period(usage))\n")
        case .text: Output.write(days(usage) + "\n" + totals(usage))
        }
        let gaps = gaps(usage)
        guard gaps.isEmpty else { throw CommandFailure(exitCode: 1, message: gaps.joined(separator: "; ")) }
    }

    /// The totals that `meshnode usage` ends with; empty if there are none.
    static func summary(_ query: String, from node: NodeClient) throws(CommandFailure) -> String {
        let usage = try fetch(query, from: node)
        guard !usage.rows.isEmpty else { return "" }
        return totals(usage) + gaps(usage).map { $0 + "\n" }.joined() + "each day: meshnode usage sites\n"
    }

    private static func fetch(_ query: String, from node: NodeClient) throws(CommandFailure) -> SiteUsage {
        var request = node.request("GET", "/mesh/usage/sites?\(query.dropFirst())")
        request.maxResponseBytes = UsageTable.maxResponseBytes
        let response = try node.send(request)
        guard response.status == 200 else { throw CommandFailure(exitCode: 1, message: node.explain(response)) }
        return try decode(SiteUsage.self, response.body)
    }

    private static func gaps(_ usage: SiteUsage) -> [String] {
        usage.nodes.compactMap { node in node.problem.map { Quoting.cut("\(node.node) is not counted: \($0)", scalars: 400) }
        }
    }

    private static func period(_ usage: SiteUsage) -> String { Quoting.cut("from \(usage.firstDay) to \(usage.lastDay)") }

    private static func cells(_ row: SiteUsage.Row) -> [String] {
        [row.day, row.site, row.direction.rawValue] + row.numbers.map(String.init)
    }

    private static func csv(_ usage: SiteUsage) -> String {
        var csv = CSV(["day", "site", "direction"] + UsageTable.numbers)
        for row in usage.rows { csv.add(cells(row)) }
        return csv.text
    }

    private static func days(_ usage: SiteUsage) -> String {
        var table = Table(["DAY", "SITE", "DIRECTION"] + UsageTable.numberTitles)
        for row in usage.rows { table.add(cells(row)) }
        return table.text
    }

    private static func totals(_ usage: SiteUsage) -> String {
        var table = Table(["SITE", "DIRECTION", "REQUESTS", "TOKENS", "TOKENS OVER TIME"])
        for (site, ofSite) in Dictionary(grouping: usage.rows, by: \.site).sorted(by: { $0.key < $1.key }) {
            let directions = Dictionary(grouping: ofSite, by: \.direction.rawValue).sorted { $0.key < $1.key }
            // Both directions have one scale, so that they can be compared.
            let peak = directions.flatMap { tokensByColumn($0.value, usage) }.max() ?? 0
            for (direction, rows) in directions {
                let sum = rows.dropFirst().reduce(rows[0]) { $0.adding($1) }
                table.add([
                    site, direction, "\(sum.requests)", "\(sum.tokens)", curve(tokensByColumn(rows, usage), peak: peak),
                ])
            }
        }
        return "with other sites, \(period(usage)):\n" + table.text
    }

    /// A column is one day, or several if the period is long.
    private static func tokensByColumn(_ rows: [SiteUsage.Row], _ usage: SiteUsage) -> [Double] {
        func number(_ day: String) -> Int64 { (Timestamp.seconds(day + "T00:00:00Z") ?? 0) / 86_400 }
        let first = number(usage.firstDay)
        let lastOffset = max(number(usage.lastDay) - first, 0)
        let daysPerColumn = lastOffset / maxCurveColumns + 1
        var columns = [Double](repeating: 0, count: Int(lastOffset / daysPerColumn) + 1)
        for row in rows {
            let index = Int((number(row.day) - first) / daysPerColumn)
            if columns.indices.contains(index) { columns[index] += Double(row.tokens) }
        }
        return columns
    }

    private static func curve(_ values: [Double], peak: Double) -> String {
        let top = Double(curveLevels.count - 1)
        return String(values.map { value -> Character in value > 0 ? curveLevels[Int(value / peak * top)] : "·" })
    }
}
