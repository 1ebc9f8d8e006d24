import Storage

/// How much a node keeps of what was used.
struct AccountConfiguration: Equatable, Sendable {
    /// A row each; 0: nothing but the sums of each day.
    var requestCount = 1_000_000
    var requestDays = 90
    /// Of older requests: one for each day, user, model, project and pair of nodes.
    var totalCount = 1_000_000
    var totalDays = 1830
    /// Between two comparisons of what other nodes have written down with what this one has.
    var reconcileSeconds = 5.0
    /// After its end: a request that only one of two nodes knows of by then is disputed.
    var disputeSeconds = 600.0

    var shelf: AccountShelf.Limits {
        AccountShelf.Limits(rows: requestCount, rowDays: requestDays, totals: totalCount, totalDays: totalDays)
    }
}

extension AccountConfiguration {
    static func decode(_ cursor: ConfigurationCursor) -> AccountConfiguration {
        cursor.objectOrDefaults { fields in
            let own = AccountConfiguration()
            return AccountConfiguration(
                requestCount: fields["requestCount"].integer(in: 0...100_000_000, default: own.requestCount),
                requestDays: fields["requestDays"].integer(in: 1...3650, default: own.requestDays),
                totalCount: fields["totalCount"].integer(in: 1000...100_000_000, default: own.totalCount),
                totalDays: fields["totalDays"].integer(in: 1...36_500, default: own.totalDays),
                reconcileSeconds: fields["reconcileSeconds"].number(in: 0.5...3600, default: own.reconcileSeconds),
                disputeSeconds: fields["disputeSeconds"].number(in: 1...86_400, default: own.disputeSeconds))
        }
    }

    /// Writes it; nothing where all is as without it.
    func render(_ out: inout ConfigurationWriter) {
        guard self != AccountConfiguration() else { return }
        out.comment("How much is kept of what was used: docs/usage.md.")
        out.object("accounts") { out in
            out.field("requestCount", .integer(requestCount))
            out.field("requestDays", .integer(requestDays))
            out.field("totalCount", .integer(totalCount))
            out.field("totalDays", .integer(totalDays))
            out.field("reconcileSeconds", .number(reconcileSeconds))
            out.field("disputeSeconds", .number(disputeSeconds))
        }
    }
}
