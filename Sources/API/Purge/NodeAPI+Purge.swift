import Base
import FoundationEssentials
import Routing
import Storage
import Transport

extension NodeAPI {
    private struct Order: Decodable { var user: String }

    private static let purgeBytes = 4096

    /// `POST /mesh/purge` with `{"user":"NAME"}`: this node forgets a user, but for the audit log and the operator's blocks.
    func purge(_ call: HTTPCall) async throws(APIError) {
        let body: [UInt8]
        do throws(HTTPSyntaxError) {
            let range = try await call.readBody(limit: Self.purgeBytes)
            body = Array(call.exchange.headBytes[range])
        } catch { throw APIError(error) }
        guard let user = try? JSONDecoder().decode(Order.self, from: Data(body)).user,
            (1...Block.subjectBytes).contains(user.utf8.count)
        else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "user",
                "user takes the name of whom this node is to forget, 1 to \(Block.subjectBytes) bytes")
        }
        var removed: [(holds: String, count: Int)] = []
        var failed: [String] = []
        for store in facts.personal {
            do {
                removed.append((store.holds, try await store.purge(user: user)))
            } catch {
                control.log(.error, "\(store.holds) could not be purged: \(error)")
                let mustWait = (error as? StorageError)?.code == .busy
                failed.append(store.holds + (mustWait ? " (the purge must wait for a program that reads the database)" : ""))
            }
        }
        let counts = removed.map { "\($0.count) \($0.holds)" }.joined(separator: ", ")
        // Who asked for it, and of whom, is what the audit log is for; the node's own log does not name the user again.
        facts.audit?.record(
            .operator, actor: call.actor, subject: "user \(user)",
            detail: "purge: \(counts)" + (failed.isEmpty ? "" : "; failed: \(failed.joined(separator: ", "))"))
        guard failed.isEmpty else {
            throw APIError(
                503, type: "server_error", code: "purge_incomplete",
                "could not be removed: \(failed.joined(separator: ", ")); removed: \(counts). Ask again: the node's log says why",
                retryAfterSeconds: 5)
        }
        control.log(.info, "a user was purged by \(call.actor): \(counts)")
        await call.json(
            JSONWriter.object { root in
                root.field("user", user)
                root.key("removed")
                root.object { for entry in removed { $0.field(entry.holds, entry.count) } }
            })
    }
}
