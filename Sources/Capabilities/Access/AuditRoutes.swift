import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

extension AccessCapability {
    func registerAudit(in registry: inout Registry) {
        registry.route(
            "audit", .get, "/mesh/audit", role: .operate, handler: auditEntries,
            .init(
                .operators, "List audit log entries, in order",
                query: [
                    .init(
                        name: "after", text: "start after this sequence number; default: the latest entries",
                        schema: .integer),
                    .init(name: "limit", text: "maximum number of entries; default 100", schema: .count(1...1000)),
                ],
                response: .of(AuditPage.self)))
        registry.route(
            "auditWitnesses", .get, "/mesh/audit/witnesses", role: .viewer, handler: auditWitnesses,
            .init(
                .operators, "Audit log heads reported by other nodes",
                query: [.init(name: "site", text: "only this site"), .init(name: "node", text: "only this node")],
                response: .of(AuditWitnessList.self)))
    }

    /// Maximum number of entries or heads in one response.
    private static let maxAuditItems = 1000

    /// `GET /mesh/audit?after=N&limit=N`: entries in order. Without `after`, the latest.
    func auditEntries(_ call: HTTPCall) async throws(APIError) {
        let limit = try integerParameter("limit", call, 1...UInt64(Self.maxAuditItems)) ?? 100
        let head = audit.head
        let after =
            try integerParameter("after", call, 0...UInt64(Int64.max)) ?? (head.sequence > limit ? head.sequence - limit : 0)
        let found: [AuditEntry]
        do throws(StorageError) {
            found = try await audit.entries(after: after, limit: Int(limit))
        } catch { throw storageUnavailable(error) }
        await call.respond(AuditPage(head: head, entries: found))
    }

    /// `GET /mesh/audit/witnesses?site=S&node=N`: the audit log heads that other nodes have reported. All stored heads of one node fit in one
    /// response.
    func auditWitnesses(_ call: HTTPCall) async throws(APIError) {
        let found: [AuditWitness]
        do throws(StorageError) {
            found = try await audit.witnesses(
                site: call.exchange.query("site"), node: call.exchange.query("node"), limit: Self.maxAuditItems)
        } catch { throw storageUnavailable(error) }
        await call.respond(AuditWitnessList(witness: "\(meshState.me)", heads: found))
    }

    private func integerParameter(_ name: String, _ call: HTTPCall, _ allowed: ClosedRange<UInt64>) throws(APIError)
        -> UInt64?
    {
        guard let text = call.exchange.query(name) else { return nil }
        guard let value = UInt64(text), allowed.contains(value) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: name,
                "\(name) must be a number from \(allowed.lowerBound) to \(allowed.upperBound)")
        }
        return value
    }

    private func storageUnavailable(_ error: StorageError) -> APIError {
        log.error("the audit log cannot be read: \(error)")
        return APIError(
            503, type: "server_error", code: "storage_unavailable", "the audit log is temporarily unavailable",
            retryAfterSeconds: 5)
    }
}
