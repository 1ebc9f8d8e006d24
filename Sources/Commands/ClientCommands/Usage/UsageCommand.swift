import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem
import Storage

/// `meshnode usage`: shows usage at a node and its replicas. `meshnode usage report`: shows one month by institution and project.
package enum UsageCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let isOwnUsage = invocation.flag(.ownUsage)
        let parts = try invocation.text(.usageParts).map(readParts) ?? (isOwnUsage ? [.model, .day] : [.user])
        var query = period(invocation) + partial(invocation)
        if let scope = invocation.text(.usageScope) {
            guard !isOwnUsage else {
                throw CommandFailure(
                    exitCode: 2,
                    message: "usage: --own covers requests that entered at the node; it cannot be combined with --scope")
            }
            query += "&scope=\(scope)"
        }
        let node = try NodeClient(invocation)
        let table = try UsageTable.fetch(isOwnUsage ? "/v1/usage" : "/mesh/usage", by: parts, query, from: node)
        table.noteReplicasAway()
        guard !isOwnUsage, try UsageFormat(invocation) == .text else { return try write(table, invocation) { table.text } }
        let isOverview = invocation.text(.usageParts) == nil && invocation.text(.usageScope) == nil
        let sites = isOverview ? try SiteUsageCommand.summary(query, from: node) : ""
        // A site that only lends has no usage of its own.
        let tables = [table.rows.isEmpty ? "" : table.text, sites].filter { !$0.isEmpty }
        Output.write(tables.isEmpty ? "no usage\n" : tables.joined(separator: "\n"))
        Output.write(try usersOfRetiringModels(query, node))
    }

    /// The query parameters for `--since` and `--until`, each with a leading `&`.
    static func period(_ invocation: Invocation) -> String {
        var query = ""
        for (option, parameter) in [(OptionSpecification.usageSince, "since"), (.usageUntil, "until")] {
            if let value = invocation.text(option) { query += "&\(parameter)=\(percentEncoded(value))" }
        }
        return query
    }

    private static func partial(_ invocation: Invocation) -> String { invocation.flag(.partialUsage) ? "&partial=true" : "" }

    /// Renders a table for each model with a retirement date: who used it, and when last.
    private static func usersOfRetiringModels(_ query: String, _ node: NodeClient) throws(CommandFailure) -> String {
        let catalog = try decode(CatalogResponse.self, node.get("/mesh/catalog"))
        let retiring = catalog.models.filter { $0.sites.contains { $0.retires != nil } }
        guard !retiring.isEmpty else { return "" }
        var rows = try UsageTable.fetch("/mesh/usage", by: [.model, .user, .day], query, from: node).rows
        if !query.contains("&scope=") {
            // Other sites' users appear only in the `served` scope. This node's own users may appear in both scopes.
            let listed = Set(rows.map(\.names))
            let served = try UsageTable.fetch("/mesh/usage", by: [.model, .user, .day], query + "&scope=served", from: node)
            rows += served.rows.filter { !listed.contains($0.names) }
        }
        return retiring.map { model in
            let dates = model.sites.compactMap { site in
                site.retires.map { "at \(site.site) on \($0)\(site.successor.map { ", then \($0)" } ?? "")" }
            }
            var users = Table(["STILL USED BY", "REQUESTS", "LAST ON"])
            let byUser = Dictionary(grouping: rows.filter { $0.names["model"] == model.id }) { $0.names["user"] ?? "-" }
            for (user, days) in byUser.sorted(by: { $0.key < $1.key }) {
                users.add([user, "\(days.reduce(0) { $0 + $1.requests })", days.compactMap { $0.names["day"] }.max() ?? "-"])
            }
            let heading = Set(dates).sorted().map { Quoting.cut("\(model.id) retires \($0)", scalars: 600) + "\n" }.joined()
            return "\n" + heading + (users.isEmpty ? "no usage\n" : users.text(.output))
        }.joined()
    }

    package static func report(_ invocation: Invocation) throws(CommandFailure) {
        let text = invocation.text(.month) ?? ""
        guard let month = Month(text) else {
            throw CommandFailure(
                exitCode: 2,
                message: "usage report: --month must be a year and a month such as 2026-12; found \(Quoting.excerpt(text))")
        }
        let scope = invocation.text(.usageScope).map { "&scope=\($0)" } ?? ""
        let node = try NodeClient(invocation)
        let days = "&since=\(month)-01&until=\(month.next)-01" + partial(invocation)
        let table = try UsageTable.fetch("/mesh/usage", by: [.institution, .project], days + scope, from: node)
        table.noteReplicasAway()
        let lent = invocation.flag(.csv) || invocation.flag(.json) ? "" : try nodeHours(days, node)
        // A site that only lends has node-hours, and no usage of its own.
        if lent.isEmpty || !table.rows.isEmpty { try write(table, invocation) { table.withTotal.text } }
        Output.write(lent)
    }

    /// Renders the node-hours that the node's site has spent, by the site whose users they served.
    private static func nodeHours(_ days: String, _ node: NodeClient) throws(CommandFailure) -> String {
        let rows = try UsageTable.fetch("/mesh/usage", by: [.site, .peer], days + "&scope=served", from: node).rows
        var table = Table(["SPENT BY", "FOR USERS OF", "REQUESTS", "NODE HOURS"])
        let byEntry = Dictionary(grouping: rows.filter { $0.nodeHours != nil }) {
            $0.names["peer"]?.prefix { $0 != "/" } ?? "-"
        }
        for (entry, rows) in byEntry.sorted(by: { $0.key < $1.key }) {
            let sum = UsageTable(by: [], rows: rows).withTotal.total
            table.add([rows.first?.names["site"] ?? "-", String(entry), short(sum?.requests), sum?.hours ?? "-"])
        }
        return table.isEmpty ? "" : "\n" + table.text
    }

    private static func write(
        _ table: UsageTable, _ invocation: Invocation, text: () -> String
    ) throws(CommandFailure) {
        switch try UsageFormat(invocation) {
        case .csv: Output.write(table.csv)
        case .json: Output.write(table.json)
        case .text: Output.write(table.rows.isEmpty ? "no usage\n" : text())
        }
    }

    private static func readParts(_ text: String) throws(CommandFailure) -> [UsageQuery.Part] {
        var parts: [UsageQuery.Part] = []
        for name in text.split(separator: ",", omittingEmptySubsequences: false) {
            guard let part = UsageQuery.Part(rawValue: String(name)), !parts.contains(part) else {
                let allowed = UsageQuery.Part.allCases.map(\.rawValue).joined(separator: ", ")
                throw CommandFailure(
                    exitCode: 2,
                    message: "usage: --by: found \(Quoting.excerpt(String(name))); allowed: \(allowed), each once")
            }
            parts.append(part)
        }
        return parts
    }
}

enum UsageFormat {
    case text, csv, json

    init(_ invocation: Invocation) throws(CommandFailure) {
        switch (invocation.flag(.csv), invocation.flag(.json)) {
        case (true, true):
            throw CommandFailure(
                exitCode: 2, message: "\(invocation.command.rawValue): --csv and --json are both given; allowed: one of them"
            )
        case (true, false): self = .csv
        case (false, true): self = .json
        case (false, false): self = .text
        }
    }
}

/// A calendar month, such as `2026-12`.
struct Month: Equatable, CustomStringConvertible {
    var year: Int
    var month: Int

    init?(_ text: String) {
        let parts = text.split(separator: "-", omittingEmptySubsequences: false)
        guard text.utf8.count == 7, parts.count == 2, text.utf8.allSatisfy({ (48...57).contains($0) || $0 == 45 }),
            let year = Int(parts[0]), let month = Int(parts[1]), year >= 1970, (1...12).contains(month)
        else { return nil }
        (self.year, self.month) = (year, month)
    }

    private init(year: Int, month: Int) { (self.year, self.month) = (year, month) }

    var next: Month { month == 12 ? Month(year: year + 1, month: 1) : Month(year: year, month: month + 1) }

    var description: String { "\(year)-\(month < 10 ? "0" : "")\(month)" }
}

/// `meshnode usage disputes` and `usage statements`: the results of reconciling a node's usage records with its peers'.
extension UsageCommand {
    package static func disputes(_ invocation: Invocation) throws(CommandFailure) {
        guard let body = try list("/mesh/usage/disputes", invocation) else { return }
        var table = Table(["AT", "REQUEST", "MODEL", "CAME TO", "RAN AT", "OUR TOKENS", "THEIR TOKENS"])
        for dispute in try decode(DisputeList.self, body).disputes {
            table.add([
                dispute.at, dispute.requestId, dispute.model, dispute.entry, dispute.server,
                text(of: dispute.ours), text(of: dispute.theirs),
            ])
        }
        Output.write(table.isEmpty ? "no disputes\n" : table.text)
    }

    private static func text(of tokens: DisputeList.Tokens?) -> String {
        tokens.map { "\($0.inputTokens) in, \($0.outputTokens) out" } ?? "no such request"
    }

    package static func statements(_ invocation: Invocation) throws(CommandFailure) {
        guard let body = try list("/mesh/usage/statements", invocation) else { return }
        var table = Table(["AT", "PEER", "REQUESTS", "INPUT TOKENS", "OUTPUT TOKENS", "CACHED TOKENS"])
        for statement in try decode(StatementList.self, body).statements {
            table.add(
                [statement.at, statement.peer]
                    + [statement.requests, statement.inputTokens, statement.outputTokens, statement.cachedTokens].map(
                        String.init))
        }
        Output.write(table.isEmpty ? "no statements\n" : table.text)
    }

    /// - Returns: the response body, or nil if it was already printed as JSON.
    private static func list(_ path: String, _ invocation: Invocation) throws(CommandFailure) -> [UInt8]? {
        let body = try NodeClient(invocation).get("\(path)?limit=\(invocation.integer(.limit) ?? 100)")
        guard invocation.flag(.json) else { return body }
        Output.writeLine(body)
        return nil
    }
}
