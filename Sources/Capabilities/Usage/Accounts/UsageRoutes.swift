import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Selection
import Storage
import Transport

extension UsageCapability {
    func registerUsage(in registry: inout Registry) {
        registry.replicas.answer(Self.sums) { query, _ in query.by.isEmpty ? nil : try? await recorder.accounts.sums(query) }
        registry.replicas.answer(Self.disputes) { limit, _ in try? await ownDisputes(limit: limit) }
        registry.replicas.answer(Self.statements) { limit, _ in try? await ownStatements(limit: limit) }
        registry.route(
            "usage", .get, "/mesh/usage", role: .viewer, handler: showUsage,
            .init(
                .mesh, "Usage at this node and its replicas, highest first",
                text: "`entered`: what came to them; `served`: what ran there. `more`: there are more rows.",
                query: [
                    .init(name: "scope", text: "default `entered`", schema: .enumeration(AccountScope.self)),
                    .init(name: "partial", text: "`true` leaves out replicas that are away, instead of failing"),
                ] + .usage,
                response: .usage))
        registry.route(
            "ownUsage", .get, "/v1/usage", role: .user, handler: showOwnUsage,
            .init(
                .models, "Your usage through this node and its replicas", text: "Grouped by model and day by default.",
                query: .usage, response: .usage))
        registry.route(
            "siteUsage", .get, "/mesh/usage/sites", role: .viewer, handler: showSiteUsage,
            .init(
                .mesh, "What this site has served for each other site and received from it, by day",
                text:
                    "Whole days in UTC, by default the last 30. All nodes of the site count, except those with a `problem`.",
                query: .usagePeriod, response: .of(SiteUsage.self)))
        registry.route(
            "disputes", .get, "/mesh/usage/disputes", role: .viewer, handler: showDisputes,
            .init(
                .mesh, "Requests on which this node and another disagree, newest first",
                text: "Each node counts from its own records.", query: .usageLimit,
                response: .of(Replicated<DisputeList>.self)))
        registry.route(
            "statements", .get, "/mesh/usage/statements", role: .viewer, handler: showStatements,
            .init(
                .mesh, "Other nodes' signed statements of their traffic with this node, newest first",
                text: "`jws` is ES256, by the key of the node's certificate.", query: .usageLimit,
                response: .of(Replicated<StatementList>.self)))
    }

    /// `GET /mesh/usage?by=user,model&scope=entered|served&since=T&until=T&limit=N&offset=N`: usage according to the site's accounts.
    func showUsage(_ call: HTTPCall) async throws(APIError) {
        var query = try usageQuery(call.exchange, by: [.user])
        if let text = call.exchange.query("scope") {
            guard let scope = AccountScope(rawValue: text) else {
                throw invalid("scope", AccountScope.allCases.map(\.rawValue).joined(separator: ", "))
            }
            query.scope = scope
        }
        try await respond(call, query, mayBePartial: call.exchange.query("partial") == "true")
    }

    /// `GET /v1/usage`: the caller's own usage at this node and its replicas.
    func showOwnUsage(_ call: HTTPCall) async throws(APIError) {
        var query = try usageQuery(call.exchange, by: [.model, .day])
        guard let user = call.caller?.user else { return }
        query.owner = ResourceOwner(subject: user.accountSubject, username: user.accountName)
        try await respond(call, query, mayBePartial: true)
    }

    private static let sums = ReplicaQuestion<UsageQuery, [UsageSum]>("usage", timeoutSeconds: 8)
    private static let disputes = ReplicaQuestion<Int, [DisputeList.Dispute]>("disputes")
    private static let statements = ReplicaQuestion<Int, [StatementList.Entry]>("statements")

    /// `GET /mesh/usage/sites?since=T&until=T`
    func showSiteUsage(_ call: HTTPCall) async throws(APIError) {
        let days = SiteUsageCollector.Days(
            since: try parseTime("since", call.exchange), until: try parseTime("until", call.exchange),
            now: AccountWriter.now)
        await call.json(await Task.detached { [siteUsage] in JSONWriter.text(of: await siteUsage.collect(days)) }.value)
    }

    /// Empty if the accounts cannot be read.
    func tokensTodayByKey() async -> [String: Int] {
        var query = UsageQuery(by: [.key])
        let now = wallSeconds() * 1000
        query.since = now - now % AccountTables.dayMilliseconds
        query.limit = UsageQuery.maxRows
        var tokens: [String: Int] = [:]
        for sum in (try? await recorder.accounts.sums(query)) ?? [] {
            if let key = sum.names[0] { tokens[key] = sum.inputTokens + sum.outputTokens }
        }
        return tokens
    }

    /// The allowed number of rows in one response.
    static let usageLimitRange = 1...10_000
    /// The same for sums. Pages of them are separate queries whose order may change, so one response must be able to hold all.
    static let sumLimitRange = 1...UsageQuery.maxRows

    private func usageQuery(
        _ exchange: HTTPExchange, by defaultParts: [UsageQuery.Part]
    ) throws(APIError) -> UsageQuery {
        var query = UsageQuery(by: defaultParts)
        if let text = exchange.query("by") {
            let parts = text.split(separator: ",", omittingEmptySubsequences: false).map {
                UsageQuery.Part(rawValue: String($0))
            }
            let known = parts.compactMap(\.self)
            guard known.count == parts.count, Set(known).count == known.count else {
                throw invalid(
                    "by",
                    "one or more of \(UsageQuery.Part.allCases.map(\.rawValue).joined(separator: ", ")), separated by commas"
                )
            }
            query.by = known
        }
        if let since = try parseTime("since", exchange) { query.since = since }
        if let until = try parseTime("until", exchange) { query.until = until }
        query.limit = try number("limit", Self.sumLimitRange, exchange) ?? query.limit
        query.offset = try number("offset", 0...1_000_000_000, exchange) ?? 0
        return query
    }

    private func parseTime(_ name: String, _ exchange: HTTPExchange) throws(APIError) -> UInt64? {
        guard let text = exchange.query(name) else { return nil }
        guard let moment = Timestamp.milliseconds(text + "T00:00:00Z") ?? Self.parseTime(text, nowSeconds: wallSeconds())
        else {
            throw invalid(
                name, "a day such as 2026-12-01, a time such as 2026-12-01T14:00:00Z, or how long ago: 90s, 30m, 24h, 7d")
        }
        return moment
    }

    private func number(_ name: String, _ allowed: ClosedRange<Int>, _ exchange: HTTPExchange) throws(APIError) -> Int? {
        guard let text = exchange.query(name) else { return nil }
        guard let number = Int(text), allowed.contains(number) else {
            throw invalid(name, "a number from \(allowed.lowerBound) to \(allowed.upperBound)")
        }
        return number
    }

    private func respond(_ call: HTTPCall, _ query: UsageQuery, mayBePartial: Bool) async throws(APIError) {
        // One extra row shows whether there are more.
        var asked = query
        asked.limit += 1
        let isMerged = api.replicas != nil
        if isMerged {
            // A row's place in the order is known only once all its parts are added.
            asked.offset = 0
            asked.limit = UsageQuery.maxRows + 1
        }
        let asking = Task.detached { [asked] in await api.askReplicas(Self.sums, asked) }
        let own = try await queryAccounts { [asked] (usage) throws(StorageError) in try await usage.sums(asked) }
        let others = await asking.value
        guard mayBePartial || others.away.isEmpty else {
            throw APIError(
                replicasAway: others.away,
                "its usage would be missing: try again, or accept that with --partial (partial=true)")
        }
        // There may be thousands of rows.
        let json = Task.detached {
            let sums =
                isMerged ? Array(UsageSum.adding(own + others.answers.flatMap(\.answer)).dropFirst(query.offset)) : own
            return Self.json(sums, query, replicasAway: others.away)
        }
        await call.json(await json.value)
    }

    /// Runs a query against this node's accounts.
    func queryAccounts<Found: Sendable>(
        _ find: (AccountWriter) async throws(StorageError) -> Found
    ) async throws(APIError) -> Found {
        do throws(StorageError) {
            return try await find(recorder.accounts)
        } catch {
            log.error("the accounts cannot be read: \(error)")
            throw APIError(
                503, type: "server_error", code: "storage_unavailable", "the accounts are temporarily unavailable",
                retryAfterSeconds: 5)
        }
    }

    private static func json(_ sums: [UsageSum], _ query: UsageQuery, replicasAway away: [String]) -> String {
        JSONWriter.object { root in
            root.objects("rows", sums.prefix(query.limit)) { row, sum in
                for (part, name) in zip(query.by, sum.names) { row.field(part.rawValue, name) }
                row.field("requests", sum.requests)
                row.field("failures", sum.failures)
                row.field("inputTokens", sum.inputTokens)
                row.field("outputTokens", sum.outputTokens)
                row.field("cachedTokens", sum.cachedTokens)
                row.field("nodeHours", sum.nodeHours)
            }
            root.field("more", sums.count > query.limit)
            root.field(replicasAway: away)
        }
    }
}

/// The results of reconciling this node's accounts with those of other nodes.
extension UsageCapability {
    /// `GET /mesh/usage/disputes?limit=N`: requests on which two nodes do not agree.
    func showDisputes(_ call: HTTPCall) async throws(APIError) {
        let limit = try number("limit", Self.usageLimitRange, call.exchange) ?? 1000
        let all = await api.merge(try await ownDisputes(limit: limit), with: Self.disputes, limit, limit: limit) {
            $0.foundAt > $1.foundAt
        }
        await call.respond(Replicated(DisputeList(disputes: all.items), away: all.away))
    }

    private func ownDisputes(limit: Int) async throws(APIError) -> [DisputeList.Dispute] {
        let disputes = try await queryAccounts { (usage) throws(StorageError) in try await usage.store.disputes(limit: limit)
        }
        return disputes.map { dispute in
            var row = DisputeList.Dispute(
                foundAt: dispute.foundAt, at: dispute.at, requestID: dispute.requestID, model: dispute.model,
                entry: dispute.entry, server: dispute.server, reason: dispute.reason.rawValue)
            row.ours = dispute.ours.map { DisputeList.Tokens(input: $0.input, output: $0.output) }
            row.theirs = dispute.theirs.map { DisputeList.Tokens(input: $0.input, output: $0.output) }
            return row
        }
    }

    /// `GET /mesh/usage/statements?limit=N`: other nodes' signed statements of the usage between them and this node.
    func showStatements(_ call: HTTPCall) async throws(APIError) {
        let limit = try number("limit", Self.usageLimitRange, call.exchange) ?? 1000
        let all = await api.merge(try await ownStatements(limit: limit), with: Self.statements, limit, limit: limit) {
            $0.at > $1.at
        }
        await call.respond(Replicated(StatementList(statements: all.items), away: all.away))
    }

    private func ownStatements(limit: Int) async throws(APIError) -> [StatementList.Entry] {
        let statements = try await queryAccounts { (usage) throws(StorageError) in
            try await usage.store.statements(limit: limit)
        }
        return statements.map { statement in
            var row = StatementList.Entry(at: statement.at, peer: statement.peer, jws: statement.jws)
            row.requests = statement.requests
            row.inputTokens = statement.inputTokens
            row.outputTokens = statement.outputTokens
            row.cachedTokens = statement.cachedTokens
            return row
        }
    }
}

extension DisputeList.Dispute: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema {
        derived.replacing(["reason": .enumeration(AccountDispute.Reason.self)])
    }
}

extension Schema {
    fileprivate static let usage: Schema = [
        "rows": [
            .object(
                UsageQuery.Part.allCases.map { ($0.rawValue, Schema.optional(.maybe(.text))) } + [
                    ("requests", .integer), ("failures", .integer), ("inputTokens", .integer), ("outputTokens", .integer),
                    ("cachedTokens", .integer), ("nodeHours", .maybe(.number)),
                ])
        ],
        "more": .boolean, "replicasAway": .replicasAway,
    ]
}

extension [OperationDescription.Parameter] {
    static let usage: Self =
        [.init(name: "by", text: "the dimensions to group by, separated by commas", schema: .pattern(usageParts))]
        + usagePeriod + usagePage

    static let usagePeriod: Self = [
        .init(name: "since", text: "a day such as `2026-12-01`, a time, or how long ago: `90s`, `30m`, `24h`, `7d`"),
        .init(name: "until", text: "same format as `since`; exclusive"),
    ]

    private static let usagePage: Self = [
        .init(name: "limit", text: "maximum number of rows; default 1000", schema: .count(UsageCapability.sumLimitRange)),
        .init(
            name: "offset", text: "number of rows to skip; new requests may change the order between two calls",
            schema: .count(0...1_000_000_000)),
    ]

    static let usageLimit: Self = [
        .init(
            name: "limit", text: "maximum number of entries; default 1000", schema: .count(UsageCapability.usageLimitRange))
    ]

    private static let usageParts = {
        let one = "(\(UsageQuery.Part.allCases.map(\.rawValue).joined(separator: "|")))"
        return "^\(one)(,\(one))*$"
    }()
}
