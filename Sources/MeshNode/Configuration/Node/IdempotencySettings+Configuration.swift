import API

extension IdempotencySettings: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Answers held for retries with the same Idempotency-Key, in memory alone."

    mutating func visit(_ table: SettingsTable) {
        table.integer("keptSeconds", &keptSeconds, in: 0...86_400)
        table.integer("patienceSeconds", &patienceSeconds, in: 0...3600)
        table.integer("keptBytes", &keptBytes, in: 1_048_576...1_099_511_627_776)
        table.integer("bytesPerUser", &bytesPerUser, in: 65_536...1_073_741_824)
        table.integer("countPerUser", &countPerUser, in: 1...10_000)
    }
}
