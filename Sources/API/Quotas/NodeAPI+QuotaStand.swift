import Base
import Gossip
import Routing

extension NodeAPI {
    /// Limits in one answer.
    private static let quotaLimit = 500

    /// `GET /mesh/quotas`: how limits stand at this node, the fullest first.
    func quotas() -> String {
        JSONWriter.object { root in
            root.field("at", Timestamp.now)
            root.key("quotas")
            root.array { list in
                for report in facts.quotaLedger?.reports(atMost: Self.quotaLimit) ?? [] {
                    list.object { describe(report, &$0) }
                }
            }
        }
    }

    private func describe(_ report: QuotaReport, _ writer: inout JSONWriter) {
        let count = report.count
        writer.field("rule", count.quota.key.rule)
        writer.field("subject", count.quota.key.subject)
        writer.field("unit", count.quota.key.unit.rawValue)
        writer.field("window", count.quota.key.window.rawValue)
        writer.field("limit", report.stand.limit)
        writer.field("remaining", report.stand.remaining)
        writer.field("taken", count.taken)
        writer.field("borrowed", count.borrowed)
        writer.field("lent", count.lent)
        writer.field("resetSeconds", report.stand.resetSeconds)
        writer.field("shared", count.quota.isShared)
    }
}
