import Base
import Routing
import Storage
import Transport

extension NodeAPI {
    /// `GET /mesh/requests/ID`: what each node that had part in a request knows of it.
    func showRequest(_ call: HTTPCall) async throws(APIError) {
        let id = String(call.path.dropFirst("/mesh/requests/".count))
        guard (1...64).contains(id.utf8.count), id.utf8.allSatisfy({ $0 > 32 && $0 < 127 }) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "id",
                "a request is asked for by its id, as its answer had it in X-Request-Id")
        }
        let parts: [RequestPart]
        do throws(StorageError) {
            parts = try await facts.requests?.parts(of: id) ?? []
        } catch {
            control.log(.error, "past requests cannot be looked up: \(error)")
            throw APIError(
                503, type: "server_error", code: "storage_unavailable", "past requests cannot be looked up just now",
                retryAfterSeconds: 5)
        }
        guard !parts.isEmpty else {
            throw APIError(
                404, code: "request_not_found", parameter: "id",
                "\(entry) knows nothing of a request \(id), or nothing any more: ask the node that its answer named in X-Mesh-Entry"
            )
        }
        await call.json(
            JSONWriter.object { root in
                root.field("requestId", id)
                root.key("parts")
                root.array { list in for part in parts { list.object { Self.write(part, &$0) } } }
            })
    }

    private static func write(_ part: RequestPart, _ writer: inout JSONWriter) {
        writer.field("node", part.node)
        writer.key("receipt")
        writer.value(json: part.receipt ?? "null")
        writer.field("problem", part.problem)
        writer.key("accounts")
        writer.array { list in
            for row in part.accounts {
                list.object {
                    $0.field("entry", row.entry)
                    $0.field("server", row.server.flatMap { $0.isEmpty ? nil : $0 })
                    $0.field("at", Timestamp.text(milliseconds: row.at))
                    $0.field("user", row.user)
                    $0.field("project", row.project)
                    $0.field("model", row.model)
                    $0.field("variant", row.variant)
                    $0.field("route", row.route)
                    $0.field("inputTokens", row.inputTokens)
                    $0.field("outputTokens", row.outputTokens)
                    $0.field("cachedTokens", row.cachedTokens)
                    $0.field("firstTokenMilliseconds", row.firstTokenMilliseconds)
                    $0.field("milliseconds", row.milliseconds)
                    $0.field("outcome", row.outcome)
                    $0.field("status", row.status)
                }
            }
        }
    }
}
