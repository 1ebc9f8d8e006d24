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

extension AccountConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "How much is kept of what was used: docs/usage.md."

    mutating func visit(_ table: SettingsTable) {
        table.integer("requestCount", &requestCount, in: 0...100_000_000)
        table.integer("requestDays", &requestDays, in: 1...3650)
        table.integer("totalCount", &totalCount, in: 1000...100_000_000)
        table.integer("totalDays", &totalDays, in: 1...36_500)
        table.number("reconcileSeconds", &reconcileSeconds, in: 0.5...3600)
        table.number("disputeSeconds", &disputeSeconds, in: 1...86_400)
    }
}
