import Base
import CommandLine
import OperatingSystem
import Storage
import Transport

/// Usage data from a node, rendered as text, CSV or JSON.
struct UsageTable {
    struct Row: Decodable {
        /// The values of the grouping columns, by column name.
        var names: [String: String] = [:]
        var requests = 0
        var failures = 0
        var inputTokens = 0
        var outputTokens = 0
        var cachedTokens = 0
        var nodeHours: Double?

        private enum CodingKeys: String, CodingKey {
            case requests, failures, inputTokens, outputTokens, cachedTokens, nodeHours
        }

        init() {}

        init(from decoder: any Decoder) throws {
            let names = try decoder.container(keyedBy: JSONCoding.Key.self)
            for part in UsageQuery.Part.allCases {
                self.names[part.rawValue] = try names.decodeIfPresent(
                    String.self, forKey: JSONCoding.Key(stringValue: part.rawValue))
            }
            let numbers = try decoder.container(keyedBy: CodingKeys.self)
            requests = try numbers.decode(Int.self, forKey: .requests)
            failures = try numbers.decode(Int.self, forKey: .failures)
            inputTokens = try numbers.decode(Int.self, forKey: .inputTokens)
            outputTokens = try numbers.decode(Int.self, forKey: .outputTokens)
            cachedTokens = try numbers.decode(Int.self, forKey: .cachedTokens)
            nodeHours = try numbers.decodeIfPresent(Double.self, forKey: .nodeHours)
        }

        var numbers: [Int] { [requests, failures, inputTokens, outputTokens, cachedTokens] }
        /// Node hours rounded to two decimal places, or nil if unknown.
        var hours: String? { nodeHours.map { "\(($0 * 100).rounded() / 100)" } }
    }

    private struct Response: Decodable {
        var rows: [Row]
        var more: Bool
        var replicasAway: [String]?
    }

    let by: [UsageQuery.Part]
    var rows: [Row]
    /// The totals row, which is not part of `rows`.
    var total: Row?
    var replicasAway: [String] = []

    static let numberTitles = ["REQUESTS", "FAILURES", "INPUT TOKENS", "OUTPUT TOKENS", "CACHED TOKENS"]
    static let numbers = ["requests", "failures", "inputTokens", "outputTokens", "cachedTokens"]
    static let maxResponseBytes = 1 << 30

    /// Fetches all rows from a node, as of one moment.
    ///
    /// - Parameter query: additional query parameters, with a leading `&`.
    static func fetch(
        _ path: String, by parts: [UsageQuery.Part], _ query: String, from node: NodeClient
    ) throws(CommandFailure) -> UsageTable {
        let target = "\(path)?by=\(parts.map(\.rawValue).joined(separator: ","))\(query)"
        var request = node.request("GET", "\(target)&limit=\(UsageQuery.maxRows)")
        request.maxResponseBytes = maxResponseBytes
        let response = try node.send(request)
        guard response.status == 200 else { throw CommandFailure(exitCode: 1, message: node.explain(response)) }
        let all = try decode(Response.self, response.body)
        guard !all.more else {
            throw CommandFailure(
                exitCode: 1,
                message: "there are more than \(UsageQuery.maxRows) rows: ask for fewer with --by, --since or --until")
        }
        return UsageTable(by: parts, rows: all.rows, replicasAway: all.replicasAway ?? [])
    }

    func noteReplicasAway() { NodeClient.note(replicasAway: replicasAway) }

    /// A copy of the table with a final row of totals.
    var withTotal: UsageTable {
        var sum = Row()
        for row in rows {
            sum.requests += row.requests
            sum.failures += row.failures
            sum.inputTokens += row.inputTokens
            sum.outputTokens += row.outputTokens
            sum.cachedTokens += row.cachedTokens
            if let hours = row.nodeHours { sum.nodeHours = (sum.nodeHours ?? 0) + hours }
        }
        var table = self
        table.total = sum
        return table
    }

    var text: String {
        let hasNodeHours = rows.contains { $0.nodeHours != nil }
        func cells(_ row: Row) -> [String] { row.numbers.map(String.init) + (hasNodeHours ? [row.hours ?? "-"] : []) }
        var table = Table(
            by.map { $0.rawValue.uppercased() } + Self.numberTitles + (hasNodeHours ? ["NODE HOURS"] : []))
        for row in rows { table.add(by.map { row.names[$0.rawValue] ?? "-" } + cells(row)) }
        if let total { table.add(by.indices.map { $0 == 0 ? "all" : "" } + cells(total)) }
        return table.text
    }

    var csv: String {
        var csv = CSV(by.map(\.rawValue) + Self.numbers + ["nodeHours"])
        for row in rows {
            csv.add(by.map { row.names[$0.rawValue] ?? "" } + row.numbers.map(String.init) + [row.hours ?? ""])
        }
        return csv.text
    }

    var json: String {
        JSONWriter.object { root in
            root.objects("rows", rows) { item, row in
                for part in by { item.field(part.rawValue, row.names[part.rawValue]) }
                for (name, number) in zip(Self.numbers, row.numbers) { item.field(name, number) }
                item.field("nodeHours", row.nodeHours)
            }
        } + "\n"
    }
}

/// Comma-separated values (RFC 4180), safe to open in a spreadsheet and to show in a terminal.
struct CSV {
    private(set) var text = ""

    init(_ header: [String]) { add(header) }

    mutating func add(_ row: [String]) { text += row.map(Self.cell).joined(separator: ",") + "\r\n" }

    /// A spreadsheet that expects semicolons ignores the quotes, and begins a cell at each.
    private static func guardingAfterSemicolons(_ value: String) -> String {
        var result = ""
        var isAtCellStart = false
        for scalar in value.unicodeScalars {
            if isAtCellStart, "=+-@＝＋－＠".unicodeScalars.contains(scalar) { result += "'" }
            isAtCellStart = scalar == ";" || isAtCellStart && (scalar == " " || scalar == "\"")
            result.unicodeScalars.append(scalar)
        }
        return result
    }

    /// Prefixes an apostrophe to values that a spreadsheet would run as a formula (OWASP, CSV injection). Works on Unicode scalars, so that a
    /// combining mark cannot hide a quote.
    private static func cell(_ value: String) -> String {
        let isFormula = value.unicodeScalars.first.map { "=+-@\t\r\n＝＋－＠".unicodeScalars.contains($0) } ?? false
        let safe = guardingAfterSemicolons((isFormula ? "'" + value : value).withoutControlCharacters)
        guard safe.unicodeScalars.contains(where: { "\",;".unicodeScalars.contains($0) }) else { return safe }
        var quoted = "\""
        for scalar in safe.unicodeScalars {
            if scalar == "\"" { quoted.unicodeScalars.append(scalar) }
            quoted.unicodeScalars.append(scalar)
        }
        return quoted + "\""
    }
}
