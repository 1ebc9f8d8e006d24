import Base
import Routing
import Storage
import Transport

/// What came of comparing this node's books with those of others.
extension NodeAPI {
    /// `GET /mesh/usage/disputes?limit=N`: requests on which two nodes do not agree.
    func showDisputes(_ call: HTTPCall) async throws(APIError) {
        let limit = try number("limit", Self.usageRowsAllowed, call.exchange) ?? 1000
        let disputes = try await books { (usage) throws(StorageError) in try await usage.disputes(limit: limit) }
        await call.json(
            JSONWriter.object { root in
                root.key("disputes")
                root.array { list in
                    for dispute in disputes {
                        list.object { item in
                            item.field("foundAt", Timestamp.text(milliseconds: dispute.foundAt))
                            item.field("at", Timestamp.text(milliseconds: dispute.at))
                            item.field("requestId", dispute.requestID)
                            item.field("model", dispute.model)
                            item.field("entry", dispute.entry)
                            item.field("server", dispute.server)
                            item.field("reason", dispute.reason.rawValue)
                            Self.write(dispute.ours, as: "ours", &item)
                            Self.write(dispute.theirs, as: "theirs", &item)
                        }
                    }
                }
            })
    }

    private static func write(_ tokens: AccountDispute.Tokens?, as name: String, _ item: inout JSONWriter) {
        item.key(name)
        guard let tokens else { return item.value(nil as Int?) }
        item.object {
            $0.field("inputTokens", tokens.input)
            $0.field("outputTokens", tokens.output)
        }
    }

    /// `GET /mesh/usage/statements?limit=N`: what other nodes have signed of what was used between them and this one.
    func showStatements(_ call: HTTPCall) async throws(APIError) {
        let limit = try number("limit", Self.usageRowsAllowed, call.exchange) ?? 1000
        let statements = try await books { (usage) throws(StorageError) in try await usage.statements(limit: limit) }
        await call.json(
            JSONWriter.object { root in
                root.key("statements")
                root.array { list in
                    for statement in statements {
                        list.object { item in
                            item.field("at", Timestamp.text(milliseconds: statement.at))
                            item.field("peer", statement.peer)
                            item.field("requests", statement.requests)
                            item.field("inputTokens", statement.inputTokens)
                            item.field("outputTokens", statement.outputTokens)
                            item.field("cachedTokens", statement.cachedTokens)
                            item.field("jws", statement.jws)
                        }
                    }
                }
            })
    }
}
