import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem
import Selection
import Storage

/// `meshnode why ID`: shows one request as recorded by each site that handled it.
package enum WhyCommand {
    struct Part: Decodable {
        var node: String
        var receipt: Receipt?
        var problem: String?
        var accounts: [RequestAccount]

        private enum CodingKeys: String, CodingKey { case node, receipt, problem, accounts }

        init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            node = try fields.decode(String.self, forKey: .node)
            // Ignore a receipt in another version's format.
            receipt = try? fields.decodeIfPresent(Receipt.self, forKey: .receipt)
            problem = try fields.decodeIfPresent(String.self, forKey: .problem)
            accounts = try fields.decode([RequestAccount].self, forKey: .accounts)
        }
    }

    struct Response: Decodable {
        var requestId: String
        var parts: [Part]
        var refusal: FailedRequest.OfUser?
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let id = invocation.positional(CommandSpecification.requestID) ?? ""
        let body = try NodeClient(invocation).get("/mesh/requests/\(percentEncoded(id))")
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write(text(try decode(Response.self, body), .output))
    }

    static func text(_ response: Response, _ palette: Palette) -> String {
        if let refusal = response.refusal {
            return
                "request \(Quoting.cut(response.requestId, scalars: 100)) of \(Quoting.cut(refusal.user, scalars: 200)) was rejected at "
                + "\(Quoting.cut(refusal.at)) with \(refusal.status), before it was routed:\n  \(Quoting.cut(refusal.reason, scalars: 500))\n"
        }
        let parts = response.parts
        var text = ""
        if let receipt = parts.lazy.compactMap(\.receipt).first {
            text += receipt.narrative
        } else {
            text +=
                "request \(Quoting.cut(response.requestId, scalars: 100)): the reason for its route is no longer available. "
            text +=
                "Its entry node keeps receipts for a while, longer after a problem (see \(ManualPage.troubleshooting))\n"
        }
        var table = Table([
            "BOOKS OF", "IT CAME TO", "RAN AT", "TOKENS IN", "OUT", "FIRST TOKEN", "TOOK", "OUTCOME", "STATUS",
        ])
        for part in parts {
            for account in part.accounts {
                table.add(
                    [
                        part.node, account.entry, account.server ?? "nowhere", "\(account.inputTokens)",
                        "\(account.outputTokens)", account.firstTokenMilliseconds.map { "\($0) ms" } ?? "-",
                        "\(account.milliseconds) ms", account.outcome, "\(account.status)",
                    ], [7: TextStyle(state: account.outcome)])
            }
        }
        text += table.isEmpty ? "\nNo node has a usage record of it.\n" : "\n" + table.text(palette)
        for part in parts {
            if let problem = part.problem {
                text += "\(part.node): \(Quoting.cut(problem, scalars: 300))\n"
            } else if part.accounts.isEmpty {
                text += "\(part.node): no usage record, or it has been removed\n"
            }
        }
        return text
    }
}
