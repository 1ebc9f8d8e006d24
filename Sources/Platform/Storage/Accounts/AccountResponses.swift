import Base

/// A node's usage record of one request, in `GET /mesh/requests/{id}`.
package struct RequestAccount: Codable, Sendable {
    package var entry: String
    package var server: String?
    @Time var at: String
    var user: String
    var project: String?
    var model: String
    var variant: String
    var route: String
    package var inputTokens: Int
    package var outputTokens: Int
    var cachedTokens: Int
    package var firstTokenMilliseconds: Int?
    package var milliseconds: Int
    package var outcome: String
    package var status: Int
}

extension RequestAccount {
    package init(_ row: AccountRow) {
        self.init(
            entry: row.entry, server: row.server?.isEmpty == true ? nil : row.server,
            at: Timestamp.text(milliseconds: row.at),
            user: row.user, project: row.project, model: row.model, variant: row.variant, route: row.route,
            inputTokens: row.inputTokens, outputTokens: row.outputTokens, cachedTokens: row.cachedTokens,
            firstTokenMilliseconds: row.firstTokenMilliseconds, milliseconds: row.milliseconds, outcome: row.outcome,
            status: row.status)
    }
}

/// `GET /mesh/usage/disputes`: requests on which two nodes do not agree.
package struct DisputeList: Codable, Sendable {
    package struct Tokens: Codable, Sendable {
        package var inputTokens: Int
        package var outputTokens: Int

        package init(input: Int, output: Int) {
            inputTokens = input
            outputTokens = output
        }
    }

    package struct Dispute: Codable, Sendable {
        @Time package var foundAt: String
        @Time package var at: String
        package var requestId: String
        package var model: String
        package var entry: String
        package var server: String
        var reason: String
        package var ours: Tokens?
        package var theirs: Tokens?

        /// Times are milliseconds since 1970.
        package init(
            foundAt: UInt64, at: UInt64, requestID: String, model: String, entry: String, server: String, reason: String
        ) {
            self.foundAt = Timestamp.text(milliseconds: foundAt)
            self.at = Timestamp.text(milliseconds: at)
            requestId = requestID
            self.model = model
            self.entry = entry
            self.server = server
            self.reason = reason
        }
    }

    package var disputes: [Dispute]

    package init(disputes: [Dispute]) { self.disputes = disputes }
}

/// `GET /mesh/usage/statements`: other nodes' signed statements of the usage between them and this node.
package struct StatementList: Codable, Sendable {
    package struct Entry: Codable, Sendable {
        @Time package var at: String
        package var peer: String
        package var requests = 0
        package var inputTokens = 0
        package var outputTokens = 0
        package var cachedTokens = 0
        var jws: String

        /// - Parameter at: milliseconds since 1970.
        package init(at: UInt64, peer: String, jws: String) {
            self.at = Timestamp.text(milliseconds: at)
            self.peer = peer
            self.jws = jws
        }
    }

    package var statements: [Entry]

    package init(statements: [Entry]) { self.statements = statements }
}
