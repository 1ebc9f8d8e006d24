import Base
import Gossip
import Routing
import Storage
import Transport

extension NodeAPI {
    /// `GET /mesh/usage?by=user,model&scope=entered|served&since=T&until=T&limit=N&offset=N`: what was used, by this node's own books.
    func showUsage(_ call: HTTPCall) async throws(APIError) {
        var question = try usageQuestion(call.exchange, by: [.user])
        if let text = call.exchange.query("scope") {
            guard let scope = AccountScope(rawValue: text) else {
                throw invalidUsage("scope", AccountScope.allCases.map(\.rawValue).joined(separator: ", "))
            }
            question.scope = scope
        }
        try await answer(call, question)
    }

    /// `GET /v1/usage`: the same, of the caller's own requests at this node.
    func showOwnUsage(_ call: HTTPCall) async throws(APIError) {
        var question = try usageQuestion(call.exchange, by: [.model, .day])
        guard let identity = call.caller?.user.identity else { return }
        question.owner = KeptOwner(subject: identity.subject, username: identity.username)
        try await answer(call, question)
    }

    /// Rows in one answer.
    static let usageRowsAllowed = 1...10_000

    private func usageQuestion(
        _ exchange: HTTPExchange, by usual: [UsageQuestion.Part]
    ) throws(APIError) -> UsageQuestion {
        var question = UsageQuestion(by: usual)
        if let text = exchange.query("by") {
            let parts = text.split(separator: ",", omittingEmptySubsequences: false).map {
                UsageQuestion.Part(rawValue: String($0))
            }
            let known = parts.compactMap(\.self)
            guard known.count == parts.count, Set(known).count == known.count else {
                throw invalidUsage(
                    "by",
                    "one or more of \(UsageQuestion.Part.allCases.map(\.rawValue).joined(separator: ", ")), separated by commas"
                )
            }
            question.by = known
        }
        if let since = try moment("since", exchange) { question.since = since }
        if let until = try moment("until", exchange) { question.until = until }
        question.limit = try number("limit", Self.usageRowsAllowed, exchange) ?? question.limit
        question.offset = try number("offset", 0...1_000_000_000, exchange) ?? 0
        return question
    }

    private func moment(_ name: String, _ exchange: HTTPExchange) throws(APIError) -> UInt64? {
        guard let text = exchange.query(name) else { return nil }
        guard let moment = Timestamp.milliseconds(text + "T00:00:00Z") ?? Self.moment(text, nowSeconds: Self.nowSeconds)
        else {
            throw invalidUsage(
                name, "a day such as 2026-12-01, a time such as 2026-12-01T14:00:00Z, or how long ago: 90s, 30m, 24h, 7d")
        }
        return moment
    }

    func number(_ name: String, _ allowed: ClosedRange<Int>, _ exchange: HTTPExchange) throws(APIError) -> Int? {
        guard let text = exchange.query(name) else { return nil }
        guard let number = Int(text), allowed.contains(number) else {
            throw invalidUsage(name, "a number from \(allowed.lowerBound) to \(allowed.upperBound)")
        }
        return number
    }

    private func answer(_ call: HTTPCall, _ question: UsageQuestion) async throws(APIError) {
        // One more tells whether there are more.
        var wanted = question
        wanted.limit += 1
        let sums = try await books { (usage) throws(StorageError) in try await usage.sums(wanted) }
        // Off the loops: there may be thousands.
        await call.json(await Task.detached { Self.written(sums, question) }.value)
    }

    /// Looks something up in this node's books.
    func books<Found: Sendable>(
        _ find: (any UsageBook) async throws(StorageError) -> Found
    ) async throws(APIError) -> Found {
        guard let usage = facts.usage else {
            throw APIError(404, code: "no_accounts", "this node keeps no accounts")
        }
        do throws(StorageError) {
            return try await find(usage)
        } catch {
            control.log(.error, "the accounts cannot be read: \(error)")
            throw APIError(
                503, type: "server_error", code: "storage_unavailable", "the accounts cannot be read just now",
                retryAfterSeconds: 5)
        }
    }

    private static func written(_ sums: [UsageSum], _ question: UsageQuestion) -> String {
        JSONWriter.object { root in
            root.key("rows")
            root.array { rows in
                for sum in sums.prefix(question.limit) {
                    rows.object { row in
                        for (part, name) in zip(question.by, sum.names) { row.field(part.rawValue, name) }
                        row.field("requests", sum.requests)
                        row.field("failures", sum.failures)
                        row.field("inputTokens", sum.inputTokens)
                        row.field("outputTokens", sum.outputTokens)
                        row.field("cachedTokens", sum.cachedTokens)
                        row.field("nodeHours", sum.nodeHours)
                    }
                }
            }
            root.field("more", sums.count > question.limit)
        }
    }

    private func invalidUsage(_ parameter: String, _ allowed: String) -> APIError {
        APIError(400, code: "invalid_parameter", parameter: parameter, "\(parameter) takes \(allowed)")
    }
}
