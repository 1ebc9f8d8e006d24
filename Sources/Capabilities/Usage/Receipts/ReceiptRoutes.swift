import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

extension UsageCapability {
    func registerReceipts(in registry: inout Registry) {
        registry.route(
            "receipts", .get, "/mesh/receipts", role: .viewer, handler: listReceipts,
            .init(
                .mesh, "Request outcomes and routing reasons, newest first", query: .receipts,
                response: ["receipts": [.named("Receipt")], "replicasAway": .replicasAway]))
        registry.route(
            "receipt", .get, "/mesh/receipts/{id}", role: .viewer, handler: showReceipt,
            .init(
                .mesh, "Get a full receipt", text: "`{id}` is the receipt's id, or the `X-Request-Id` of its request.",
                response: .named("Receipt")))
        registry.route(
            "request", .get, "/mesh/requests/{id}", role: .viewer, handler: showRequest,
            .init(
                .mesh, "Each involved node's record of a request",
                text:
                    "`{id}` is its `X-Request-Id`. Ask its entry site or one that ran it, which queries the others. `problem`: why one "
                    + "returned no record. `refusal`: why the request was rejected before routing.",
                response: .requestParts))
        registry.replicas.answer(Self.receiptList) { search, _ in try? await ownReceipts(search) }
        registry.replicas.answer(Self.receipt) { name, _ in try? await ownReceipt(name) }
        registry.replicas.answer(Self.request) { id, _ in try? await ownRecord(ofRequest: id) }
    }

    private struct ReceiptSearch: Codable {
        let filter: ReceiptStore.Filter
        let limit: Int
    }

    private struct ListedReceipt: Codable {
        let at: String
        let json: String
    }

    private struct Time: Decodable {
        let at: String
    }

    private static let receiptList = ReplicaQuestion<ReceiptSearch, [ListedReceipt]>("receipts", timeoutSeconds: 8)
    /// Their answers are JSON texts.
    private static let receipt = ReplicaQuestion<String, [String]>("receipt")
    private static let request = ReplicaQuestion<String, [String]>("request", timeoutSeconds: 8)

    /// `GET /mesh/receipts?limit=N[&model=M&site=S&reason=R&outcome=O&since=T]`, newest first.
    func listReceipts(_ call: HTTPCall) async throws(APIError) {
        let search = try receiptSearch(call.exchange)
        let all = await api.merge(try await ownReceipts(search), with: Self.receiptList, search, limit: search.limit) {
            $0.at > $1.at
        }
        await call.json(
            JSONWriter.object { root in
                root.key("receipts")
                root.value(json: "[\(all.items.map(\.json).joined(separator: ","))]")
                root.field(replicasAway: all.away)
            })
    }

    private func ownReceipts(_ search: ReceiptSearch) async throws(APIError) -> [ListedReceipt] {
        let texts = try await receiptTexts(search)
        let listed = Task.detached {
            texts.map { ListedReceipt(at: JSONCoding.decode(Time.self, $0.utf8)?.at ?? "", json: $0) }
        }
        return await listed.value
    }

    /// The receipts in memory, then those on disk.
    private func receiptTexts(_ search: ReceiptSearch) async throws(APIError) -> [String] {
        let (trails, oldest) = api.recorder.receipts.latest(search.limit) { search.filter.matches($0) }
        let texts = await encoded(trails, whole: false)
        guard texts.count < search.limit, let store = recorder.receipts?.store else { return texts }
        var older = search.filter
        older.below = oldest
        do throws(StorageError) {
            return texts + (try await store.list(older, limit: search.limit - texts.count))
        } catch { throw storageUnavailable(error) }
    }

    /// `GET /mesh/receipts/ID`: a full receipt, by its own ID or its request's.
    func showReceipt(_ call: HTTPCall) async throws(APIError) {
        let name = try pathID(
            call, after: "/mesh/receipts/", "invalid id: expected a receipt's id or a request's X-Request-Id")
        if let own = try await ownReceipt(name).first {
            // Each replica numbers its own receipts.
            if UInt64(name) != nil, (try? await api.find(Self.receipt, name)) != nil {
                throw .invalidParameter("id", "several replicas have a receipt \(name): give the request's X-Request-Id")
            }
            return await call.json(own)
        }
        guard let found = try await api.find(Self.receipt, name) else {
            throw APIError(
                404, code: "receipt_not_found", parameter: "id",
                "this node has no receipt \(name): it remembers the latest \(api.recorder.receipts.limits.count), and stores those of "
                    + "requests that had problems")
        }
        await call.json(found)
    }

    /// Empty if there is none.
    private func ownReceipt(_ name: String) async throws(APIError) -> [String] {
        let id = UInt64(name)
        if let trail = id.flatMap({ api.recorder.receipts.find(id: $0) }) ?? api.recorder.receipts.find(requestID: name) {
            guard let text = await encoded([trail], whole: true).first else { throw APIError(unwritable: "the receipt") }
            return [text]
        }
        guard let store = recorder.receipts?.store else { return [] }
        do throws(StorageError) {
            if let id, let found = try await store.find(id: id) { return [found] }
            return try await store.find(requestID: name).map { [$0] } ?? []
        } catch { throw storageUnavailable(error) }
    }

    /// The ID that follows `prefix` in the path.
    ///
    /// - Throws: 400 with `message` unless it is 1 to 64 printable ASCII characters.
    func pathID(_ call: HTTPCall, after prefix: String, _ message: String) throws(APIError) -> String {
        let id = String(call.path.dropFirst(prefix.count))
        guard (1...64).contains(id.utf8.count), id.utf8.allSatisfy({ $0 > 32 && $0 < 127 }) else {
            throw .invalidParameter("id", message)
        }
        return id
    }

    /// Encodes receipts off the event loops: a thousand receipts of fifty candidates take half a second.
    private func encoded(_ trails: [ReceiptTrail], whole: Bool) async -> [String] {
        let choice = meshState.choice
        return await Task.detached { trails.compactMap { $0.receipt(choice, whole: whole).json } }.value
    }

    /// Maximum number of receipts in one response.
    private static let maxReceipts = 1000

    private func receiptSearch(_ exchange: HTTPExchange) throws(APIError) -> ReceiptSearch {
        var limit = 50
        if let text = exchange.query("limit") {
            guard let number = Int(text), (1...Self.maxReceipts).contains(number) else {
                throw invalid("limit", "a number from 1 to \(Self.maxReceipts)")
            }
            limit = number
        }
        var filter = ReceiptStore.Filter()
        for name in ["model", "site", "reason", "outcome"] {
            guard let value = exchange.query(name) else { continue }
            guard (1...256).contains(value.utf8.count) else { throw invalid(name, "1 to 256 bytes") }
            switch name {
            // Accept an alias too.
            case "model": filter.model = meshState.view.routes[value]?.id ?? value
            case "site": filter.site = value
            case "reason":
                guard RouteReason(rawValue: value) != nil else {
                    throw invalid(name, RouteReason.allCases.map(\.rawValue).joined(separator: ", "))
                }
                filter.reason = value
            default:
                guard Receipt.outcomes.contains(value) else {
                    throw invalid(name, Receipt.outcomes.joined(separator: ", "))
                }
                filter.outcome = value
            }
        }
        if let text = exchange.query("since") {
            guard let since = Self.parseTime(text, nowSeconds: wallSeconds()) else {
                throw invalid("since", "a time such as 2026-11-25T14:00:00Z, or how long ago: 90s, 30m, 24h, 7d")
            }
            filter.since = since
        }
        return ReceiptSearch(filter: filter, limit: limit)
    }

    /// Parses a timestamp or an age such as `30m` into Unix time in milliseconds.
    static func parseTime(_ text: String, nowSeconds: UInt64) -> UInt64? {
        if let moment = Timestamp.milliseconds(text) { return moment }
        let units: [Character: UInt64] = ["s": 1, "m": 60, "h": 3600, "d": 86_400]
        guard let unit = text.last.flatMap({ units[$0] }), let count = UInt64(text.dropLast()), count <= 1 << 32,
            text.first != "+"
        else { return nil }
        return (nowSeconds - min(nowSeconds, count * unit)) * 1000
    }

    func invalid(_ parameter: String, _ allowed: String) -> APIError {
        .invalidParameter(parameter, "\(parameter) takes \(allowed)")
    }

    private func storageUnavailable(_ error: StorageError) -> APIError {
        log.error("cannot read the stored receipts: \(error)")
        return APIError(
            503, type: "server_error", code: "storage_unavailable", "the stored receipts are temporarily unavailable",
            retryAfterSeconds: 5)
    }
}

extension ReceiptStore.Filter {
    /// Whether a receipt matches, by the same rules as `ReceiptStore.list`.
    fileprivate func matches(_ trail: ReceiptTrail) -> Bool {
        if let model, trail.model != model { return false }
        if let site, !trail.triedSites.contains(site) { return false }
        if let reason, trail.reason?.rawValue != reason { return false }
        if let outcome, Receipt.kind(ofOutcome: trail.outcome.text) != outcome { return false }
        if let since, trail.at / 1_000_000 < since { return false }
        return true
    }
}

extension UsageCapability {
    /// `GET /mesh/requests/ID`: each involved node's record of a request.
    func showRequest(_ call: HTTPCall) async throws(APIError) {
        let id = try pathID(call, after: "/mesh/requests/", "invalid id: expected the X-Request-Id of a response")
        if let own = try await ownRecord(ofRequest: id).first { return await call.json(own) }
        guard let found = try await api.find(Self.request, id) else {
            throw APIError(
                404, code: "request_not_found", parameter: "id",
                "\(api.entry) has no record of request \(id), or it has expired: ask the node named in the response's X-Mesh-Entry"
            )
        }
        await call.json(found)
    }

    /// Empty if there is none.
    private func ownRecord(ofRequest id: String) async throws(APIError) -> [String] {
        let parts: [RequestPart]
        do throws(StorageError) {
            parts = try await requests.parts(of: id)
        } catch {
            log.error("past requests cannot be looked up: \(error)")
            throw APIError(
                503, type: "server_error", code: "storage_unavailable", "the request history is temporarily unavailable",
                retryAfterSeconds: 5)
        }
        let refusal = parts.isEmpty ? api.recorder.recent.byUser.all { $1.requestID == id }.first : nil
        guard !parts.isEmpty || refusal != nil else { return [] }
        let record = JSONWriter.object { root in
            root.field("requestId", id)
            root.objects("parts", parts) { Self.write($1, &$0) }
            if let refusal { root.field("refusal", encoding: refusal.failure.response.of(refusal.user)) }
        }
        return [record]
    }

    private static func write(_ part: RequestPart, _ writer: inout JSONWriter) {
        writer.field("node", part.node)
        writer.key("receipt")
        writer.value(json: part.receipt ?? "null")
        writer.field("problem", part.problem)
        writer.field("accounts", encoding: part.accounts.map(RequestAccount.init))
    }
}

extension Schema {
    fileprivate static let requestParts: Schema = [
        "requestId": .text, "refusal": .optional(.of(FailedRequest.OfUser.self)),
        "parts": [
            [
                "node": .text, "receipt": .maybe(.named("Receipt")), "problem": .maybe(.text),
                "accounts": [.of(RequestAccount.self)],
            ]
        ],
    ]
}

extension [OperationDescription.Parameter] {
    static let receipts: Self = [
        .init(name: "limit", text: "maximum number of receipts; default 50", schema: .count(1...1000)),
        .init(name: "model", text: "only this model"),
        .init(name: "site", text: "only requests attempted at this site"),
        .init(name: "reason", text: "only requests with this routing reason", schema: .enumeration(RouteReason.self)),
        .init(name: "outcome", text: "only requests with this outcome", schema: .word(Receipt.outcomes)),
        .init(name: "since", text: "a time such as `2026-11-25T14:00:00Z`, or how long ago: `90s`, `30m`, `24h`, `7d`"),
    ]
}
